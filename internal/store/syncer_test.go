package store_test

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/store/storetest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// These tests replace fsync. make test-disks does the same with real file systems on failing devices.

// heldDisk ends no fsync while it is held.
type heldDisk struct {
	gate    sync.RWMutex
	entered atomic.Int32
	failing atomic.Bool // for files of more than 1 MiB
}

func openOnHeldDisk(t *testing.T) (*store.Store, *heldDisk) {
	s, d := open(t, store.Config{}), &heldDisk{}
	s.ReplaceFsync(func(f *os.File) error {
		d.entered.Add(1)
		d.gate.RLock()
		defer d.gate.RUnlock()
		if info, err := f.Stat(); err == nil && info.Size() > 1<<20 && d.failing.Load() {
			return &fs.PathError{Op: "sync", Path: f.Name(), Err: syscall.EIO}
		}
		return nil
	})
	return s, d
}

func (d *heldDisk) hold(t *testing.T) (release func()) {
	d.gate.Lock()
	d.entered.Store(0)
	release = sync.OnceFunc(d.gate.Unlock)
	t.Cleanup(release)
	return release
}

// awaitSyncer returns when the store waits for the disk, and so changes nothing in the background.
func (d *heldDisk) awaitSyncer(t *testing.T) {
	wait.For(t, "an fsync", func() bool { return d.entered.Load() > 0 })
}

func syncStore(t *testing.T, s *store.Store) {
	t.Helper()
	if err := s.Sync(wait.Context(t)); err != nil || s.UnsyncedBytes() != 0 {
		t.Fatalf("%d bytes are not synced: %v", s.UnsyncedBytes(), err)
	}
}

// copyOf returns the folder of s as a killed process would leave it.
func copyOf(t *testing.T, s *store.Store) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "copy")
	if out, err := exec.CommandContext(t.Context(), "cp", "-a", s.Dir(), dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return dir
}

func TestAvailableBeforeDurable(t *testing.T) {
	s, disk := openOnHeldDisk(t)
	release, l := disk.hold(t), small(t, 1)
	fetch(t, s, l)
	disk.awaitSyncer(t)
	tree := makeAvailable(t, s, "m", l)
	checkFiles(t, tree, l)
	err := errors.Join(s.Pin(manifest("m"), store.Mounted), s.CheckModel(t.Context(), manifest("m")))
	if err != nil || s.UnsyncedBytes() != l.Size {
		t.Fatalf("%d of %d bytes are not synced: %v", s.UnsyncedBytes(), l.Size, err)
	}
	release()
	syncStore(t, s)
	if got := open(t, store.Config{Dir: copyOf(t, s)}).Models(); len(got) != 1 {
		t.Errorf("models after a restart: %v", got)
	}
}

func TestUnsyncedFileIsChanged(t *testing.T) {
	s, disk := openOnHeldDisk(t)
	release, l := disk.hold(t), small(t, 1)
	b := create(t, s, spec(l))
	defer closeBlob(t, b)
	put(t, b, l)
	file := filepath.Join(makeAvailable(t, s, "m", l), "model.safetensors")
	flip(t, file, 5)
	if err := os.Chtimes(file, time.Time{}, time.Unix(1, 0)); err != nil {
		t.Fatal(err)
	}
	if _, found := errors.AsType[*store.DamageError](s.CheckModel(t.Context(), manifest("m"))); !found {
		t.Error("the change was not noticed")
	}
	release()
	syncStore(t, s)
	if got := open(t, store.Config{Dir: copyOf(t, s)}).Models(); len(got) != 0 {
		t.Errorf("the sync has made the changed file trusted: %v", got)
	}
}

// After a power failure, a file can have its name, size and time, but not its bytes.
func TestUnsyncedDataIsNotTrusted(t *testing.T) {
	s, disk := openOnHeldDisk(t)
	old, l := small(t, 1), small(t, 2)
	fetch(t, s, old)
	makeAvailable(t, s, "old", old)
	unpacked := built(t, s, func() {}) // its layer is synced, and its files will not be
	syncStore(t, s)
	disk.hold(t)
	fetch(t, s, l)
	disk.awaitSyncer(t)
	makeAvailable(t, s, "new", l)
	if _, err := s.MakeUnpackedAvailable(t.Context(), unpacked); err != nil {
		t.Fatal(err)
	}
	dir := copyOf(t, s)
	flip(t, filepath.Join(dir, "models", "by-name", "new", "model.safetensors"), 5)

	s = open(t, store.Config{Dir: dir})
	if got := s.Models(); len(got) != 1 || got[0].Name != "old" {
		t.Errorf("models: %v", got)
	}
	b := create(t, s, spec(l))
	defer closeBlob(t, b)
	if again := put(t, b, l); len(again) != 1 {
		t.Errorf("pieces %v were fetched again, want only the wrong one", again)
	}
	checkFiles(t, makeAvailable(t, s, "new", l), l)
}

