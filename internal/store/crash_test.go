package store_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/store/storetest"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// The tests start their own binary with these environment variables, to kill it.
const (
	crashDir  = "SHOAL_STORE_CRASH_DIR"
	crashRole = "SHOAL_STORE_CRASH_ROLE"
)

// crashLayer returns a layer with about thirty pieces.
func crashLayer(tb testing.TB, seed uint64) storetest.Layer {
	return storetest.NewLayer(tb, seed, map[string]int64{
		"big.safetensors": 9<<20 + 7, "config.json": 900, "dir/empty": 0, "dir/more.bin": 5 << 20, "z": 1 << 20,
	})
}

// tb lets the child process use the same helpers, which need a testing.TB.
type tb struct{ testing.TB }

func (tb) Helper() {}

func (tb) Fatal(args ...any) {
	fmt.Fprintln(os.Stderr, args...)
	os.Exit(1)
}

func must(err error) {
	if err != nil {
		tb{}.Fatal(err)
	}
}

// crashChild repeats what its role says until it is killed. It prints each step when it is done.
func crashChild(dir, role string) {
	ctx := context.Background()
	s, err := store.Open(ctx, store.Config{Dir: dir, SyncBytes: 3 << 20})
	must(err)
	switch role {
	case "layer", "raw":
		l := crashLayer(tb{}, 1)
		sp := spec(l)
		if role == "raw" {
			sp = rawSpec(l)
		}
		b, err := s.CreateBlob(ctx, sp)
		must(err)
		for _, i := range rand.Perm(b.NumPieces()) {
			off := int64(i) * b.PieceLength()
			_, err := b.WriteAt(l.Bytes[off:min(off+b.PieceLength(), l.Size)], off)
			must(err)
			must(b.MarkPiece(i))
			if role == "raw" {
				must(b.Sync())
			}
			fmt.Println("piece", i)
		}
		must(b.VerifyDigest(ctx))
		fmt.Println("finished")
		select {}
	case "models":
		layers := map[uint64]storetest.Layer{1: crashLayer(tb{}, 1), 2: crashLayer(tb{}, 2)}
		for {
			for _, seed := range []uint64{1, 2} {
				l := layers[seed]
				b, err := s.CreateBlob(ctx, spec(l))
				must(err)
				for i := range b.NumPieces() {
					off, content := l.Piece(i)
					_, err := b.WriteAt(content, off)
					must(err)
					must(b.MarkPiece(i))
				}
				_, err = s.MakeAvailable(ctx, store.Model{Name: fmt.Sprint("m", seed), Digest: manifest(fmt.Sprint("m", seed)), Layers: []model.Layer{l.Layer}})
				must(err)
				must(b.Close())
				must(s.Sync(ctx))
				fmt.Println("available", seed)
			}
			must(s.RemoveModel(manifest("m1")))
			fmt.Println("removed")
			must(s.MakeUnavailable(manifest("m2")))
			fmt.Println("unavailable")
		}
	}
}

func rawSpec(l storetest.Layer) store.Spec { return store.Spec{Digest: l.Digest, Size: l.Size} }

// crash starts the child in dir. It kills the child after the given number of steps, or a random
// moment later, and returns all steps that were printed.
func crash(t *testing.T, dir, role string, steps int) []string {
	t.Helper()
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(wait.Context(t), exe)
	cmd.Env = append(os.Environ(), crashDir+"="+dir, crashRole+"="+role)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var told []string
	lines := bufio.NewScanner(out)
	for len(told) < steps && lines.Scan() {
		told = append(told, lines.Text())
	}
	<-time.After(rand.N(5 * time.Millisecond)) // until somewhere in a later step
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	for lines.Scan() { // what was printed before the kill
		told = append(told, lines.Text())
	}
	err = cmd.Wait()
	exit, failed := errors.AsType[*exec.ExitError](err)
	if !failed || exit.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
		t.Fatalf("the child ended with %v before it was killed:\n%s", err, stderr.String())
	}
	return told
}

