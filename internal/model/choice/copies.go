package choice

import (
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/weights"
	"github.com/shoal-project/shoal/internal/stream"
)

// This file finds the second copies that the option OneCopy leaves out.

const (
	// sizeFactor is the most by which the sizes of two copies differ: 32 bits against 4 give 8, and
	// Llama's largest checkpoint has 16 folders. A smaller file is something else, such as a projector.
	sizeFactor = 20
	// precisionFactor is the most by which the sizes of unquantized copies differ: 32 bits against
	// 16, and an embedding that only one of them has twice.
	precisionFactor = 2.5
)

var (
	shardPart = regexp.MustCompile(`-+(\d+)-of-(\d+)|\.\d\d(\.pth)$`) // also of consolidated.00.pth
	indexPart = regexp.MustCompile(`(\.\w+)\.index(\.\w+)?\.json$`)   // also of model.safetensors.index.fp32.json
	// otherWeights are the endings that weights.Named does not know.
	otherWeights = regexp.MustCompile(`(\.ot|\.onnx[._]data|openvino_\w+\.xml)$`)
	// copyFolder matches the folders in which publishers keep the weights for their own programs.
	copyFolder = regexp.MustCompile(`^(|.*?/)(original|metal)/`)
	// olderFormat matches what may be an older format of safetensors. Programs ask for other files,
	// such as voices/af.pt, by their full names. The groups are folder, stem and variant.
	olderFormat = regexp.MustCompile(`^(|.*/)(\w*model|consolidated)(\.\w+)?\.(?:bin|h5|msgpack|ot|pth?)$`)
	// libraryName matches what libraries load only if there are no safetensors. A bare model.bin is
	// CTranslate2's format, and servers ask for model.pth by that name.
	libraryName = regexp.MustCompile(`^((diffusion_|open_clip_)?(pytorch|tf|flax|rust)_model|adapter_model|consolidated)\.`)
	framework   = regexp.MustCompile(`^(open_clip_)?(pytorch|tf|flax|rust)_model$`)
	signedRange = regexp.MustCompile(`:\d+:\d+$`)
)

// set is a file of weights, or all its shards.
type set struct {
	bytes            int64
	shards, expected int // a shard with the number 0 does not count: gpt-oss has it in addition
	single, indexed  bool
}

func isWeights(file string) bool { return weights.Named(file) || otherWeights.MatchString(file) }

// setName returns the path that weights would have in one file, also for their index. It is "" for other files.
func setName(file string) string {
	dir, name := path.Split(file)
	if name = indexPart.ReplaceAllString(name, "$2$1"); !isWeights(name) {
		return ""
	}
	return dir + shardPart.ReplaceAllString(name, "$3")
}

func groupSets(files []model.File) map[string]set {
	sets := map[string]set{}
	for _, f := range files {
		name := setName(f.Path)
		if name == "" {
			continue
		}
		s := sets[name]
		if isWeights(f.Path) {
			s.bytes += f.Size
		}
		if m := shardPart.FindStringSubmatch(path.Base(f.Path)); m != nil {
			number, _ := strconv.Atoi(m[1])
			count, _ := strconv.Atoi(m[2])
			s.shards, s.expected = s.shards+min(number, 1), max(s.expected, count)
		}
		s.single, s.indexed = s.single || name == f.Path, s.indexed || !isWeights(f.Path)
		sets[name] = s
	}
	maps.DeleteFunc(sets, func(_ string, s set) bool { return s.bytes == 0 })
	return sets
}

// findCopies returns the sets that have a twin in complete safetensors, each with that twin.
func findCopies(sets map[string]set) map[string]string {
	copies := map[string]string{}
	for name, s := range sets {
		twin := ""
		if m := copyFolder.FindStringSubmatch(name); m != nil && !weights.IsGGUF(name) {
			twin = m[1] + "model.safetensors"
		} else if m := olderFormat.FindStringSubmatch(name); m != nil {
			stem := strings.Replace(m[2], "diffusion_flax", "diffusion_pytorch", 1)
			twin = m[1] + framework.ReplaceAllString(stem, "${1}model") + m[3] + ".safetensors"
		}
		t := sets[twin]
		complete := t.single || t.indexed && t.shards == t.expected
		if complete && min(s.bytes, t.bytes) > max(s.bytes, t.bytes)/sizeFactor {
			copies[name] = twin
		}
	}
	return copies
}

// sureCopies returns the results of findCopies that model.Rules3 leave out.
func (v *inventory) sureCopies(copies map[string]string) map[string]string {
	var largest int64
	setsIn := map[string]int{}
	for name, s := range v.sets {
		setsIn[path.Dir(name)]++
		if copies[name] == "" && path.Ext(name) == ".safetensors" {
			largest = max(largest, s.bytes)
		}
	}
	sure := map[string]string{}
	for name, twin := range copies {
		size, ofTwin := v.sets[name].bytes, v.sets[twin].bytes
		fits := float64(max(size, ofTwin)) <= precisionFactor*float64(min(size, ofTwin))
		switch base := path.Base(name); {
		case !copyFolder.MatchString(name):
			fits = fits && libraryName.MatchString(base)
		case strings.HasPrefix(base, "consolidated"): // Llama's checkpoint can have a folder for each part
			fits = true
		case setsIn[path.Dir(name)] > 1: // the others may be parts, such as an encoder
			fits = fits && strings.Contains(base, "model")
		}
		// Programs load small heads with their own code, and leaving those out saves little.
		if fits && ofTwin > largest/sizeFactor {
			sure[name] = twin
		}
	}
	for _, f := range v.Files {
		if isWeights(f.Path) && v.isNamedInFull(f.Path) {
			delete(sure, setName(f.Path))
		}
	}
	return sure
}

// keepSigned removes from copies what a model.sig lists, or everything if that is not known.
func keepSigned(copies map[string]string, text []byte) {
	var bundle struct{ DSSEEnvelope struct{ Payload []byte } }
	var statement struct {
		Predicate struct{ Resources []struct{ Name string } }
	}
	if stream.UnmarshalJSON(text, &bundle, maxItems) != nil ||
		stream.UnmarshalJSON(bundle.DSSEEnvelope.Payload, &statement, maxItems) != nil ||
		len(statement.Predicate.Resources) == 0 {
		clear(copies)
	}
	for _, resource := range statement.Predicate.Resources {
		delete(copies, setName(signedRange.ReplaceAllString(resource.Name, "")))
	}
}

// withoutCopies keeps the indexes of copies, like all other small files.
func withoutCopies(files []model.File, copies map[string]string) []model.File {
	return slices.DeleteFunc(slices.Clone(files), func(f model.File) bool {
		return isWeights(f.Path) && copies[setName(f.Path)] != ""
	})
}
