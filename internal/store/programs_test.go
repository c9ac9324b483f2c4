package store_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/store/storetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// shellLayer returns a layer whose file "sh" is a real program. Its last byte is not used.
func shellLayer(t *testing.T, executable bool) storetest.Layer {
	t.Helper()
	program, err := os.ReadFile("/bin/sh")
	if err != nil {
		t.Skip(err)
	}
	program = append(program, 0)
	l, err := model.NewLayer([]model.File{{Path: "sh", Size: int64(len(program)), Executable: executable}})
	if err != nil {
		t.Fatal(err)
	}
	content := make([]byte, l.Size)
	_, header := l.SkeletonBefore(0)
	copy(content, append(header, program...))
	var hasher model.PieceHasher
	_, _ = hasher.Write(content)
	hashes, root := hasher.Sum()
	wire, _ := hashes.MarshalBinary()
	l.Digest, l.Root, l.Hashes = digest.FromBytes(content), root, digest.FromBytes(wire)
	l.Files[0].SHA256 = digest.FromBytes(program)
	return storetest.Layer{Layer: l, HashLayer: hashes, Bytes: content}
}

func runShell(t *testing.T, tree string) {
	t.Helper()
	if err := exec.CommandContext(wait.Context(t), filepath.Join(tree, "sh"), "-c", ":").Run(); err != nil {
		t.Fatal(err)
	}
}

func TestProgramRunsAndIsRepaired(t *testing.T) {
	cfg := store.Config{Dir: t.TempDir()}
	s, l := open(t, cfg), shellLayer(t, true)
	b := create(t, s, spec(l))
	put(t, b, l)
	tree := makeAvailable(t, s, "m", l)
	runShell(t, tree) // while the blob is open
	if err := s.Pin(manifest("m"), store.Mounted); err != nil {
		t.Fatal(err)
	}

	program := filepath.Join(tree, "sh")
	flip(t, program, l.Files[0].Size-1)
	if err := os.Chmod(program, 0o555); err != nil {
		t.Fatal(err)
	}
	running := exec.CommandContext(wait.Context(t), program)
	input, err := running.StdinPipe()
	if err == nil {
		err = running.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = input.Close(), running.Wait() }()
	if wrong, err := b.VerifyPieces(t.Context()); err != nil || len(wrong) != 1 {
		t.Fatalf("wrong pieces: %v, %v", wrong, err)
	}
	put(t, b, l)
	checkFiles(t, makeAvailable(t, s, "m", l), l)
	runShell(t, tree)
	closeBlob(t, b)
	reopen(t, s, cfg)
	runShell(t, tree)
}

func TestEqualFilesKeepTheirModes(t *testing.T) {
	s := open(t, store.Config{})
	plain, program := shellLayer(t, false), shellLayer(t, true)
	from := filepath.Join(files(t, plain), "sh")
	layers := map[string]storetest.Layer{"plain": plain, "program": program}
	for name, l := range layers {
		b := create(t, s, spec(l))
		if ok, err := b.AdoptFile(t.Context(), 0, from); err != nil || !ok {
			t.Fatal(ok, err)
		}
		if err := b.MarkAdopted(t.Context()); err != nil {
			t.Fatal(err)
		}
		makeAvailable(t, s, name, l)
		closeBlob(t, b)
	}
	for name, want := range map[string]os.FileMode{"plain": 0o444, "program": 0o555} {
		if info, err := os.Stat(filepath.Join(s.ModelDir(manifest(name)), "sh")); err != nil || info.Mode() != want {
			t.Errorf("%s: %v, %v", name, info, err)
		}
	}
	wrongTable := program.Layer
	wrongTable.Files = plain.Files
	if store.LayerKey(wrongTable) == store.LayerKey(program.Layer) {
		t.Error("file tables with different modes share a blob")
	}
}
