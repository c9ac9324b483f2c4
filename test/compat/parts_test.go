package main

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

func flipLastByte(file string) error {
	raw, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	raw[len(raw)-1] ^= 1
	return os.WriteFile(file, raw, 0o644)
}

func flipWeights(file string) error {
	if info, err := os.Stat(file); err != nil || info.Size() < weightsSize {
		return err
	}
	return flipLastByte(file)
}

// TestDamageIsFound: the check of a release's data must not pass on other data.
func TestDamageIsFound(t *testing.T) {
	tier.Long(t)
	shoal, err := program.Shoal(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	const stored = builtInDir + "/docker/registry/v2/"
	const nested = stored + "repositories/team/tagged/nested/"
	for _, tc := range []struct {
		name   string
		part   part
		files  string
		damage func(file string) error
		want   string
	}{
		{"no damage", builtInPart, servedFile, func(string) error { return nil }, ""},
		{"a wrong byte", builtInPart, stored + "blobs/sha256/*/*/data", flipWeights, "fetch sha256:"},
		{"lost layers", builtInPart, nested + "_layers", os.RemoveAll, "fetch sha256:"},
		{"lost manifests", builtInPart, nested + "_manifests/revisions", os.RemoveAll, "read team/tagged/nested"},
		{"a lost tag", builtInPart, nested + "_manifests/tags/*.sig", os.RemoveAll, "serves other content"},
		{"a lost reservation", builtInPart, builtInDir + "/reservations/*", os.Remove, "continue the upload"},
		{"another key for uploads", builtInPart, builtInDir + "/upload-secret", flipLastByte, "continue the upload"},
		{"saved signatures", signedPart, policyFile, func(string) error { return nil }, ""},
		{"lost signatures", signedPart, "new/node/signatures/*", os.Remove, "refuses"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			dir := filepath.Join(t.TempDir(), "data")
			t.Cleanup(func() { disk.RemoveTree(dir) }) // the folders of models are read-only
			if err := extractArchive(filepath.Join("releases/d6e26513", tc.part.file), dir); err != nil {
				t.Fatal(err)
			}
			files, err := filepath.Glob(filepath.Join(dir, tc.files))
			for _, file := range files {
				err = errors.Join(err, tc.damage(file))
			}
			if err != nil || len(files) == 0 {
				t.Fatalf("%s matches %d files: %v", tc.files, len(files), err)
			}
			err = withPart(t.Context(), shoal, dir, tc.part.open)
			if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
				t.Errorf("the error is %v, want %q", err, tc.want)
			}
			t.Log(err)
		})
	}
}

func TestMissingArchiveIsFound(t *testing.T) {
	if err := openParts(t.Context(), "", t.TempDir(), t.TempDir()); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a release with a registry, but without its archive: %v", err)
	}
}
