package choice

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/shoal-project/shoal/internal/stream/jsonlimit"
	"github.com/shoal-project/shoal/model"
	"github.com/shoal-project/shoal/model/internal/weights"
)

const (
	// sizeFactor is the most by which the sizes of two copies differ: 32 bits against 4 give 8, and
	// Llama's largest checkpoint has 16 folders. A smaller file is something else, such as a projector.
	sizeFactor = 20
	// Limits of a file that is parsed. Nodes refuse a model.sig of more than maxRead bytes.
	minRead, maxRead, maxItems = 24, 8 << 20, 100_000
	// modelSig is the signature of OpenSSF's model signing. It is valid only with all files that it lists.
	modelSig = "model.sig"
)

var (
	shardPart = regexp.MustCompile(`-+(\d+)-of-(\d+)|\.\d\d(\.pth)$`) // also of consolidated.00.pth
	indexPart = regexp.MustCompile(`(\.\w+)\.index(\.\w+)?\.json$`)   // also of model.safetensors.index.fp32.json
	// otherWeights are the endings that weights.Named does not know.
	otherWeights = regexp.MustCompile(`(\.ot|\.onnx[._]data|openvino_\w+\.xml)$`)
	// copyFolder matches the folders in which publishers keep the weights for their own programs.
	copyFolder = regexp.MustCompile(`^(|.*?/)(original|metal)/`)
	// olderFormat matches what libraries load only if there are no safetensors. Programs ask for
	// other files, such as voices/af.pt, by their full names. The groups are folder, stem and variant.
	olderFormat = regexp.MustCompile(`^(|.*/)(\w*model|consolidated)(\.\w+)?\.(?:bin|h5|msgpack|ot|pth?)$`)
	framework   = regexp.MustCompile(`^(open_clip_)?(pytorch|tf|flax|rust)_model$`)
	signedRange = regexp.MustCompile(`:\d+:\d+$`)
	// quantization matches the last quantization in the result of asWords.
	quantization = regexp.MustCompile(`^.*[-_]([IT]?Q\d(?:_[A-Z0-9]+)*|BF16|FP?16|FP?32|(?:MX|NV)FP4(?:_MOE)?)-`)
	// ggufHelper matches what llama.cpp loads beside a model of any quantization (its common/download.cpp).
	ggufHelper = regexp.MustCompile(`(?i:mmproj)|^imatrix|imatrix\.gguf$|^(mtp|eagle3|dflash|dspark)-`)
)

// Listed is what a source has listed.
type Listed struct {
	Files []model.File // that the patterns choose
	Open  func(ctx context.Context, path string) (io.ReadCloser, error)
	// Scheme and Name are those of a model on a hub, such as "hf://" and "Qwen/Qwen3-8B", or "".
	Scheme, Name string
}

// Outcome is the result of a source's last listing. The zero value has none.
type Outcome struct{ last atomic.Pointer[inventory] }

// LeftOut returns the weights that the options have left out.
func (o *Outcome) LeftOut() []string { return cmp.Or(o.last.Load(), &inventory{}).leftOut }

// inventory describes the files that the patterns and the quantization choose.
type inventory struct {
	Listed
	*Choice
	sizes   map[string]int64  // by path
	sets    map[string]set    // by setName
	copies  map[string]string // the sets that are second copies, each with the one that replaces it
	leftOut []string
}

// Narrow returns the files that remain after the options Quantization and OneCopy, and records them
// in into. They depend only on names, sizes and model.sig. Another result needs new packing rules.
func (c *Choice) Narrow(ctx context.Context, from Listed, into *Outcome) (kept []model.File, err error) {
	v := &inventory{Listed: from, Choice: c, sizes: map[string]int64{}}
	if v.Files, err = chooseGGUF(from.Files, c.globs.Quantization); err != nil {
		return nil, err
	}
	for _, f := range v.Files {
		v.sizes[f.Path] = f.Size
	}
	kept, v.sets = v.Files, groupSets(v.Files)
	v.copies = findCopies(v.sets)
	if len(v.copies) > 0 && v.sizes[modelSig] > 0 {
		text, err := v.read(ctx, modelSig)
		if err != nil && c.globs.OneCopy {
			return nil, fmt.Errorf("read %s: %w", modelSig, err)
		}
		keepSigned(v.copies, text)
	}
	if c.globs.OneCopy {
		kept = v.withoutCopies()
	}
	v.leftOut = missingIn(kept, from.Files)
	into.last.Store(v)
	return kept, nil
}

