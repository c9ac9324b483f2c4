// Package selection defines volumes that show all models with certain labels, such as LoRA adapters. The CSI driver
// and admission read their attributes with it, and the tracker matches labels. It does no I/O.
package selection

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/labels"
)

// The attributes of such a volume.
const (
	AttributeSelector      = "selector"
	AttributeBaseModel     = "baseModel"
	AttributeBaseModelPath = "baseModelPath"
)

// CommitPlaceholder in a BaseModelPath stands for the commit under which the Pod has the base model.
const CommitPlaceholder = "{commit}"

// maxSelector keeps the request to the tracker short. It is enough for 60 values of the greatest length.
const maxSelector = 4096

// Spec is what a volume asks for. Nodes store it as JSON.
type Spec struct {
	Selector string `json:"selector"`
	// BaseModel has the names of the model that adapters must be made for, with commas. "" means that files are
	// shown as they are.
	BaseModel string `json:"baseModel,omitempty"`
	// BaseModelPath is what the Pod's server calls that model. "" means its first name.
	BaseModelPath string `json:"baseModelPath,omitempty"`
}

// Parse reads the attributes of a volume. The error tells the user what to write instead.
func Parse(attributes map[string]string) (Spec, error) {
	known := []string{AttributeSelector, AttributeBaseModel, AttributeBaseModelPath}
	for _, key := range slices.Sorted(maps.Keys(attributes)) {
		if !slices.Contains(known, key) && !strings.HasPrefix(key, "csi.storage.k8s.io/") {
			return Spec{}, fmt.Errorf("volumeAttributes has %.100q: a volume with a selector takes only %s", key, strings.Join(known, ", "))
		}
	}
	value := func(key string) string { return strings.TrimSpace(attributes[key]) }
	s := Spec{value(AttributeSelector), value(AttributeBaseModel), value(AttributeBaseModelPath)}
	if _, err := ParseSelector(s.Selector); err != nil {
		return Spec{}, fmt.Errorf("volumeAttributes.%w", err)
	}
	switch {
	case s.BaseModel+s.BaseModelPath != "" && slices.Contains(s.BaseNames(), ""):
		return Spec{}, errors.New("volumeAttributes.baseModel lacks a name: write the model that the adapters were trained on, such as Qwen/Qwen3-8B")
	case strings.ContainsAny(strings.ReplaceAll(s.BaseModelPath, CommitPlaceholder, ""), "${}"):
		return Spec{}, fmt.Errorf("volumeAttributes.baseModelPath %.200q has an unknown variable: use %s, "+
			"or only a variable of the annotation shoal.dev/use, such as $(SHOAL_MODEL)", s.BaseModelPath, CommitPlaceholder)
	}
	return s, nil
}

// LacksCommit reports whether BaseModelPath has the CommitPlaceholder.
func (s Spec) LacksCommit() bool { return strings.Contains(s.BaseModelPath, CommitPlaceholder) }

// BaseNames returns the names in BaseModel. There is at least one, which may be "".
func (s Spec) BaseNames() []string {
	names := strings.Split(s.BaseModel, ",")
	for i, name := range names {
		names[i] = strings.TrimPrefix(strings.TrimSpace(name), "hf://")
	}
	return names
}

// cacheLabel marks compile caches. The keys of their other labels begin with it.
const cacheLabel = "shoal.dev/cache"

// Selector is a label selector as kubectl takes it.
type Selector struct {
	parsed      labels.Selector
	wantsCaches bool
}

// ParseSelector returns an error that begins with "selector".
func ParseSelector(text string) (Selector, error) {
	const advice = `write labels as for kubectl -l, such as "adapter-for=qwen3-8b" or "team in (a,b)"`
	if len(text) > maxSelector {
		return Selector{}, fmt.Errorf("selector has more than %d bytes: give the models a common label", maxSelector)
	}
	required, err := labels.ParseToRequirements(text)
	if err != nil {
		return Selector{}, fmt.Errorf("selector %.200q is wrong: %s (%w)", text, advice, err)
	}
	if len(required) == 0 {
		return Selector{}, errors.New("selector is empty: " + advice)
	}
	namesCache := func(r labels.Requirement) bool { return strings.HasPrefix(r.Key(), cacheLabel) }
	return Selector{labels.NewSelector().Add(required...), slices.ContainsFunc(required, namesCache)}, nil
}

// Matches reports whether a model with these labels is selected. A compile cache has to be asked for as one.
func (s Selector) Matches(ofModel map[string]string) bool {
	_, isCache := ofModel[cacheLabel]
	return (s.wantsCaches || !isCache) && s.parsed.Matches(labels.Set(ofModel))
}