func TestUnsyncedRawBlobIsHashed(t *testing.T) {
	s, disk := openOnHeldDisk(t)
	disk.hold(t)
	key := built(t, s, func() {}).Layers[0]
	disk.awaitSyncer(t)
	for _, right := range []bool{true, false} {
		dir := copyOf(t, s)
		if !right {
			flip(t, filepath.Join(dir, "blobs", key.Digest.Encoded()+"-raw", "data"), 5)
		}
		b, err := open(t, store.Config{Dir: dir}).OpenBlob(t.Context(), key)
		if err != nil {
			t.Fatal(err)
		}
		if b.Complete() != right {
			t.Errorf("right: %t, complete: %t", right, b.Complete())
		}
		closeBlob(t, b)
	}
}

func TestRemovedWhileItIsSynced(t *testing.T) {
	s, disk := openOnHeldDisk(t)
	release, l := disk.hold(t), small(t, 1)
	fetch(t, s, l)
	disk.awaitSyncer(t)
	if err := s.RemoveBlob(spec(l).Key()); err != nil {
		t.Fatal(err)
	}
	release()
	b := create(t, s, spec(l))
	defer closeBlob(t, b)
	if again := put(t, b, l); len(again) != b.NumPieces() {
		t.Errorf("the new blob lacked only the pieces %v", again)
	}
	checkFiles(t, makeAvailable(t, s, "m", l), l)
	syncStore(t, s)
}

func wantLostWrite(t *testing.T, s *store.Store, name, want string) {
	t.Helper()
	wait.For(t, "damage", func() bool { return s.CheckModel(t.Context(), manifest(name)) != nil })
	if err := s.CheckModel(t.Context(), manifest(name)); !strings.Contains(err.Error(), want+" could not be written") {
		t.Fatal(err)
	}
}

func TestLostWrite(t *testing.T) {
	s, disk := openOnHeldDisk(t)
	release, l := disk.hold(t), small(t, 1)
	fetch(t, s, l)
	tree := makeAvailable(t, s, "m", l)
	if err := s.Pin(manifest("m"), store.Mounted); err != nil {
		t.Fatal(err)
	}
	disk.failing.Store(true)
	release()
	wantLostWrite(t, s, "m", `"model.safetensors"`)
	checkFiles(t, tree, l) // the Pod keeps what is in memory

	b := create(t, s, spec(l))
	if again := put(t, b, l); len(again) != 3 {
		t.Errorf("pieces %v were fetched again, want the three of the file, although memory had them", again)
	}
	_, err := s.MakeAvailable(t.Context(), store.Model{Digest: manifest("m"), Layers: []model.Layer{l.Layer}})
	wait.Receive(t, "the failure", b.Failed())
	if err == nil || !errors.Is(b.MarkPiece(0), syscall.EIO) || b.Complete() {
		t.Errorf("on a disk that still fails: %v, complete: %t", err, b.Complete())
	}
	closeBlob(t, b)

	disk.failing.Store(false)
	fetch(t, s, l)
	checkFiles(t, makeAvailable(t, s, "m", l), l)
	if err := s.CheckModel(t.Context(), manifest("m")); err != nil || s.UnsyncedBytes() != 0 {
		t.Errorf("after the repair: %v, %d bytes are not synced", err, s.UnsyncedBytes())
	}
}

// The marks of a raw blob must not outlive its file: nothing would notice the holes of the next one.
func TestLostWriteOfRawBlob(t *testing.T) {
	s, disk := openOnHeldDisk(t)
	l := crashLayer(t, 1)
	b := create(t, s, rawSpec(l))
	defer closeBlob(t, b)
	for i, want := range []error{nil, syscall.EIO} {
		disk.failing.Store(want != nil)
		off := int64(i) * b.PieceLength()
		_, err := b.WriteAt(l.Bytes[off:off+b.PieceLength()], off)
		if err := errors.Join(err, b.MarkPiece(i), b.Sync()); !errors.Is(err, want) {
			t.Fatalf("piece %d: %v", i, err)
		}
	}
	left, err := filepath.Glob(filepath.Join(s.Dir(), "blobs", "*", "*"))
	if err != nil || len(left) != 1 || b.HeldBytes() != 0 {
		t.Errorf("%d bytes are marked, and %v are left, want only the description: %v", b.HeldBytes(), left, err)
	}
}

