package background

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
)

// onStuckDisk returns Files whose writes hang until release is called.
func onStuckDisk() (f *Files, release func()) {
	gate := make(chan struct{})
	f = NewFiles(slog.New(slog.DiscardHandler))
	f.write = func(name string, content []byte, mode fs.FileMode) error {
		<-gate
		return os.WriteFile(name, content, mode)
	}
	return f, func() { close(gate) }
}

// TestLastChangeCounts: readers see each change while the disk hangs, and the disk gets the last one.
func TestLastChangeCounts(t *testing.T) {
	const removed = ""
	for name, changes := range map[string][]string{
		"one write":                 {"a"},
		"replaced during the write": {"a", "b", "c"},
		"removed during the write":  {"a", removed},
		"written after a removal":   {"a", removed, "b"},
		"never written":             {removed},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, release := onStuckDisk()
				file := filepath.Join(t.TempDir(), "file")
				expect := func(read func(string) ([]byte, error), want string) {
					t.Helper()
					if got, err := read(file); string(got) != want || os.IsNotExist(err) != (want == removed) {
						t.Errorf("got %q, %v, want %q", got, err, want)
					}
				}
				for _, content := range changes {
					if content != removed {
						f.Write(file, []byte(content), nil)
					} else if err := f.Remove(file); err != nil {
						t.Error(err)
					}
					synctest.Wait()
					expect(f.Read, content)
				}
				release()
				f.Wait()
				expect(os.ReadFile, changes[len(changes)-1])
			})
		})
	}
}

// TestMemoryIsLimited: a write waits for room, which even a failed write gives back.
func TestMemoryIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, release := onStuckDisk()
		dir := t.TempDir()
		f.Write(filepath.Join(dir, "no folder", "large"), make([]byte, maxBytes), nil)
		var accepted atomic.Bool
		go func() {
			f.Write(filepath.Join(dir, "next"), []byte("a"), nil)
			accepted.Store(true)
		}()
		if synctest.Wait(); accepted.Load() {
			t.Error("a write beyond the limit does not wait")
		}
		release()
		if synctest.Wait(); !accepted.Load() || f.bytes != 0 {
			t.Errorf("accepted: %v, %d bytes are left", accepted.Load(), f.bytes)
		}
	})
}

// TestRefusedChanges: readers see what the disk has refused, and Retry brings it there.
func TestRefusedChanges(t *testing.T) {
	f, dir := NewFiles(slog.New(slog.DiscardHandler)), t.TempDir()
	replaced, removed := filepath.Join(dir, "replaced"), filepath.Join(dir, "removed")
	obstacle := filepath.Join(removed, "obstacle")
	if err := errors.Join(os.WriteFile(replaced, []byte("old"), 0o600), os.MkdirAll(obstacle, 0o700)); err != nil {
		t.Fatal(err)
	}
	var reported atomic.Int32
	f.OnError = func(error) { reported.Add(1) }
	f.write = func(string, []byte, fs.FileMode) error { return syscall.EROFS }
	f.Write(replaced, []byte("new"), nil)
	if f.Remove(removed) == nil {
		t.Error("the removal has no error")
	}
	expect := func(read func(string) ([]byte, error)) {
		t.Helper()
		f.Wait()
		got, _ := read(replaced)
		if _, err := read(removed); string(got) != "new" || !errors.Is(err, fs.ErrNotExist) || reported.Load() != 2 {
			t.Errorf("got %q and %v, after %d errors", got, err, reported.Load())
		}
	}
	expect(f.Read)
	if err := os.Remove(obstacle); err != nil {
		t.Fatal(err)
	}
	f.write = os.WriteFile
	f.Retry()
	expect(os.ReadFile)
}

func TestRefusedChangesAreLimited(t *testing.T) {
	u := newUnsaved()
	for _, name := range []string{"a", "b", "b", "c"} {
		u.add(name, &change{content: make([]byte, maxBytes/2)})
	}
	if u.get("a") != nil || u.get("b") == nil || *u.bytes != maxBytes {
		t.Errorf("it has %q with %d bytes", u.changes.Keys(), *u.bytes)
	}
}
