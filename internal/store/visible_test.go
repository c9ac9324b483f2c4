package store_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/store/storetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// holdOpen opens a file like a running Pod, and returns a function that reads it.
func holdOpen(t *testing.T, path string) func() []byte {
	t.Helper()
	f, err := os.Open(path)
	noError(t, err)
	t.Cleanup(func() { f.Close() })
	return func() []byte {
		content, err := io.ReadAll(io.NewSectionReader(f, 0, 1<<40))
		noError(t, err)
		return content
	}
}

// putWrong writes wrong bytes to all missing pieces, and marks them. It returns how many marks were refused.
func putWrong(t *testing.T, b *store.Blob) (refused int) {
	t.Helper()
	wrong := bytes.Repeat([]byte("wrong"), int(b.Size()))[:b.Size()]
	_, err := b.WriteAt(wrong, 0)
	noError(t, err)
	for i := range b.NumPieces() {
		if b.MarkPiece(i) != nil {
			refused++
		}
	}
	return refused
}

func TestWrongRepairLeavesOpenFileAlone(t *testing.T) {
	for name, c := range map[string]struct{ cut, withdrawn, restart, earlierRelease bool }{
		"a wrong byte":                 {},
		"withdrawn":                    {withdrawn: true},
		"withdrawn, and a restart":     {withdrawn: true, restart: true},
		"cut":                          {cut: true},
		"cut, withdrawn and a restart": {cut: true, withdrawn: true, restart: true},
		"from an earlier release":      {restart: true, earlierRelease: true},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := store.Config{Dir: t.TempDir()}
			s, l := open(t, cfg), small(t, 1)
			b := create(t, s, spec(l))
			put(t, b, l)
			file := filepath.Join(makeAvailable(t, s, "m", l), "model.safetensors")
			read := holdOpen(t, file)
			flip(t, file, 600_000)
			if c.cut {
				noError(t, errors.Join(os.Chmod(file, 0o644), os.Truncate(file, 700_000)))
			}
			damaged := read()
			if c.withdrawn {
				noError(t, s.MakeUnavailable(manifest("m")))
			}
			_, err := b.VerifyPieces(t.Context())
			noError(t, err)
			if putWrong(t, b) == 0 || b.Complete() {
				t.Error("wrong pieces were marked")
			}
			if c.earlierRelease {
				noError(t, os.Remove(filepath.Join(folder(t, cfg.Dir, l), "stage")))
			}
			if c.restart {
				closeBlob(t, b)
				s = reopen(t, s, cfg)
				b = create(t, s, spec(l))
				putWrong(t, b)
			}
			defer closeBlob(t, b)
			if !bytes.Equal(read(), damaged) {
				t.Error("unverified bytes have entered the open file")
			}
			put(t, b, l)
			checkFiles(t, makeAvailable(t, s, "m", l), l)
			if !bytes.Equal(read(), l.File(2)) {
				t.Error("the open file is not repaired")
			}
		})
	}
}

// The swarm reads parts of a piece back before it marks the piece.
func TestStagedPieceCanBeRead(t *testing.T) {
	s, l := open(t, store.Config{}), small(t, 1)
	b := create(t, s, spec(l))
	defer closeBlob(t, b)
	put(t, b, l)
	flip(t, filepath.Join(makeAvailable(t, s, "m", l), "model.safetensors"), 600_000)
	_, err := b.VerifyPieces(t.Context())
	noError(t, err)
	off, want := l.Piece(1)
	_, err = b.WriteAt(want, off)
	noError(t, err)
	got := make([]byte, len(want))
	if _, err := b.ReadAt(got, off); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the piece is not read as it was written: %v", err)
	}
}

func TestWrongPiecesLeaveAdoptedFileAlone(t *testing.T) {
	s, l := open(t, store.Config{}), small(t, 1)
	b := create(t, s, spec(l))
	defer closeBlob(t, b)
	theirs := filepath.Join(files(t, l), "model.safetensors")
	if adopted, err := b.AdoptFile(t.Context(), 2, theirs); !adopted {
		t.Fatal(err)
	}
	noError(t, b.MarkAdopted(t.Context()))
	putWrong(t, b) // its last piece also has bytes of the next file
	if !bytes.Equal(holdOpen(t, theirs)(), l.File(2)) {
		t.Error("unverified bytes have entered the adopted file")
	}
}

func TestWrongRepairLeavesRawFileAlone(t *testing.T) {
	for name, restart := range map[string]bool{"at once": false, "with a restart": true} {
		t.Run(name, func(t *testing.T) {
			cfg, content := store.Config{Dir: t.TempDir()}, make([]byte, 1<<20+10)
			storetest.Fill(content, 1)
			s := open(t, cfg)
			b := rawBlob(t, s, content)
			key := b.Key()
			m := store.UnpackedModel{Digest: digest.FromString("raw"), Layers: []store.Key{key}}
			m.Unpack = func(_ context.Context, dir string, data func(store.Key) string) error {
				return os.Link(data(key), filepath.Join(dir, "model.gguf"))
			}
			tree, err := s.MakeUnpackedAvailable(t.Context(), m)
			noError(t, errors.Join(err, s.Pin(m.Digest, store.Mounted)))
			read := holdOpen(t, filepath.Join(tree, "model.gguf"))
			flip(t, filepath.Join(tree, "model.gguf"), 5)
			damaged := read()
			if wrong, err := b.Scrub(t.Context()); err != nil || len(wrong) != b.NumPieces() {
				t.Fatalf("wrong pieces: %v, %v", wrong, err)
			}
			putWrong(t, b)
			if _, corrupt := errors.AsType[*store.CorruptError](b.VerifyDigest(wait.Context(t))); !corrupt {
				t.Error("the wrong copy passes")
			}
			closeBlob(t, b)
			if restart {
				s = reopen(t, s, cfg)
			}
			if !bytes.Equal(read(), damaged) {
				t.Error("unverified bytes have entered the open file")
			}
			closeBlob(t, rawBlob(t, s, content))
			_, err = s.MakeUnpackedAvailable(t.Context(), m)
			if err != nil || !bytes.Equal(read(), content) {
				t.Errorf("the open file is not repaired: %v", err)
			}
		})
	}
}
