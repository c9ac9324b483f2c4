package publish

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

const pointer = "version https://git-lfs.github.com/spec/v1\n" +
	"oid sha256:4d7a214614ab2935c943f9e0ff69d22eadbb8f32b1258daaa5e2ca24d17e2393\nsize 12345\n"

const (
	zeros      = "\x00\x00\x00\x00\x00\x00\x00"
	tensor     = "\x1e" + zeros + `{"t":{"data_offsets":[0,4]}}  data`
	firstOfTwo = "GGUF\x03\x00\x00\x00\x00" + zeros + "\x01" + zeros + "\x0b" + zeros + "split.count\x02\x00\x00\x00\x02\x00"
	indexOfA   = `{"metadata": {"size": 1.5e3, "ok": true, "by": "中\u6587"}, "weight_map": {"t": "a.safetensors"}}`
)

func checkSource(t *testing.T, source bytesSource) ([]string, error) {
	t.Helper()
	files, err := source.List(wait.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	return Check(wait.Context(t), source, files)
}

func TestCheckWarns(t *testing.T) {
	const index = "model.safetensors.index.json"
	for want, files := range map[string]bytesSource{
		"b-00001-of-00003.safetensors is part of": {index: indexOfA, "a.safetensors": tensor, "b-00001-of-00003.safetensors": tensor},
		"names only missing files":                {index: indexOfA, "b.safetensors": tensor},
		"no valid index":                          {index: `{"weight_map": 1}`},
		"a.gguf (5 bytes) is not checked":         {"a.gguf": "noise"},
	} {
		if got, err := checkSource(t, files); err != nil || len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("%q, %v, want %q", got, err, want)
		}
	}
	many := bytesSource{"x.part": ""}
	for i := range 100 {
		many[fmt.Sprint(i, ".gguf")] = "noise"
	}
	if got, err := checkSource(t, many); err == nil || len(got) != 6 || !strings.Contains(got[5], "95 more") {
		t.Errorf("%q, %v", got, err)
	}
}

// TestIndexDecidesAboutShards has the layout of MiniMax-M2.7, whose 125 shards are named as if there were 130.
func TestIndexDecidesAboutShards(t *testing.T) {
	const index = "model.safetensors.index.json"
	shard := func(i int) string { return fmt.Sprintf("model-%05d-of-00130.safetensors", i) }
	for name, tc := range map[string]struct {
		first, last, step int
		without, missing  []string
	}{
		"fewer than named":  {0, 124, 1, nil, nil},
		"counted from 1":    {1, 3, 1, nil, nil},
		"gaps in between":   {2, 130, 4, nil, nil},
		"the last is lost":  {0, 124, 1, []string{shard(124)}, []string{shard(124)}},
		"the first is lost": {0, 124, 1, []string{shard(0)}, []string{shard(0)}},
		"without the index": {0, 127, 1, []string{index}, []string{shard(128), shard(129)}},
	} {
		files, entries := bytesSource{}, []string{}
		for i := tc.first; i <= tc.last; i += tc.step {
			files[shard(i)], entries = tensor, append(entries, fmt.Sprintf(`"t%d": %q`, i, shard(i)))
		}
		files[index] = `{"weight_map": {` + strings.Join(entries, ",") + "}}"
		for _, file := range tc.without {
			delete(files, file)
		}
		warnings, err := checkSource(t, files)
		var missing []string
		if incomplete, ok := errors.AsType[*IncompleteError](err); ok {
			for _, problem := range incomplete.Problems {
				missing = append(missing, strings.Fields(problem)[0])
			}
		}
		if !slices.Equal(missing, tc.missing) || len(warnings) > 0 || (err == nil) != (tc.missing == nil) {
			t.Errorf("%s: %q, %v", name, warnings, err)
		}
	}
}

func TestEveryCutOfAnIndexIsRefused(t *testing.T) {
	for n := range len(indexOfA) + 1 {
		_, err := checkSource(t, bytesSource{"m.safetensors.index.json": indexOfA[:n], "a.safetensors": tensor})
		if (err == nil) != (n == len(indexOfA)) {
			t.Errorf("%q: %v", indexOfA[:n], err)
		}
	}
}

func FuzzCheck(f *testing.F) {
	f.Add("m.safetensors.index.json", indexOfA)
	f.Add("m-00001-of-00002.gguf", firstOfTwo)
	f.Fuzz(func(t *testing.T, name, content string) {
		_, err := checkSource(t, bytesSource{name: content})
		if _, ok := errors.AsType[*IncompleteError](err); err != nil && !ok {
			t.Error(err)
		}
	})
}