func TestLostWriteOfUnpackedFile(t *testing.T) {
	s, disk := openOnHeldDisk(t)
	disk.failing.Store(true)
	m := built(t, s, func() {})
	m.Unpack = func(_ context.Context, at string, _ func(store.Key) string) error {
		return os.WriteFile(filepath.Join(at, "large"), raw(5<<20), 0o444)
	}
	unpack := func() os.FileInfo {
		tree, err := s.MakeUnpackedAvailable(t.Context(), m)
		info, statErr := os.Stat(filepath.Join(tree, "large"))
		if err := errors.Join(err, statErr, s.Pin(m.Digest, store.Mounted)); err != nil {
			t.Fatal(err)
		}
		return info
	}
	lost := unpack()
	wantLostWrite(t, s, "built", "unpacked from the image")
	if right, err := s.VerifyUnpacked(t.Context(), m.Digest); right || err != nil {
		t.Errorf("the bytes in memory count as right: %t, %v", right, err)
	}
	s = reopen(t, s, store.Config{Dir: s.Dir()})
	if os.SameFile(lost, unpack()) || s.CheckModel(t.Context(), m.Digest) != nil {
		t.Error("the file was not replaced")
	}
}

type countingPacer struct{ bytes atomic.Int64 }

func (p *countingPacer) WaitBackground(_ context.Context, n int) error {
	p.bytes.Add(int64(n))
	return nil
}

func TestWritingIsPaced(t *testing.T) {
	pacer := &countingPacer{}
	s, l := open(t, store.Config{Pacer: pacer}), small(t, 1)
	b := create(t, s, spec(l))
	put(t, b, l, 0)
	closeBlob(t, b)
	wait.For(t, "the sync", func() bool { return s.UnsyncedBytes() == 0 })
	if got := pacer.bytes.Load(); got != b.PieceLength() {
		t.Errorf("the pacer was asked for %d bytes, want %d", got, b.PieceLength())
	}
}

// ratePacer lets a number of bytes pass in each second, and notes the longest step.
type ratePacer struct {
	rate    int64
	longest atomic.Int64
}

func (p *ratePacer) WaitBackground(_ context.Context, n int) error {
	p.longest.Store(max(p.longest.Load(), int64(n)))
	time.Sleep(time.Second * time.Duration(n) / time.Duration(p.rate))
	return nil
}

// In virtual time the disk takes no time at all, so only the pauses for Pods can keep the steps short.
func TestPausesKeepTheStepsShort(t *testing.T) {
	l := storetest.NewLayer(t, 1, map[string]int64{"model.safetensors": 24 << 20})
	for rate, wantLonger := range map[int64]bool{50 << 20: false, 5 << 30: true} {
		synctest.Test(t, func(t *testing.T) {
			pacer := &ratePacer{rate: rate}
			s := open(t, store.Config{Pacer: pacer, DigestsOnDemand: true})
			b := create(t, s, spec(l))
			put(t, b, l)
			closeBlob(t, b)
			wait.For(t, "the sync", func() bool { return s.UnsyncedBytes() == 0 })
			if got := pacer.longest.Load(); (got > 5<<20) != wantLonger {
				t.Errorf("at %d bytes per second, the longest step has %d bytes", rate, got)
			}
		})
	}
}

// TestDurableBeforeAvailable: with SyncFirst, a model has no folder and no name while anything of it is unsynced.
func TestDurableBeforeAvailable(t *testing.T) {
	for name, create := range map[string]func(*store.Store) func() error{
		"a model image": func(s *store.Store) func() error {
			l := small(t, 1)
			fetch(t, s, l)
			return func() error {
				_, err := s.MakeAvailable(t.Context(), store.Model{Name: "m", Digest: manifest("m"), Layers: []model.Layer{l.Layer}})
				return err
			}
		},
		"an unpacked image": func(s *store.Store) func() error {
			m := built(t, s, func() {})
			m.Name, m.Digest = "m", manifest("m")
			m.Unpack = func(_ context.Context, at string, _ func(store.Key) string) error {
				return os.WriteFile(filepath.Join(at, "large"), raw(2<<20), 0o444)
			}
			return func() error {
				_, err := s.MakeUnpackedAvailable(t.Context(), m)
				return err
			}
		},
	} {
		s := open(t, store.Config{SyncFirst: true})
		var syncedFolder, wasVisible atomic.Bool
		s.ReplaceFsync(func(f *os.File) error {
			if _, err := os.Stat(s.ModelDir(manifest("m"))); err == nil {
				wasVisible.Store(true)
			}
			if filepath.Dir(f.Name()) == filepath.Join(s.Dir(), "models") {
				syncedFolder.Store(true)
			}
			return nil
		})
		if err := create(s)(); err != nil || s.UnsyncedBytes() != 0 {
			t.Errorf("%s: %d bytes are not synced: %v", name, s.UnsyncedBytes(), err)
		}
		syncStore(t, s)
		if !syncedFolder.Load() || wasVisible.Load() {
			t.Errorf("%s: its folder is synced: %t; it was visible during a sync: %t", name, syncedFolder.Load(), wasVisible.Load())
		}
	}
}
