package main

import (
	"bytes"
	"fmt"
	"html"
	"math"
)

// plotted are the ratios of bench/fast in the plot.
var plotted = []struct{ figure, label string }{
	{"cold.plain", "through an empty mirror / plain download"},
	{"cold.far_tracker", "20 ms to the tracker / none"},
	{"capped.plain_1", "limited connections, one file / 16 connections"},
	{"busy.time", "beside a busy holder / from the mirror"},
	{"floor.from_peer", "CPU of a node / the floor"},
	{"libtorrent.time", "node to node / libtorrent"},
	{"copy.crane", "copy at 100 ms / crane"},
	{"pull.capped_aria2", "pull, limited connections / aria2"},
}

// row is a line of the plot. A row without a ratio is a heading.
type row struct {
	label string
	ratio float64
}

// Sizes in pixels, and the ends of the logarithmic axis. The plot is as wide as a column of text, so
// that it is not scaled down.
const (
	left, width, top, rowHeight = 350, 260, 60, 22
	lowest, highest             = 0.25, 16
)

func plotRows(m measured) ([]row, error) {
	rows := []row{{label: "Links without a limit"}}
	for _, p := range plotted {
		l, err := m.line(p.figure)
		if err != nil {
			return nil, err
		}
		rows = append(rows, row{p.label, l.Median()})
	}
	rows = append(rows, row{label: "Many nodes / one node alone"})
	for _, r := range m.Fanout {
		rows = append(rows, row{r.Label(), r.Ratio})
	}
	return rows, nil
}

// drawPlot returns an SVG with a dot for each ratio.
func drawPlot(m measured) ([]byte, error) {
	rows, err := plotRows(m)
	if err != nil {
		return nil, err
	}
	x := func(ratio float64) float64 {
		return left + width*math.Log2(min(max(ratio, lowest), highest)/lowest)/math.Log2(highest/lowest)
	}
	var out bytes.Buffer
	draw := func(format string, args ...any) { fmt.Fprintf(&out, format+"\n", args...) }
	bottom := top + rowHeight*len(rows)
	draw(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="12">`, left+width+70, bottom+10)
	draw(`<rect width="100%%" height="100%%" fill="#fff"/>`)
	draw(`<text x="10" y="22" font-size="15">Lower is better.</text>`)
	for tick := 2 * lowest; tick < highest; tick *= 2 {
		colour := "#ddd"
		if tick == 1 {
			colour = "#c0392b"
		}
		draw(`<line x1="%.1f" y1="%d" x2="%.1[1]f" y2="%[3]d" stroke="%s"/>`, x(tick), top-8, bottom, colour)
		draw(`<text x="%.1f" y="%d" text-anchor="middle" fill="#666">%g</text>`, x(tick), top-14, tick)
	}
	for i, r := range rows {
		y := top + i*rowHeight + rowHeight/2
		if r.ratio == 0 {
			draw(`<text x="10" y="%d" font-weight="bold">%s</text>`, y+4, r.label)
			continue
		}
		draw(`<text x="%d" y="%d" text-anchor="end">%s</text>`, left-8, y+4, html.EscapeString(r.label))
		draw(`<circle cx="%.1f" cy="%d" r="4" fill="#1f6f8b"/>`, x(r.ratio), y)
		draw(`<text x="%d" y="%d">%s</text>`, left+width+15, y+4, number(r.ratio))
	}
	draw(`</svg>`)
	return out.Bytes(), nil
}
