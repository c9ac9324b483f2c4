package modelfacts

import (
	"cmp"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/model/weights"
)

// pipelineFile is in models of diffusers, which have a folder for each of their parts.
const pipelineFile = "model_index.json"

// shardNumber matches the part of a name in which the shards of one set of weights differ.
var shardNumber = regexp.MustCompile(`\d+[-_]of[-_]\d+`)

// mainWeights returns the files whose tensors are the model, sorted. A repository often has the same weights several
// times, in other formats or precisions. So only the largest set of shards in a folder counts. Of the folders, the top
// one counts if it has weights, each one in a pipeline, and otherwise the largest.
func mainWeights(sizes map[string]int64) []string {
	sets, bytes := map[string][]string{}, map[string]int64{}
	for name, size := range sizes {
		if weights.HasHeader(name) && weights.Named(name) {
			set := shardNumber.ReplaceAllString(name, "")
			sets[set], bytes[set] = append(sets[set], name), bytes[set]+size
		}
	}
	_, isPipeline := sizes[pipelineFile]
	var chosen []string
	seen := map[string]bool{}
	for _, set := range slices.SortedFunc(maps.Keys(sets), func(a, b string) int {
		return cmp.Or(cmp.Compare(bytes[b], bytes[a]), strings.Compare(a, b))
	}) {
		switch folder := path.Dir(set); {
		case isPipeline && folder != "." && !seen[folder]:
			chosen, seen[folder] = append(chosen, sets[set]...), true
		case !isPipeline && folder == ".":
			return slices.Sorted(slices.Values(sets[set]))
		case !isPipeline && chosen == nil:
			chosen = sets[set]
		}
	}
	return slices.Sorted(slices.Values(chosen))
}

// precisions has the names of the ModelPack spec for the types of safetensors and GGUF.
var precisions = map[string]string{
	"F64": "float64", "F32": "float32", "F16": "float16", "BF16": "bfloat16",
	"F8_E4M3": "float8_e4m3", "F8_E5M2": "float8_e5m2", "C64": "complex64", "BOOL": "bool",
	"I64": "int64", "I32": "int32", "I16": "int16", "I8": "int8",
	"U64": "uint64", "U32": "uint32", "U16": "uint16", "U8": "uint8",
}

// knownPrecision returns name if the ModelPack spec knows it, and "" otherwise.
func knownPrecision(name string) string {
	if !slices.Contains(slices.Collect(maps.Values(precisions)), name) {
		return ""
	}
	return name
}

// maxElements is more than any model has, and keeps sums from overflowing.
const maxElements = 1 << 50

// tensors sums up the headers of the weights.
type tensors struct {
	elements map[string]int64 // by type
	total    int64
	unclear  bool             // a header was not understood, so the sums are too low
	first    weights.Contents // of a GGUF model in parts, only the first part has the metadata
}

func (t *tensors) add(c weights.Contents, understood, isFirst bool) {
	if isFirst {
		t.first = c
	}
	if t.elements == nil {
		t.elements = map[string]int64{}
	}
	for kind, n := range c.Elements {
		if t.unclear = t.unclear || t.total+n > maxElements; !t.unclear {
			t.elements[kind] += n
			t.total += n
		}
	}
	t.unclear = t.unclear || !understood
}

// mainTypes returns the types that at least 1 % of the elements have, the most frequent one first. Norms and biases
// often have a type of their own.
func (t *tensors) mainTypes() []string {
	if t.unclear {
		return nil
	}
	all := slices.SortedFunc(maps.Keys(t.elements), func(a, b string) int {
		return cmp.Or(cmp.Compare(t.elements[b], t.elements[a]), strings.Compare(a, b))
	})
	return slices.DeleteFunc(all, func(kind string) bool { return t.elements[kind] == 0 || t.elements[kind] < t.total/100 })
}

// isPacked reports whether quantized models use the type to hold several weights in one element.
func isPacked(kind string) bool { return kind == "I32" || kind == "U32" || kind == "U8" }

// precision lists the types of the weights. It leaves out those that only hold quantized weights.
func (t *tensors) precision() string {
	var names []string
	for _, kind := range t.mainTypes() {
		if precisions[kind] != "" && !isPacked(kind) {
			names = append(names, precisions[kind])
		}
	}
	return strings.Join(names, ",")
}

// quantization returns the most frequent type if it is a quantized one of GGUF, such as Q4_K.
func (t *tensors) quantization() string {
	if main := t.mainTypes(); len(main) > 0 && precisions[main[0]] == "" {
		return main[0]
	}
	return ""
}

// parameters returns the number of weights, or 0 if it is not known. GPTQ and AWQ pack them into 32 bits, and say how
// many bits one has. Their scales count as weights, which adds up to 2 %.
func (t *tensors) parameters(c config) int64 {
	if t.unclear {
		return 0
	}
	total, bits := t.total, c.Quantization.Bits
	for _, kind := range t.mainTypes() {
		switch {
		case !isPacked(kind):
		case kind == "U8" || bits < 1 || bits > 32:
			return 0
		default:
			total += t.elements[kind]*32/bits - t.elements[kind]
		}
	}
	return total
}
