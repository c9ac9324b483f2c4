package main

import (
	"fmt"
	"math"
)

// gibPerGbit converts Gbit/s to GiB/s.
const gibPerGbit = 1e9 / 8 / (1 << 30)

// coresFor returns how many cores fill a link, if a GiB costs this many CPU seconds.
func coresFor(gbit, cpuPerGiB float64) int { return int(math.Ceil(gbit * gibPerGbit * cpuPerGiB)) }

// Cores returns four cells of a table for a figure in CPU seconds per GiB: the figure, the cores for 25 and for
// 100 Gbit/s, and the machine.
func (m measured) Cores(figure string) (string, error) {
	l, err := m.line(figure)
	if err != nil {
		return "", err
	}
	cpu := l.Median()
	return fmt.Sprintf("%s | %d | %d | %s", withRange(l.Runs), coresFor(25, cpu), coresFor(100, cpu), m.Letter(l.Machine)), nil
}
