package progress

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mattn/go-runewidth"
)

// transfer reports parts of 1 GiB. The first ones are complete, and the next ones half complete.
func transfer(d *Display, parts, done, active int) {
	for i := range done + active {
		p := Part{ID: i, Name: fmt.Sprintf("model-%05d-of-%05d.safetensors", i+1, parts), Size: 1 << 30, Done: 1 << 30, Reused: i < done}
		if i >= done {
			p.Done /= 2
		}
		d.Set(p, int64(parts)<<30, parts)
	}
}

// TestLines: the lines fit the width of the terminal, and their number does not depend on the number of layers.
func TestLines(t *testing.T) {
	for _, parts := range []int{5, 250} {
		d := New(&bytes.Buffer{}, Config{Verb: "pushing", What: "layers"})
		defer d.Close()
		transfer(d, parts, 1, 4)
		for width := 1; width < 200; width++ {
			lines := d.lines(width)
			if len(lines) != 5 {
				t.Errorf("%d lines for %d layers", len(lines), parts)
			}
			for _, line := range lines {
				if got := runewidth.StringWidth(line); got > width {
					t.Errorf("a line of %d columns on a terminal of %d: %q", got, width, line)
				}
			}
		}
		wide := strings.Join(d.lines(120), "\n")
		for _, want := range []string{"pushing", "░", fmt.Sprintf("3.0 GiB of %d.0 GiB", parts), fmt.Sprintf("1 of %d layers (1 there already)", parts), "model-00005-of", " 50 %"} {
			if !strings.Contains(wide, want) {
				t.Errorf("%q is not in\n%s", want, wide)
			}
		}
		if narrow := d.lines(40); !strings.Contains(narrow[0], "%") || !strings.Contains(narrow[1], "model-0000") {
			t.Errorf("a narrow terminal shows\n%s", strings.Join(narrow, "\n"))
		}
	}
}

// TestMoreThanFit: the last line says how many more parts there are.
func TestMoreThanFit(t *testing.T) {
	d := New(&bytes.Buffer{}, Config{Verb: "pulling", What: "layers"})
	defer d.Close()
	transfer(d, 40, 0, 10)
	if lines := d.lines(80); len(lines) != rows+2 || lines[rows+1] != "  and 6 more" {
		t.Errorf("it shows\n%s", strings.Join(lines, "\n"))
	}
}

// TestLog: a log gets a line every 10 s, for any number of layers.
func TestLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out locked
		d := New(&out, Config{Verb: "pushing", What: "layers"})
		const parts = 250
		for i := range parts {
			d.Set(Part{ID: i, Name: "x", Size: 100 << 20, Done: 0}, parts*100<<20, parts)
			time.Sleep(time.Second)
			d.Set(Part{ID: i, Name: "x", Size: 100 << 20, Done: 100 << 20}, 0, 0)
		}
		d.Close()
		lines := strings.Split(strings.TrimSpace(out.String()), "\n")
		if len(lines) != parts/10-1 && len(lines) != parts/10 {
			t.Errorf("%d lines:\n%s", len(lines), out.String())
		}
		// The tenth layer completes at the same time, and may be counted or not.
		if want := regexp.MustCompile(`^pushing: [34] %, (1000|900)\.0 MiB of 24\.4 GiB, \d+\.0 MiB/s, 4m\d+s left, (9|10) of 250 layers$`); !want.MatchString(lines[0]) {
			t.Errorf("the first line is %q", lines[0])
		}
	})
}

// TestSetNeverWaits: Set returns at once, even if the output is blocked.
func TestSetNeverWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &stuck{free: make(chan struct{})}
		d := New(out, Config{Verb: "pushing", What: "layers"})
		began := time.Now()
		d.Set(Part{Size: 2, Done: 1}, 0, 0)
		time.Sleep(time.Minute) // now the display waits for the output
		for i := range 1000 {
			d.Set(Part{ID: i, Size: 2, Done: 1}, 0, 0)
		}
		if took := time.Since(began); took != time.Minute {
			t.Errorf("Set took %v", took-time.Minute)
		}
		close(out.free)
		d.Close()
	})
}

type stuck struct{ free chan struct{} }

func (s *stuck) Write(b []byte) (int, error) {
	<-s.free
	return len(b), nil
}

type locked struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *locked) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(b)
}

func (l *locked) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}
