package store_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/store/storetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestChangedDuringDownload changes a piece that is marked and not synced. The store's later writes to the same file, a
// sync and a restart must not hide that.
func TestChangedDuringDownload(t *testing.T) {
	for _, restart := range []bool{false, true} {
		t.Run(fmt.Sprintf("restart=%t", restart), func(t *testing.T) {
			cfg := store.Config{Dir: t.TempDir()}
			s, l := open(t, cfg), small(t, 1)
			b := create(t, s, spec(l))
			put(t, b, l, 0, 1)
			if b.ModifiedOnDisk() {
				t.Error("the store's own writes count as changes")
			}
			file := filepath.Join(folder(t, cfg.Dir, l), "files/2")
			flip(t, file, 600_000)
			if err := os.Chtimes(file, time.Unix(1, 0), time.Unix(1, 0)); err != nil {
				t.Fatal(err)
			}
			put(t, b, l)
			if err := b.Sync(); err != nil {
				t.Fatal(err)
			}
			if restart {
				closeBlob(t, b)
				b = create(t, reopen(t, s, cfg), spec(l))
			} else if bad, err := b.VerifyChanged(t.Context()); err != nil || !slices.Equal(bad, []int{1}) {
				t.Errorf("wrong pieces: %v, %v", bad, err)
			}
			defer closeBlob(t, b)
			if fetched := put(t, b, l); !slices.Equal(fetched, []int{1}) {
				t.Errorf("fetched %v again", fetched)
			}
			if err := b.VerifyDigest(wait.Context(t)); err != nil || b.ModifiedOnDisk() {
				t.Errorf("after the repair: %v, modified: %t", err, b.ModifiedOnDisk())
			}
		})
	}
}

// TestRepairSparesOtherFiles: a repair writes neither through a link that has replaced a file of the blob, nor into an
// adopted file in which its first owner has saved something else.
func TestRepairSparesOtherFiles(t *testing.T) {
	l := small(t, 1)
	for name, c := range map[string]struct {
		size int64 // of the other file
		link func(other, stored string) error
	}{
		"hard link":     {l.Files[2].Size, os.Link},
		"symbolic link": {l.Files[2].Size, os.Symlink},
		"adopted":       {1000, nil},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := store.Config{Dir: t.TempDir()}
			s := open(t, cfg)
			b := create(t, s, spec(l))
			defer closeBlob(t, b)
			other, content := filepath.Join(files(t, l), "model.safetensors"), bytes.Repeat([]byte("x"), int(c.size))
			if c.link == nil {
				if ok, err := b.AdoptFile(t.Context(), 2, other); !ok {
					t.Fatal(err)
				}
			}
			put(t, b, l)
			err := os.WriteFile(other, content, 0o644)
			if stored := filepath.Join(folder(t, cfg.Dir, l), "files/2"); c.link != nil {
				err = errors.Join(err, os.Remove(stored), c.link(other, stored))
			}
			if err != nil {
				t.Fatal(err)
			}
			if bad, err := b.VerifyChanged(t.Context()); err != nil || len(bad) == 0 {
				t.Fatalf("wrong pieces: %v, %v", bad, err)
			}
			put(t, b, l)
			checkFiles(t, makeAvailable(t, s, "m", l), l)
			if got, err := os.ReadFile(other); err != nil || !bytes.Equal(got, content) {
				t.Errorf("the other file has changed: %d bytes, %v", len(got), err)
			}
		})
	}
}

// meanwhile calls a function whenever something asks whether it has ended. CheckModel does so between its steps.
type meanwhile struct {
	context.Context
	do func()
}

func (m meanwhile) Err() error {
	m.do()
	return m.Context.Err()
}

// TestGrownDuringCheck: a file that grows at any step of a check is not merely suspected. Its hashes would be right, so it
// would be cut back, and nobody would learn what Pods have seen.
func TestGrownDuringCheck(t *testing.T) {
	s, l := open(t, store.Config{Dir: t.TempDir()}), small(t, 1)
	b := create(t, s, spec(l))
	defer closeBlob(t, b)
	put(t, b, l)
	for growAt := 1; ; growAt++ {
		file, steps := filepath.Join(makeAvailable(t, s, "m", l), l.Files[2].Path), 0
		err := s.CheckModel(meanwhile{t.Context(), func() {
			if steps++; steps != growAt {
				return
			}
			if err := errors.Join(os.Chmod(file, 0o644), os.Truncate(file, l.Files[2].Size+1)); err != nil {
				t.Fatal(err)
			}
		}}, manifest("m"))
		if steps < growAt {
			if err != nil || steps < 2 {
				t.Errorf("without a change: %v after %d steps", err, steps)
			}
			return
		}
		if err == nil { // it has grown too late for this check
			err = s.CheckModel(t.Context(), manifest("m"))
		}
		if damage, ok := errors.AsType[*store.DamageError](err); !ok || damage.Suspected || !strings.Contains(damage.Problem, "has grown") {
			t.Errorf("grown at step %d: %v", growAt, err)
		}
		if _, err := b.VerifyChanged(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// BenchmarkCheckModel measures what the check adds to a mount of 1,000 files in 20 layers.
func BenchmarkCheckModel(b *testing.B) {
	dir := b.TempDir()
	s, err := store.Open(b.Context(), store.Config{Dir: dir})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = errors.Join(s.Close(), disk.RemoveTree(dir)) })
	m := store.Model{Digest: manifest("m")}
	for i := range 20 {
		m.Layers = append(m.Layers, addOpenLayer(b, s, i, 50))
	}
	if _, err := s.MakeAvailable(b.Context(), m); err != nil {
		b.Fatal(err)
	}
	before := cpuTime(b)
	for b.Loop() {
		if err := s.CheckModel(b.Context(), m.Digest); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(1000*(cpuTime(b)-before).Seconds()/float64(b.N), "CPU-ms/op")
}

// addOpenLayer adds a layer that stays open, like those of a model that the node should have.
func addOpenLayer(b *testing.B, s *store.Store, number, files int) model.Layer {
	sizes := map[string]int64{}
	for i := range files {
		sizes[fmt.Sprintf("folder-%d/file-%d", number, i)] = 100
	}
	l := storetest.NewLayer(b, 1, sizes)
	blob, err := s.CreateBlob(b.Context(), spec(l))
	if err == nil {
		_, err = blob.WriteAt(l.Bytes, 0)
	}
	for i := 0; err == nil && i < blob.NumPieces(); i++ {
		err = blob.MarkPiece(i)
	}
	if err != nil {
		b.Fatal(err)
	}
	return l.Layer
}

func cpuTime(b *testing.B) time.Duration {
	var usage unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
