package fill

import (
	"slices"
	"sort"
)

// maxExtents limits the memory of extents, because clients choose the ranges.
const maxExtents = 4096

// extents is a set of bytes of a blob. The ranges are sorted, and do not touch each other.
type extents []wantedRange

// add adds the bytes from off to end. If that makes more than maxExtents ranges, it also adds the first gap.
func (e *extents) add(off, end int64) {
	if off >= end {
		return
	}
	all := *e
	first := sort.Search(len(all), func(i int) bool { return all[i].end >= off })
	last := sort.Search(len(all), func(i int) bool { return all[i].off > end })
	if first < last {
		off, end = min(off, all[first].off), max(end, all[last-1].end)
	}
	all = slices.Replace(all, first, last, wantedRange{off, end})
	if len(all) > maxExtents {
		all = slices.Replace(all, 0, 2, wantedRange{all[0].off, all[1].end})
	}
	*e = all
}

// firstMissing returns the first byte from off on that is not in the set.
func (e extents) firstMissing(off int64) int64 {
	if i := sort.Search(len(e), func(i int) bool { return e[i].end > off }); i < len(e) && e[i].off <= off {
		return e[i].end
	}
	return off
}
