package model

import (
	"cmp"
	"slices"
	"strings"
)

// groupShards divides files into at most MaxLayers groups by Rules2. It is for models with so many
// shards (files of at least ownLayerSize) that these have to share layers. files are sorted by
// path. It returns nil if they are too large.
//
// The layers are as small as possible, give or take an eighth. That eighth keeps the groups the
// same in the next version of the model, whose sizes and small files differ a little.
func groupShards(files []File) [][]File {
	small := slices.DeleteFunc(slices.Clone(files), isShard)
	shards := slices.DeleteFunc(slices.Clone(files), func(f File) bool { return !isShard(f) })

	lowest := lowestLimit(files)
	if lowest > maxFileSize {
		return nil
	}
	limit := lowest + lowest/8
	tooLarge := func(group []File) bool { return totalSize(group) > max(limit, maxGroupSize) }

	// Small files change more often than shards, so they keep their own layers if there is room.
	needed := len(cutAtSize(shards, limit))
	for round := range maxRound + 1 {
		groups := groupFiles(small, round)
		if slices.ContainsFunc(groups, tooLarge) {
			break
		}
		if room := MaxLayers - len(groups); room >= max(needed, 1) {
			groups = append(groups, groupNeighbours(shards, limit, room)...)
			slices.SortFunc(groups, func(a, b []File) int { return cmp.Compare(a[0].Path, b[0].Path) })
			return groups
		}
	}
	return groupNeighbours(files, limit, MaxLayers)
}

func isShard(f File) bool { return f.Size >= ownLayerSize }

func totalSize(files []File) (sum int64) {
	for _, f := range files {
		sum += f.Size
	}
	return sum
}

// lowestLimit returns the lowest limit with which cutAtSize makes at most MaxLayers groups. The
// result is above maxFileSize if there is none.
func lowestLimit(files []File) int64 {
	low, high := int64(0), int64(maxFileSize+1)
	for low < high {
		if middle := (low + high) / 2; len(cutAtSize(files, middle)) <= MaxLayers {
			high = middle
		} else {
			low = middle + 1
		}
	}
	return low
}

// cutAtSize cuts files into runs of at most limit bytes. A larger file is a run of its own.
func cutAtSize(files []File, limit int64) (runs [][]File) {
	for len(files) > 0 {
		n, size := 1, files[0].Size
		for ; n < len(files) && size+files[n].Size <= limit; n++ {
			size += files[n].Size
		}
		runs, files = append(runs, files[:n:n]), files[n:]
	}
	return runs
}

// groupNeighbours makes at most room groups of at most limit bytes, which cutAtSize must be able to
// do. It tries pairs, then triples, and so on. Because it counts files, a shard that grows does not
// move the later ones to other groups. If there is room, each series is counted on its own, so a
// new file does not move them either.
func groupNeighbours(files []File, limit int64, room int) [][]File {
	ways := [][][]File{cutAtSeries(files), {files}}
	for n := max(len(files)/room, 1); ; n += 1 + n/16 {
		for _, runs := range ways {
			var groups [][]File
			for _, run := range runs {
				for neighbours := range slices.Chunk(run, n) {
					groups = append(groups, cutAtSize(neighbours, limit)...)
				}
			}
			if len(groups) <= room {
				return groups
			}
		}
	}
}

// cutAtSeries cuts files into runs whose paths differ only in digits.
func cutAtSeries(files []File) (runs [][]File) {
	series := func(f File) string {
		isDigit := func(r rune) bool { return '0' <= r && r <= '9' }
		return strings.Join(strings.FieldsFunc(f.Path, isDigit), "")
	}
	for len(files) > 0 {
		n, name := 1, series(files[0])
		for n < len(files) && series(files[n]) == name {
			n++
		}
		runs, files = append(runs, files[:n]), files[n:]
	}
	return runs
}