// TestIncompleteModels checks that Pack reports missing files before it sends anything.
func TestIncompleteModels(t *testing.T) {
	index := `{"weight_map": {"a.weight": "model-1.safetensors", "b.weight": "model-2.safetensors"}}`
	for name, tc := range map[string]struct {
		files bytesSource
		want  []string
	}{
		"whole":         {bytesSource{"config.json": "{}", "model-00001-of-00002.safetensors": "a", "model-00002-of-00002.safetensors": "b"}, nil},
		"counts from 0": {bytesSource{"data-00000-of-00002.bin": "a", "data-00001-of-00002.bin": "b"}, nil},
		"a shard less": {bytesSource{"w/model-00001-of-00003.safetensors": "a", "w/model-00003-of-00003.safetensors": "b"},
			[]string{"w/model-00002-of-00003.safetensors is missing"}},
		"an index names more": {bytesSource{"model.safetensors.index.json": index, "model-1.safetensors": "a"},
			[]string{"model-2.safetensors is missing: model.safetensors.index.json"}},
		// Many models have two sets of weights, and users download one of them.
		"an index without its shards": {bytesSource{"pytorch_model.bin.index.json": index, "model.safetensors": "a"}, nil},
		"an index of something else":  {bytesSource{"x.index.json": "[1]"}, nil},

		"a web page as the index": {bytesSource{"model.safetensors.index.json": "<html>"}, []string{"model.safetensors.index.json is no JSON"}},

		"six digits": {bytesSource{"model-00001-of-000002.safetensors": "a"}, []string{"model-00002-of-000002.safetensors is missing"}},
		"no padding": {bytesSource{"model-2-of-2.safetensors": "a"}, []string{"model-1-of-2.safetensors is missing"}},
		"parts":      {bytesSource{"a.gguf.part1of2": "a"}, []string{"a.gguf.part2of2 is missing"}},
		"no shards":  {bytesSource{"epoch-3-of-10.pt": "a", "part-1-of-2.png": "a"}, nil},
		"no weights": {bytesSource{"model.safetensors.index.json": index, "training_args.bin": "a"},
			[]string{"model-1.safetensors is missing", "model-2.safetensors is missing"}},
		"a component without weights": {bytesSource{"unet/m.safetensors.index.fp16.json": index, "vae/m.safetensors": "a"},
			[]string{"unet/model-1.safetensors is missing", "unet/model-2.safetensors is missing"}},
		"cut weights": {bytesSource{"a.safetensors": tensor[:len(tensor)-1], "b.gguf": firstOfTwo[:30], "c.safetensors": tensor},
			[]string{"a.safetensors is cut off: it has 41 bytes, but its header says at least 42", "b.gguf is cut off"}},
		"a renamed part": {bytesSource{"a.gguf": firstOfTwo}, []string{"a.gguf is one of 2 parts"}},
		"all parts":      {bytesSource{"a-00001-of-00002.gguf": firstOfTwo, "a-00002-of-00002.gguf": firstOfTwo}, nil},

		"a git-lfs pointer":      {bytesSource{"model.safetensors": pointer, "readme.md": strings.Repeat("x", len(pointer))}, []string{"model.safetensors is a git-lfs pointer"}},
		"an unfinished download": {bytesSource{"model.gguf.part": "a", "x.incomplete": ""}, []string{"model.gguf.part is an unfinished", "x.incomplete is an unfinished"}},
	} {
		t.Run(name, func(t *testing.T) {
			files, err := tc.files.List(wait.Context(t))
			if err != nil {
				t.Fatal(err)
			}
			_, err = Check(wait.Context(t), tc.files, files)
			wrong, ok := errors.AsType[*IncompleteError](err)
			if ok != (tc.want != nil) || !ok && err != nil {
				t.Fatalf("%v, want %q", err, tc.want)
			}
			for i, want := range tc.want {
				if len(wrong.Problems) != len(tc.want) || !strings.HasPrefix(wrong.Problems[i], want) {
					t.Errorf("%q, want %q", wrong.Problems, tc.want)
				}
			}
		})
	}
	many := bytesSource{"model-00001-of-09999.safetensors": "a"}
	files, err := many.List(wait.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Check(wait.Context(t), many, files); err == nil || strings.Count(err.Error(), "\n") > 12 {
		t.Errorf("an endless error: %v", err)
	}
}

func TestNewestTags(t *testing.T) {
	tags := []string{"latest", "v1", "v2", "v10", "v9", "v2-modelpack", "sha256-abc", "v3"}
	if diff := cmp.Diff([]string{"v3", "v10", "v9", "v2", "v1", "latest"}, newestTags(tags, "v3")); diff != "" {
		t.Error(diff)
	}
	for i := range 100 {
		tags = append(tags, fmt.Sprintf("v%d", i))
	}
	if got := newestTags(tags, "new"); len(got) != maxImages || got[1] != "v99" {
		t.Errorf("%v", got)
	}
	for _, pair := range [][2]string{{"1.2.9", "1.2.10"}, {"v1", "v1.1"}, {"2024-09", "2024-10"}, {"a", "b"}, {"v01", "v2"}} {
		if compareVersions(pair[0], pair[1]) >= 0 || compareVersions(pair[1], pair[0]) <= 0 {
			t.Errorf("%s does not come before %s", pair[0], pair[1])
		}
	}
}

func TestEmptyWeights(t *testing.T) {
	for name, refused := range map[string]bool{
		"model.safetensors": true, "q4/M.GGUF": true, "pytorch_model.bin": true, "yolo.pt": true, "a.onnx_data": true,
		"__init__.py": false, "empty.bin": false, "site-packages/a.pth": false, ".no_exist/1/model.safetensors": false,
	} {
		_, err := checkSource(t, bytesSource{name: ""})
		if (err != nil) != refused || refused && !strings.Contains(err.Error(), name+" is empty") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
