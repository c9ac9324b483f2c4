package manifests

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/mirror/internal/background"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

const mib = 1 << 20

// TestManifestsAreBounded: manifests do not fill the disk, and one that is in use stays.
func TestManifestsAreBounded(t *testing.T) {
	const limit = 1 * mib
	s, err := OpenStore(t.TempDir(), 2*limit, background.NewFiles(slog.New(slog.DiscardHandler))) // half of it is for notes
	if err != nil {
		t.Fatal(err)
	}
	save := func(content []byte) digest.Digest {
		t.Helper()
		d := digest.FromBytes(content)
		s.saveManifest(Manifest{Digest: d, Content: content})
		s.writer.Wait()
		return d
	}
	used := save([]byte("{}"))
	for i := range byte(100) {
		past := time.Now().Add(-time.Hour)
		if err := os.Chtimes(filepath.Join(s.manifestsDir, used.Encoded()), past, past); err != nil {
			t.Fatal(err)
		}
		if _, err := s.readManifest(used); err != nil {
			t.Fatalf("after %d others, a manifest that is in use is gone: %v", i, err)
		}
		save(append(make([]byte, limit/10), i))
	}
	var sum int64
	files, err := os.ReadDir(s.manifestsDir)
	for _, f := range files {
		info, infoErr := f.Info()
		err = errors.Join(err, infoErr)
		sum += info.Size()
	}
	if err != nil || sum > limit || sum < limit/2 {
		t.Errorf("%d files take %d bytes of %d, %v", len(files), sum, limit, err)
	}
}

// TestNotesAreBounded: a registry can claim to have any number of blobs, but the number of notes about them is limited.
func TestNotesAreBounded(t *testing.T) {
	s, err := OpenStore(t.TempDir(), 200*minFileSize, background.NewFiles(slog.New(slog.DiscardHandler)))
	if err != nil {
		t.Fatal(err)
	}
	for i := range 1000 {
		if err := s.noteReadable(upstreams.ObjectKey{Repo: upstreams.Repository{Upstream: "evil.example.com"}, What: strconv.Itoa(i)}, mib); err != nil {
			t.Fatal(err)
		}
	}
	files, err := os.ReadDir(s.notesDir)
	if err != nil || len(files) > 100 || len(files) < 50 {
		t.Errorf("%d notes, %v", len(files), err)
	}
}