// read returns nil for a file that is absent, too large, or too short to name anything.
func (v *inventory) read(ctx context.Context, file string) ([]byte, error) {
	if v.sizes[file] < minRead || v.sizes[file] > maxRead {
		return nil, nil
	}
	r, err := v.Open(ctx, file)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.LimitReader(r, v.sizes[file]))
}

// missingIn returns the paths of all that part lacks. Both have the same order.
func missingIn(part, all []model.File) (paths []string) {
	for _, f := range all {
		if len(part) > 0 && part[0].Path == f.Path {
			part = part[1:]
		} else {
			paths = append(paths, f.Path)
		}
	}
	slices.Sort(paths)
	return paths
}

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

// keepSigned removes from copies what a model.sig lists, or everything if that is not known.
func keepSigned(copies map[string]string, text []byte) {
	var bundle struct{ DSSEEnvelope struct{ Payload []byte } }
	var statement struct {
		Predicate struct{ Resources []struct{ Name string } }
	}
	if jsonlimit.Unmarshal(text, &bundle, maxItems) != nil ||
		jsonlimit.Unmarshal(bundle.DSSEEnvelope.Payload, &statement, maxItems) != nil ||
		len(statement.Predicate.Resources) == 0 {
		clear(copies)
	}
	for _, resource := range statement.Predicate.Resources {
		delete(copies, setName(signedRange.ReplaceAllString(resource.Name, "")))
	}
}

// withoutCopies keeps the indexes of copies, like all other small files.
func (v *inventory) withoutCopies() []model.File {
	return slices.DeleteFunc(slices.Clone(v.Files), func(f model.File) bool {
		return isWeights(f.Path) && v.copies[setName(f.Path)] != ""
	})
}

func isGGUFModel(file string) bool {
	return weights.IsGGUF(file) && !ggufHelper.MatchString(path.Base(file))
}

// asWords returns "-A-Q4_0-GGUF-" for "a.q4_0.gguf".
func asWords(text string) string {
	return "-" + strings.ReplaceAll(strings.ReplaceAll(strings.ToUpper(text), ".", "-"), "/", "-") + "-"
}

// quantizationOf returns the quantization in the path of a GGUF model, such as UD-Q4_K_XL, or "".
func quantizationOf(file string) string {
	switch m := quantization.FindStringSubmatch(asWords(file)); {
	case m == nil || !isGGUFModel(file):
		return ""
	case strings.HasSuffix(m[0], "-UD-"+m[1]+"-"):
		return "UD-" + m[1]
	default:
		return m[1]
	}
}

func quantizations(files []model.File) []string {
	found := map[string]bool{}
	for _, f := range files {
		found[quantizationOf(f.Path)] = true
	}
	delete(found, "")
	return slices.Sorted(maps.Keys(found))
}

// chooseGGUF leaves out the GGUF models of other quantizations. If no file has exactly the wanted
// one, whole words of the path count: Q4_K_XL then chooses UD-Q4_K_XL, as in llama.cpp and vLLM.
func chooseGGUF(files []model.File, want string) ([]model.File, error) {
	if want == "" {
		return files, nil
	}
	all, sets := quantizations(files), groupSets(files)
	isOther := func(f model.File) bool {
		return !isGGUFModel(f.Path) || !strings.Contains(asWords(f.Path), asWords(want))
	}
	if slices.Contains(all, strings.ToUpper(want)) {
		isOther = func(f model.File) bool { return !strings.EqualFold(quantizationOf(f.Path), want) }
	}
	wanted := slices.DeleteFunc(slices.Clone(files), isOther)
	if len(wanted) == 0 {
		return nil, fmt.Errorf("no GGUF file has the quantization %.64q: the chosen files have %s",
			want, cmp.Or(Names(all), "none, so remove it"))
	}
	small := bytesOf(wanted) / sizeFactor
	return slices.DeleteFunc(slices.Clone(files), func(f model.File) bool {
		return isGGUFModel(f.Path) && isOther(f) && (quantizationOf(f.Path) != "" || sets[setName(f.Path)].bytes > small)
	}), nil
}

func bytesOf(files []model.File) (sum int64) {
	for _, f := range files {
		sum += f.Size
	}
	return sum
}
