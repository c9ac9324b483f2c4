package model

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
)

// Limits for the division of files into layers, in bytes. They are part of format 1: another value
// would change the digests of all images.
const (
	// ownLayerSize is the size from which a file becomes its own layer.
	ownLayerSize = 16 << 20
	// maxGroupSize is the maximum total size of the smaller files that share a layer.
	maxGroupSize = 256 << 20
	// lastFolderRound is the round of PlanLayers from which all folders share layers.
	lastFolderRound = 4
	// maxRound is the last round of PlanLayers. In that round, a file becomes its own layer from 256 TiB.
	maxRound = 24
)

// PlanLayers divides a model's files into layers by the current rules. See [Rules.PlanLayers].
func PlanLayers(files []File) ([]Layer, [][]File, error) { return CurrentRules.PlanLayers(files) }

// PlanLayers divides a model's files into layers.
//
// A file of at least ownLayerSize (16 MiB) becomes its own layer. Smaller files are grouped by
// folder, up to maxGroupSize (256 MiB) in a layer. So a changed file usually changes only one layer.
//
// If this gives more than MaxLayers layers, the files are divided again, round by round. Each round
// doubles both limits: a file becomes its own layer from 32 MiB, then 64 MiB, and so on. Also,
// folders share a layer if the first 3 components of their paths are equal, in the next round the
// first 2, then 1, then 0.
//
// These rounds turn 282 files of 5.3 GB into layers of 130 GB. So from Rules2 on, if the large files
// are too many for a layer each, as few of them as possible share one: in this example, two.
//
// PlanLayers returns the layers in the order of their first files, and the files of each layer. The
// division depends only on paths and sizes. With Rules1, none of the returned files is executable.
// The error may be a *PathError.
func (r Rules) PlanLayers(files []File) ([]Layer, [][]File, error) {
	if err := r.Check(); err != nil {
		return nil, nil, err
	}
	if len(files) == 0 {
		return nil, nil, errors.New("the source has no files: check its path, and the patterns of include and exclude")
	}
	files = slices.Clone(files)
	slices.SortFunc(files, func(a, b File) int { return cmp.Compare(a.Path, b.Path) })
	paths := make([]string, len(files))
	for i, f := range files {
		paths[i] = f.Path
		files[i].Executable = f.Executable && r != Rules1
		if f.Size < 0 || f.Size > maxFileSize {
			return nil, nil, fmt.Errorf("file %q: size %d is out of range", f.Path, f.Size)
		}
	}
	if err := CheckPaths(paths); err != nil {
		return nil, nil, err
	}
	groups := r.divideFiles(files)
	if groups == nil {
		return nil, nil, fmt.Errorf("the files are too large for an image of %d layers: check the sizes that the source reports", MaxLayers)
	}
	layers := make([]Layer, len(groups))
	for i, group := range groups {
		var err error
		if layers[i], err = NewLayer(group); err != nil {
			return nil, nil, err
		}
	}
	if err := checkTableSize(layers, groups); err != nil {
		return nil, nil, err
	}
	return layers, groups, nil
}

// divideFiles returns the files of each layer, or nil if they are too large for MaxLayers layers.
func (r Rules) divideFiles(files []File) [][]File {
	shards := 0
	for _, f := range files {
		if isShard(f) {
			shards++
		}
	}
	for round := range maxRound + 1 {
		if groups := groupFiles(files, round); len(groups) <= MaxLayers {
			return groups
		}
		// A model that only has too many folders gets the same layers by all rules.
		if r != Rules1 && (shards >= MaxLayers || shards > 0 && round == lastFolderRound) {
			return groupShards(files)
		}
	}
	return nil
}

// groupFiles divides files, which are sorted by path, as in the given round of PlanLayers.
func groupFiles(files []File, round int) [][]File {
	var groups [][]File
	open := make(map[string]int)      // by folder: the index of the group that is being filled
	content := make(map[string]int64) // the size of that group
	for _, f := range files {
		if f.Size >= ownLayerSize<<round {
			groups = append(groups, []File{f})
			continue
		}
		key := groupDirectory(f.Path, round)
		i, ok := open[key]
		if !ok || content[key]+f.Size > maxGroupSize<<round {
			i = len(groups)
			groups = append(groups, nil)
			open[key], content[key] = i, 0
		}
		groups[i] = append(groups[i], f)
		content[key] += f.Size
	}
	return groups
}

func groupDirectory(p string, round int) string {
	dir := path.Dir(p)
	if round == 0 {
		return dir
	}
	components := strings.Split(dir, "/")
	if dir == "." {
		components = nil
	}
	return strings.Join(components[:min(len(components), max(lastFolderRound-round, 0))], "/")
}
