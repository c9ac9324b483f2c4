// Package progress shows the progress of a command that transfers layers. On a terminal it updates a few lines. In a
// log it writes a line every 10 s:
//
//	pushing: 42 %, 1.2 GiB of 2.9 GiB, 118.0 MiB/s, 15s left, 3 of 7 layers
//
// Set never waits for the output, so a slow terminal does not slow down the transfer.
package progress

import (
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/vbauerster/mpb/v8"
	"github.com/vbauerster/mpb/v8/decor"
	"golang.org/x/term"
)

// Part is a part of the transfer: a layer, or everything that a node fetches.
type Part struct {
	// ID is different for each part.
	ID   int
	Name string
	// Done and Size are in bytes.
	Done, Size int64
	// Reused means that the part was not transferred, because it was there already.
	Reused bool
}

// Config says what a Display shows.
type Config struct {
	// Verb is the first word, such as "pushing".
	Verb string
	// Total is the size of all parts in bytes. If it is 0, the size of the parts that were reported is used.
	Total int64
	// Parts is the number of parts. If it is 0, the number of parts that were reported is used.
	Parts int
	// What is the plural name of the parts, such as "layers".
	What string
}

// Display shows the progress of one command. Create it with New, and call Close at the end.
type Display struct {
	out  io.Writer
	bars *mpb.Progress // nil if out is not a terminal
	bar  *mpb.Bar
	stop chan struct{} // closed by Close, if out is not a terminal
	logs sync.WaitGroup

	mu    sync.Mutex
	cfg   Config
	parts map[int]Part
	meter rateMeter
}

const (
	// refreshEvery is how often the lines on a terminal are updated.
	refreshEvery = 150 * time.Millisecond
	// logEvery is how often a log gets a line.
	logEvery = 10 * time.Second
)

// New starts to show progress on out.
func New(out io.Writer, cfg Config) *Display {
	d := &Display{out: out, cfg: cfg, parts: map[int]Part{}}
	if IsTerminal(out) {
		d.bars = mpb.New(mpb.WithOutput(out), mpb.WithRefreshRate(refreshEvery), mpb.WithAutoRefresh())
		// mpb replaces the old lines on the terminal by new ones. This package writes the lines itself, as the
		// fillers of one bar: mpb counts one line for each filler.
		line := func(i int, end string) mpb.BarFiller {
			return mpb.BarFillerFunc(func(w io.Writer, s decor.Statistics) error {
				lines := d.lines(s.AvailableWidth)
				if i >= len(lines) {
					return nil
				}
				_, err := io.WriteString(w, lines[i]+end)
				return err
			})
		}
		var more []mpb.BarFiller
		for i := range rows + 1 {
			more = append(more, line(i+1, "\n"))
		}
		d.bar = d.bars.AddBar(1, mpb.BarFillerMiddleware(func(mpb.BarFiller) mpb.BarFiller { return line(0, "") }), mpb.BarFillerTrim(),
			mpb.BarBtmExtender(more...), mpb.BarRemoveOnComplete())
		return d
	}
	d.stop = make(chan struct{})
	d.logs.Go(func() {
		tick := time.NewTicker(logEvery)
		defer tick.Stop()
		for {
			select {
			case <-d.stop:
				return
			case <-tick.C:
				if line := d.logLine(); line != "" {
					fmt.Fprintln(out, line)
				}
			}
		}
	})
	return d
}

// IsTerminal reports whether w is a terminal.
func IsTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// Set reports the progress of a part. If total and parts are not 0, they replace Config.Total and Config.Parts.
func (d *Display) Set(p Part, total int64, parts int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if total > 0 {
		d.cfg.Total = total
	}
	if parts > 0 {
		d.cfg.Parts = parts
	}
	before, known := d.parts[p.ID]
	if !known && p.Done < p.Size { // these bytes were there before this command
		before.Done = p.Done
	}
	if !p.Reused {
		d.meter.add(p.Done-before.Done, time.Now())
	}
	d.parts[p.ID] = p
}

// Write implements io.Writer. It prints text above the progress.
func (d *Display) Write(text []byte) (int, error) {
	if d.bars == nil {
		return d.out.Write(text)
	}
	n, err := d.bars.Write(text)
	if err != nil { // after Close
		return d.out.Write(text)
	}
	return n, nil
}

// Close removes the progress from the terminal.
func (d *Display) Close() {
	if d.bars == nil {
		close(d.stop)
		d.logs.Wait()
		return
	}
	d.bar.Abort(true)
	d.bars.Wait()
}

// snapshot has the numbers that are shown.
type snapshot struct {
	Config
	done     int64
	complete int     // parts
	reused   int     // parts
	rate     float64 // bytes per second; 0 if unknown
	active   []Part  // parts that are being transferred
}

func (d *Display) snapshot(now time.Time) snapshot {
	d.mu.Lock()
	defer d.mu.Unlock()
	s := snapshot{Config: d.cfg, rate: d.meter.rate(now)}
	size := int64(0)
	for _, p := range d.parts {
		s.done += p.Done
		size += p.Size
		switch {
		case p.Reused:
			s.reused++
			s.complete++
		case p.Done >= p.Size:
			s.complete++
		case p.Done > 0:
			s.active = append(s.active, p)
		}
	}
	s.Total = max(s.Total, size)
	s.Parts = max(s.Parts, len(d.parts))
	slices.SortFunc(s.active, func(a, b Part) int { return a.ID - b.ID })
	return s
}

// rateMeter measures the rate over the last rateTime.
type rateMeter struct {
	from  time.Time
	marks []mark
	sum   int64
}

type mark struct {
	at  time.Time
	sum int64
}

const (
	// rateTime is the interval over which the rate is measured. If it were shorter, the estimate of the remaining time
	// would fluctuate too much.
	rateTime = 15 * time.Second
	// markEvery is the shortest time between two marks. It limits their number.
	markEvery = 500 * time.Millisecond
)

func (m *rateMeter) add(n int64, now time.Time) {
	if m.from.IsZero() {
		m.from = now
		m.marks = []mark{{now, 0}}
	}
	m.sum += n
	if now.Sub(m.marks[len(m.marks)-1].at) >= markEvery {
		m.marks = append(m.marks, mark{now, m.sum})
	}
	for len(m.marks) > 2 && now.Sub(m.marks[1].at) > rateTime {
		m.marks = m.marks[1:]
	}
}

func (m *rateMeter) rate(now time.Time) float64 {
	if len(m.marks) == 0 || now.Sub(m.marks[0].at) < time.Second {
		return 0
	}
	return max(0, float64(m.sum-m.marks[0].sum)/now.Sub(m.marks[0].at).Seconds())
}
