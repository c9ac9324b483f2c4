package choice

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

// This file reads the lists in which a model names its parts. missingparts.go compares them with its files.

// The names of these lists.
const (
	pipelineList = "model_index.json"         // of diffusers
	modularList  = "modular_model_index.json" // of diffusers, whose parts can be in other repositories
	moduleList   = "modules.json"             // of sentence-transformers
)

// maxParts is how many parts of one list count. The largest pipelines of diffusers have about a dozen.
const maxParts = 64

var (
	// className tells a part from a setting that is a list of two words.
	className = regexp.MustCompile(`^[A-Z]\w+$`)
	// withoutWeights matches the classes that the pipelines of diffusers 0.44 take, and that save only settings.
	// An AudioTokenizer is a model.
	withoutWeights = regexp.MustCompile(`Scheduler|Tokenizer|Processor|FeatureExtractor|Guidance|^Mel$`)
	// moduleWithWeights matches the modules of sentence-transformers 6.4 that always load weights.
	moduleWithWeights = regexp.MustCompile(
		`\.(Transformer|Dense|LayerNorm|CNN|LSTM|WeightedLayerPooling|WordEmbeddings|StaticEmbedding|SparseAutoEncoder)$`)
)

// part is a component of a pipeline, or a module of a sentence transformer.
type part struct {
	// folder is relative to the list, or to repository. It is "." for the top.
	folder       string
	needsWeights bool
	// isStandard means that its class is one of the library. Other classes may load any files, or none.
	isStandard bool
	// repository and revision say where a modular pipeline takes the part from.
	repository, revision string
}

// parseParts returns the parts that need files. name is the list's, without a folder.
func parseParts(name string, text []byte) (parts []part, err error) {
	text = userinput.Text(text)
	if name == moduleList {
		parts, err = parseModules(text)
	} else {
		parts, err = parsePipeline(text)
	}
	parts = slices.DeleteFunc(parts, func(p part) bool { return p.folder != "." && model.CheckPath(p.folder) != nil })
	return parts[:min(len(parts), maxParts)], err
}

// parsePipeline reads model_index.json or modular_model_index.json.
func parsePipeline(text []byte) (parts []part, err error) {
	var entries map[string]json.RawMessage
	if err := stream.UnmarshalJSON(text, &entries, maxItems); err != nil {
		return nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(entries)) {
		if p, ok := parseEntry(key, entries[key]); ok {
			parts = append(parts, p)
		}
	}
	return parts, nil
}

// parseEntry reads an entry such as "vae": ["diffusers", "AutoencoderKL"]. It reports false for a setting, and for a
// part that is null (from_pretrained in diffusers/pipelines/pipeline_utils.py). A modular pipeline adds a third item,
// which says where the part is (ModularPipeline in diffusers/modular_pipelines/modular_pipeline.py).
func parseEntry(key string, value json.RawMessage) (_ part, ok bool) {
	var items []json.RawMessage
	if strings.HasPrefix(key, "_") || json.Unmarshal(value, &items) != nil || len(items) < 2 {
		return part{}, false
	}
	var library, class string // they stay "" for values of other types
	_, _ = json.Unmarshal(items[0], &library), json.Unmarshal(items[1], &class)
	if len(items) == 2 {
		return newPart(key, library, class), library != "" && className.MatchString(class)
	}
	var place struct {
		Repository string    `json:"pretrained_model_name_or_path"`
		Repo       string    `json:"repo"` // its earlier name
		Subfolder  string    `json:"subfolder"`
		Revision   string    `json:"revision"`
		TypeHint   [2]string `json:"type_hint"`
	}
	_ = json.Unmarshal(items[2], &place)
	p := newPart(path.Clean(place.Subfolder), cmp.Or(library, place.TypeHint[0]), cmp.Or(class, place.TypeHint[1]))
	p.repository, p.revision = cmp.Or(place.Repository, place.Repo), place.Revision
	return p, p.repository != ""
}

func newPart(folder, library, class string) part {
	return part{
		folder:       folder,
		needsWeights: !withoutWeights.MatchString(class) || strings.Contains(class, "AudioTokenizer"),
		isStandard:   library == "diffusers" || library == "transformers",
	}
}

// module is an entry of modules.json (_load_config_modules in sentence_transformers/base/model.py).
type module struct {
	Path string `json:"path"`
	Type string `json:"type"`
}

// parseModules leaves out the modules that may have no files, such as Normalize.
func parseModules(text []byte) (parts []part, err error) {
	const library = "sentence_transformers."
	if !bytes.Contains(text, []byte(library)) {
		return nil, nil // other programs use this name too
	}
	var modules []module
	if err := stream.UnmarshalJSON(text, &modules, maxItems); err != nil {
		return nil, err
	}
	for _, m := range modules {
		needsWeights := moduleWithWeights.MatchString(m.Type)
		if strings.HasPrefix(m.Type, library) && (needsWeights || strings.HasSuffix(m.Type, ".Pooling")) {
			parts = append(parts, part{folder: path.Clean(m.Path), needsWeights: needsWeights, isStandard: true})
		}
	}
	return parts, nil
}
