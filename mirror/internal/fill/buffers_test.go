package fill

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestFewBuffersAreLarge(t *testing.T) {
	var b buffers
	for range 2 {
		var held [][]byte
		for i := range largeBuffers + 2 {
			held = append(held, b.get())
			if large := len(held[i]) > bufferSize; large != (i < largeBuffers) {
				t.Fatalf("buffer %d has %d bytes", i, len(held[i]))
			}
		}
		for _, p := range held {
			b.put(p)
		}
	}
}

// trickle returns one byte after each pause.
type trickle struct {
	io.Reader
	pause time.Duration
}

func (r trickle) Read(p []byte) (int, error) {
	time.Sleep(r.pause)
	return r.Reader.Read(p[:1])
}

func TestCollect(t *testing.T) {
	for name, c := range map[string]struct {
		sent, want string
		pause      time.Duration
		err        error
	}{
		"fast":       {"abcdef", "abcd", 0, nil},
		"slow":       {"abcdef", "ab", collectTime / 2, nil},
		"broken off": {"abc", "abc", 0, io.EOF},
	} {
		synctest.Test(t, func(t *testing.T) {
			buf := make([]byte, 4)
			n, err := collect(trickle{strings.NewReader(c.sent), c.pause}, buf)
			if string(buf[:n]) != c.want || !errors.Is(err, c.err) {
				t.Errorf("%s: %q, %v", name, buf[:n], err)
			}
		})
	}
}
