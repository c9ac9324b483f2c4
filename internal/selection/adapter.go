package selection

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

const (
	// ConfigFile describes an adapter of the library PEFT.
	ConfigFile = "adapter_config.json"
	// MaxConfig limits its size in bytes. Usual ones have about 1 KB.
	MaxConfig = 1 << 20

	baseKey = "base_model_name_or_path"
)

// RewriteConfig returns a ConfigFile that names the base model as the Pod's server does. vLLM ignores any other adapter
// (vllm/plugins/lora_resolvers/filesystem_resolver.py). An adapter for another model is an error.
func (s Spec) RewriteConfig(config []byte) ([]byte, error) {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(userinput.Text(config), &fields); err != nil {
		return nil, fmt.Errorf("its %s is no JSON object in UTF-8: %w", ConfigFile, err)
	}
	var base string
	if json.Unmarshal(fields[baseKey], &base) != nil || base == "" {
		return nil, fmt.Errorf("its %s has no %s", ConfigFile, baseKey)
	}
	names := s.BaseNames()
	if !slices.ContainsFunc(names, func(name string) bool { return namesModel(base, name) }) {
		return nil, fmt.Errorf("it was trained on %.200q, but the volume's baseModel is %.200q", base, s.BaseModel)
	}
	fields[baseKey], _ = json.Marshal(cmp.Or(s.BaseModelPath, names[0])) // a string cannot fail
	return json.Marshal(fields)
}

// namesModel also knows the paths in Hugging Face's cache, which PEFT records if the model was loaded from one.
func namesModel(base, name string) bool {
	base, name = strings.ToLower(strings.TrimRight(base, "/")), strings.ToLower(strings.TrimRight(name, "/"))
	return base == name || strings.Contains(base, "/"+clientcache.HuggingFace.Folders(name)[0]+"/")
}
