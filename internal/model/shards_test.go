package model

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
)

const shardSize = 5_342_821_000

func series(format string, n int, size int64) (files []File) {
	for i := range n {
		files = append(files, File{Path: fmt.Sprintf(format, i), Size: size})
	}
	return files
}

func sharded(n int) []File {
	return append(series("model-%05d.safetensors", n, shardSize), File{Path: "config.json", Size: 100})
}

func plan(t *testing.T, rules Rules, files []File) (groups [][]File, largest int64) {
	t.Helper()
	_, groups, err := rules.PlanLayers(files)
	if err != nil {
		t.Fatal(err)
	}
	for _, group := range groups {
		largest = max(largest, totalSize(group))
	}
	return groups, largest
}

func TestShardsShareLayers(t *testing.T) {
	for name, c := range map[string]struct {
		rules   Rules
		files   []File
		layers  int
		largest int64
	}{
		"282 by the first rules": {Rules1, sharded(282), 12, 25*shardSize + 100},
		"282":                    {Rules2, sharded(282), 142, 2 * shardSize},
		"255":                    {Rules2, sharded(255), 256, shardSize},
		"256":                    {Rules2, sharded(256), 256, shardSize + 100},
		"513":                    {Rules2, sharded(513), 172, 3 * shardSize},
		"and many folders":       {Rules2, append(sharded(282), series("d%d/a", 300, 1)...), 142, 2 * shardSize},
		"a folder each":          {Rules2, series("%03d/w", 300, shardSize), 150, 2 * shardSize},
		"small shards suffice":   {Rules2, append(sharded(100), series("x%03d", 300, 20<<20)...), 251, shardSize},
	} {
		if groups, largest := plan(t, c.rules, c.files); len(groups) != c.layers || largest != c.largest {
			t.Errorf("%s: %d layers of up to %d bytes, want %d of %d", name, len(groups), largest, c.layers, c.largest)
		}
	}
}

func TestFewShardsKeepTheirLayers(t *testing.T) {
	for _, files := range [][]File{sharded(255), append(sharded(200), series("a/d%d/a", 300, 1<<20)...)} {
		old, _ := plan(t, Rules1, files)
		if now, _ := plan(t, Rules2, files); !reflect.DeepEqual(old, now) {
			t.Errorf("the layers of %d files depend on the rules", len(files))
		}
	}
}

func TestNextVersionKeepsItsGroups(t *testing.T) {
	files := sharded(282)
	for i := range 282 {
		files[i].Size += int64(i * 7919 % 1000 << 16)
	}
	before, _ := plan(t, Rules2, files)
	files[40].Size *= 2
	files[282].Size++
	after, _ := plan(t, Rules2, append(files, File{Path: "adapter.bin", Size: 50 << 20}, File{Path: "docs/a"}))
	lost := slices.DeleteFunc(before, func(old []File) bool {
		return slices.ContainsFunc(after, func(group []File) bool { return slices.Equal(old, group) })
	})
	if len(lost) != 2 {
		t.Errorf("two changed files changed %d layers", len(lost))
	}
}

// The digest pins the groups of Rules2: lost images are packed again by them.
func TestRandomShards(t *testing.T) {
	random, all := rand.New(rand.NewPCG(1, 2)), digest.SHA256.Digester()
	for range 30 {
		files := series("w%04d", 256+random.IntN(700), ownLayerSize)
		files = append(files, series("d%d/a", random.IntN(400), 0)...)
		var biggest int64
		for i := range files {
			files[i].Size += random.Int64N(1 << (10 + random.IntN(24)))
			biggest = max(biggest, files[i].Size)
		}
		groups, largest := plan(t, Rules2, files)
		bound := (totalSize(files)/MaxLayers + biggest) * 9 / 8
		if n := len(slices.Concat(groups...)); n != len(files) || len(groups) > MaxLayers || largest > bound {
			t.Fatalf("%d of %d files in %d layers of up to %d bytes", n, len(files), len(groups), largest)
		}
		for _, group := range groups {
			fmt.Fprintln(all.Hash(), group[0].Path, len(group))
		}
	}
	if got := all.Digest().Encoded()[:16]; got != "12e3837bb39e0055" {
		t.Errorf("the groups of Rules2 changed: %s", got)
	}
}

func TestTableSizeIsPlanned(t *testing.T) {
	layers, groups, err := PlanLayers([]File{{Path: `a"<模`, Checksum: "md5:00"}, {Path: "b", Executable: true}, {Path: "c/d"}})
	if err != nil {
		t.Fatal(err)
	}
	size, _ := plannedTableSize(layers, groups)
	layers[0].Files[0].SourceChecksum = "md5:00"
	for i, l := range layers {
		layers[i].Digest, layers[i].Hashes = digest.FromString("a"), digest.FromString("b")
		for k := range l.Files {
			l.Files[k].SHA256 = digest.FromString("c")
		}
	}
	raw, _ := marshalJSON(layers)
	if got, _ := marshalTable(layers); string(got) != string(raw) {
		t.Errorf("the table is %s, want %s", got, raw)
	}
	if len(raw) != size {
		t.Errorf("planned %d bytes for a table of %d", size, len(raw))
	}
	files, long := series("%d", 65, 1), strings.Repeat("x", 1<<20)
	for i := range files {
		files[i].Checksum = long
	}
	if _, _, err := PlanLayers(files); err == nil || !strings.Contains(err.Error(), "too many files") {
		t.Errorf("a table of 65 MiB: %v", err)
	}
}

func TestFirstRulesIgnoreModes(t *testing.T) {
	layers, groups, err := Rules1.PlanLayers([]File{{Path: "run", Executable: true}})
	if err != nil || formatOf(layers) != Format || groups[0][0].Executable {
		t.Errorf("%+v, %+v, %v", layers, groups, err)
	}
}
