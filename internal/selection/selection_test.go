package selection

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	for want, attributes := range map[string]map[string]string{
		"<nil>":               {"selector": " a in (b, c),\n!d\r\n", "csi.storage.k8s.io/pod.name": "p"},
		"selector is empty":   {"selector": " "},
		`"a: b" is wrong`:     {"selector": "a: b"},
		`"a=o/m" is wrong`:    {"selector": "a=o/m"},
		"more than 4096":      {"selector": strings.Repeat("a,", 3000) + "a"},
		`has "basemodel"`:     {"selector": "a", "basemodel": "o/m"},
		`has "image"`:         {"selector": "a", "image": "reg/m:1"},
		"lacks a name":        {"selector": "a", "baseModelPath": "/model"},
		"an unknown variable": {"selector": "a", "baseModel": "o/m", "baseModelPath": "$(MODEL)"},
	} {
		if _, err := Parse(attributes); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

func TestCachesHaveToBeNamed(t *testing.T) {
	cache := map[string]string{"app": "a", cacheLabel: "c", cacheLabel + "-version": "v"}
	for text, want := range map[string]bool{"app=a": false, "!other": false, "shoal.dev/cache-version in (v,w)": true} {
		if s, err := ParseSelector(text); err != nil || s.Matches(cache) != want {
			t.Errorf("%s: want %t, %v", text, want, err)
		}
	}
}

func TestRewriteConfig(t *testing.T) {
	const rewritten = `{"base_model_name_or_path":"/model","r":16.0}`
	for base, want := range map[string]string{
		`"o/m"`: rewritten, `"O/M/"`: rewritten, `"u/m"`: rewritten, `"/hub/models--o--m/snapshots/1"`: rewritten,
		`"o/m-2"`: "trained on", `"/hub/models--o--m-2/snapshots/1"`: "trained on", `"/model"`: "trained on",
		`null`: "has no base", `1`: "has no base", ``: "no JSON",
	} {
		got, err := Spec{BaseModel: "o/m, u/m", BaseModelPath: "/model"}.RewriteConfig([]byte(`{"r": 16.0, "` + baseKey + `": ` + base + "}"))
		if !strings.Contains(fmt.Sprint(string(got), err), want) {
			t.Errorf("%s: %s, %v, want %s", base, got, err, want)
		}
	}
}

// FuzzAttributes: any text is refused or read, and stays text in the rewritten file.
func FuzzAttributes(f *testing.F) {
	random, pieces := rand.New(rand.NewPCG(1, 2)), strings.Split(`a|=| in |(|)|,|!|"|\|{|}|é|/|null`, "|")
	for range 200 {
		var text strings.Builder
		for range random.IntN(6) {
			text.WriteString(pieces[random.IntN(len(pieces))])
		}
		f.Add(text.String())
	}
	f.Fuzz(func(t *testing.T, text string) {
		if s, err := ParseSelector(text); err == nil {
			s.Matches(nil)
		}
		Parse(map[string]string{"selector": "a", "baseModel": text, "baseModelPath": text})
		spec := Spec{BaseModel: "m", BaseModelPath: "/" + strings.ToValidUTF8(text, "")}
		spec.RewriteConfig([]byte(text))
		var got map[string]string
		raw, err := spec.RewriteConfig([]byte(`{"` + baseKey + `":"m"}`))
		if err != nil || json.Unmarshal(raw, &got) != nil || len(got) != 1 || got[baseKey] != spec.BaseModelPath {
			t.Errorf("%s, %v", raw, err)
		}
	})
}
