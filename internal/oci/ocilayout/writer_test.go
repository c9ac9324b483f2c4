package ocilayout

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// TestWritersAtOnce writes images with different names to one archive. One succeeds, and no other replaces it.
func TestWritersAtOnce(t *testing.T) {
	for range 20 {
		l := Location{Path: filepath.Join(t.TempDir(), "m.tar"), Archive: true}
		var group sync.WaitGroup
		var written atomic.Int32
		for i := range 4 {
			group.Go(func() {
				m := newImage(strconv.Itoa(i))
				m.root.Annotations = map[string]string{ocispec.AnnotationRefName: "v" + strconv.Itoa(i)}
				w, err := Create(l, m.descs, []ocispec.Descriptor{m.root})
				for err != nil && strings.Contains(err.Error(), "another copy writes it") {
					runtime.Gosched()
					w, err = Create(l, m.descs, []ocispec.Descriptor{m.root})
				}
				if err != nil {
					return
				}
				defer w.Close()
				for _, desc := range m.descs {
					err = errors.Join(err, w.Write(desc, bytes.NewReader(m.blobs[desc.Digest])))
				}
				if err := errors.Join(err, w.Commit()); err != nil {
					t.Error(err)
				}
				written.Add(1)
			})
		}
		group.Wait()
		if n := written.Load(); n != 1 {
			t.Fatalf("%d writers have written the archive", n)
		}
	}
}

// TestWorkFolderIsALink keeps the user's files in a folder to which the work folder points.
func TestWorkFolderIsALink(t *testing.T) {
	l, other := Location{Path: filepath.Join(t.TempDir(), "m.tar"), Archive: true}, t.TempDir()
	notes := filepath.Join(other, "notes")
	must(t, os.WriteFile(notes, nil, 0o644))
	must(t, os.Symlink(other, l.Path+".partial"))
	m := newImage("a")
	m.write(t, l, m.root)
	_, err := os.Stat(notes)
	must(t, err)
}
