package hugepage

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
)

// test/disks checks that files get huge pages. That depends on the file system.

func TestLoaderStopsTryingWhileItFails(t *testing.T) {
	var l Loader
	attempts := func(pages int, result outcome) (tried int) {
		for range pages {
			l.attempt(func() outcome {
				tried++
				return result
			})
		}
		return tried
	}
	for _, step := range []struct {
		name         string
		pages, tried int
		result       outcome
		fails        bool
	}{
		{"pages that are in memory say nothing", 100, 100, notTried, false},
		{"a few failures", maxFailures - 1, maxFailures - 1, gotSmall, false},
		{"a success", 1, 1, gotHuge, false},
		{"a file system without huge pages", 10 * retryEvery, maxFailures + 10, gotSmall, true},
		{"memory is free again", retryEvery + 9, 10, gotHuge, false},
	} {
		if tried := attempts(step.pages, step.result); tried != step.tried || l.Fails() != step.fails {
			t.Errorf("%s: %d attempts and Fails %v, want %d and %v", step.name, tried, l.Fails(), step.tried, step.fails)
		}
	}
}

func TestLoadChangesNoFile(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "file"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	want := make([]byte, 3*Size)
	_, err = f.WriteAt([]byte("weights"), Size+5)
	if err = errors.Join(err, f.Truncate(3*Size)); err != nil {
		t.Fatal(err)
	}
	copy(want[Size+5:], "weights")
	before, _ := f.Stat()
	var l Loader
	for page := range int64(3) {
		l.Load(f, page*Size)
	}
	if l.Load(f, 3*Size) {
		t.Error("a page after the end of the file was loaded")
	}
	after, _ := f.Stat()
	if got, err := os.ReadFile(f.Name()); err != nil || !bytes.Equal(got, want) || !after.ModTime().Equal(before.ModTime()) {
		t.Errorf("the file has changed: %v", err)
	}
}

// recorder is a file that remembers where its writes end.
type recorder struct {
	bytes.Buffer
	ends []int
}

func (r *recorder) Write(p []byte) (int, error) {
	r.ends = append(r.ends, r.Len()+len(p))
	return r.Buffer.Write(p)
}

func TestWriterWritesWholePages(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	all := make([]byte, 5*Size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(all) // never fails
	for range 30 {
		want, start := all[:1+random.IntN(len(all))], random.IntN(2)*random.IntN(3*Size)
		var file recorder
		w := NewWriter(&file, int64(start))
		for rest := want; len(rest) > 0; {
			n, err := w.Write(rest[:min(len(rest), random.IntN(1<<(10+random.IntN(14))))])
			if err != nil {
				t.Fatal(err)
			}
			rest = rest[n:]
		}
		if err := w.Flush(); err != nil || !bytes.Equal(file.Bytes(), want) {
			t.Fatalf("%d of %d bytes, or wrong ones: %v", file.Len(), len(want), err)
		}
		for _, end := range file.ends[:len(file.ends)-1] {
			if (start+end)%Size != 0 {
				t.Fatalf("from %d on, the writes end at %v", start, file.ends)
			}
		}
	}
}

func TestWriterReportsAFailedWrite(t *testing.T) {
	closed, err := os.Create(filepath.Join(t.TempDir(), "file"))
	if err = errors.Join(err, closed.Close()); err != nil {
		t.Fatal(err)
	}
	for _, length := range []int{1, Size, 3 * Size} {
		w := NewWriter(closed, 0)
		if _, err := w.Write(make([]byte, length)); !errors.Is(errors.Join(err, w.Flush()), os.ErrClosed) {
			t.Errorf("%d bytes were lost without an error", length)
		}
	}
}
