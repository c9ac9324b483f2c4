package bucketstore

import (
	"path"
	"testing"
)

// The tests of package server use a Bucket as the registry does.

// FuzzURL: Amazon's library cleans paths, so a folder must not lead to another one.
func FuzzURL(f *testing.F) {
	for _, seed := range []string{"s3://models", "s3://models/a/b.c/", "s3://models/a/../b", "s3://models//a"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, url string) {
		if parts := validURL.FindStringSubmatch(url); parts != nil && path.Clean(parts[2]+parts[3]) != parts[2]+parts[3] {
			t.Errorf("%q is accepted", url)
		}
	})
}
