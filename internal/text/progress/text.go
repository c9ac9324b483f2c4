package progress

import (
	"fmt"
	"strings"
	"time"

	"github.com/docker/go-units"
	"github.com/mattn/go-runewidth"
)

const (
	// rows is the maximum number of parts that a terminal shows, below the total.
	rows = 4
	// barWidth is the maximum length of the bar in columns.
	barWidth = 30
)

// lines returns the lines for a terminal with width columns: the total, and the parts that are being transferred.
func (d *Display) lines(width int) []string { return d.snapshot(time.Now()).lines(width) }

// logLine returns a line for the log. It is "" before the first byte.
func (d *Display) logLine() string {
	s := d.snapshot(time.Now())
	if s.done == 0 {
		return ""
	}
	return s.Verb + ": " + strings.Join(append([]string{fmt.Sprintf("%d %%", s.percent())}, s.facts()...), ", ")
}

func (s snapshot) percent() int {
	if s.Total == 0 {
		return 0
	}
	return int(100 * s.done / s.Total)
}

// facts returns the numbers of the whole transfer. The most important comes first.
func (s snapshot) facts() []string {
	facts := []string{fmt.Sprintf("%s of %s", inUnits(s.done), inUnits(s.Total))}
	if s.rate > 0 {
		facts = append(facts, inUnits(int64(s.rate))+"/s")
		if left := time.Duration(float64(s.Total-s.done) / s.rate * float64(time.Second)); s.done < s.Total && left < 100*time.Hour {
			facts = append(facts, left.Round(time.Second).String()+" left")
		}
	}
	count := fmt.Sprintf("%d of %d %s", s.complete, s.Parts, s.What)
	if s.reused > 0 {
		count += fmt.Sprintf(" (%d there already)", s.reused)
	}
	return append(facts, count)
}

// lines returns lines of at most width columns. If there is not enough space, it leaves out the least important
// numbers.
func (s snapshot) lines(width int) []string {
	head := fmt.Sprintf("%s %3d %%", s.Verb, s.percent())
	facts := s.facts()
	for len(facts) > 1 && len(head)+2+len(strings.Join(facts, "  ")) > width {
		facts = facts[:len(facts)-1]
	}
	text := strings.Join(facts, "  ")
	if room := width - len(head) - len(text) - 4; room >= 8 {
		head += "  " + bar(min(room, barWidth), s.done, s.Total)
	}
	out := []string{runewidth.Truncate(head+"  "+text, width, "…")}
	for i, p := range s.active {
		if i == rows {
			out = append(out, runewidth.Truncate(fmt.Sprintf("  and %d more", len(s.active)-rows), width, "…"))
			break
		}
		out = append(out, p.line(width))
	}
	return out
}

// line returns the name and the numbers of a part. If the name is too long, its middle is left out.
func (p Part) line(width int) string {
	numbers := fmt.Sprintf("%3d %%  %s", 100*p.Done/max(1, p.Size), inUnits(p.Size))
	room := width - len(numbers) - 4
	if room < 8 {
		return runewidth.Truncate("  "+p.Name, width, "…")
	}
	room = min(room, 60)
	name := p.Name
	if wide := runewidth.StringWidth(name); wide > room { // names of shards differ at the start, paths at the end
		end := room / 2
		name = runewidth.Truncate(name, room-end, "…") + runewidth.TruncateLeft(name, wide-end, "")
	}
	return "  " + runewidth.FillRight(name, room) + "  " + numbers
}

func bar(width int, done, total int64) string {
	full := 0
	if total > 0 {
		full = int(int64(width) * min(done, total) / total)
	}
	return strings.Repeat("█", full) + strings.Repeat("░", width-full)
}

// inUnits returns text such as "1.5 GiB".
func inUnits(n int64) string {
	return units.CustomSize("%.1f %s", float64(n), 1024, []string{"B", "KiB", "MiB", "GiB", "TiB"})
}