func rounds() int {
	return tier.Pick(3, 10)
}

// TestKilledWhileFetching kills a process that fetches a layer. All marked pieces must be there
// afterwards, also those that were not synced.
func TestKilledWhileFetching(t *testing.T) {
	l := crashLayer(t, 1)
	for round := range rounds() {
		for _, role := range []string{"layer", "raw"} {
			dir := t.TempDir()
			sp := spec(l)
			most := 30
			if role == "raw" {
				sp, most = rawSpec(l), 4
			}
			told := crash(t, dir, role, 1+rand.IntN(most))
			s := open(t, store.Config{Dir: dir})
			b := create(t, s, sp)
			for _, line := range told {
				var i int
				if _, err := fmt.Sscanf(line, "piece %d", &i); err == nil && !b.Have(i) {
					t.Errorf("%s, round %d: piece %d was complete and has to be fetched again", role, round, i)
				}
			}
			for i := range b.NumPieces() { // the rest
				off := int64(i) * b.PieceLength()
				content := l.Bytes[off:min(off+b.PieceLength(), l.Size)]
				got := make([]byte, len(content))
				if _, err := b.ReadAt(got, off); b.Have(i) && (err != nil || !bytes.Equal(got, content)) {
					t.Errorf("%s, round %d: piece %d is marked and wrong, %v", role, round, i, err)
				}
				if _, err := b.WriteAt(content, off); err != nil {
					t.Fatal(err)
				}
				if err := b.MarkPiece(i); err != nil {
					t.Fatal(err)
				}
			}
			if err := b.VerifyDigest(wait.Context(t)); err != nil || !b.Verified() {
				t.Errorf("%s, round %d: finish: %v", role, round, err)
			}
			closeBlob(t, b)
		}
	}
}

// TestKilledWhileMakingAvailable kills a process that makes models available. Each model must be
// complete or absent afterwards, and nothing unfinished may be left.
func TestKilledWhileMakingAvailable(t *testing.T) {
	layers := map[digest.Digest]storetest.Layer{manifest("m1"): crashLayer(t, 1), manifest("m2"): crashLayer(t, 2)}
	dir := t.TempDir()
	for round := range rounds() {
		told := crash(t, dir, "models", 1+rand.IntN(6))
		s := open(t, store.Config{Dir: dir})
		seen := s.Models()
		for _, m := range seen {
			checkFiles(t, m.Path, layers[m.Digest])
			for _, key := range m.Layers {
				b, err := s.OpenBlob(t.Context(), key)
				if err != nil {
					t.Fatal(err)
				}
				if !b.Complete() {
					t.Errorf("round %d: a available blob is not complete", round)
				}
				if bad, err := b.VerifyPieces(t.Context()); err != nil || len(bad) > 0 {
					t.Errorf("round %d: wrong pieces %v, %v", round, bad, err)
				}
				closeBlob(t, b)
			}
		}
		// These do not depend on the step that was interrupted.
		last := told[len(told)-1]
		for name, want := range map[string]map[string]bool{
			"m1": {"available 1": true, "removed": false},
			"m2": {"available 2": true, "unavailable": false},
		} {
			has := slices.ContainsFunc(seen, func(m store.ModelInfo) bool { return m.Name == name })
			if should, known := want[last]; known && has != should {
				t.Errorf("round %d: after %q the store has %s: %v", round, last, name, has)
			}
		}
		entries, err := os.ReadDir(filepath.Join(dir, "models"))
		if err != nil || len(entries) != len(seen)+1 {
			t.Errorf("round %d: %d models and %v, %v", round, len(seen), entries, err)
		}
		names, err := filepath.Glob(filepath.Join(dir, "models", "by-name", "*"))
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			if _, err := os.Stat(name); err != nil {
				t.Errorf("round %d: a name without a tree: %v", round, err)
			}
		}
		hidden, err := filepath.Glob(filepath.Join(dir, "*", ".tmp-*"))
		if err != nil || len(hidden) > 0 {
			t.Errorf("round %d: left behind %v, %v", round, hidden, err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
