package publish

import (
	"os"
	"testing"
)

// Release 0.0.1 saved the progress of objects in OSS under revisions without the kind of checksum.
func TestProgressOfFirstReleaseIsFound(t *testing.T) {
	p := packState{&stateFolder{dir: t.TempDir()}}
	first, err := p.findFile([]fileIdentity{{Path: "w", Size: 1, Revision: "etag/7"}})
	if err == nil {
		err = os.WriteFile(first+".json", []byte("{}"), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	today := []fileIdentity{{Path: "w", Size: 1, Revision: "etag/crc64-ecma:7"}}
	if got, err := p.findFile(today); got != first || err != nil {
		t.Errorf("found %s, want %s: %v", got, first, err)
	}
}
