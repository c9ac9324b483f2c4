package distribution

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// distributionFor returns the ModelDistribution of an annotation.
func distributionFor(t *testing.T, namespace, entry string) *v1alpha1.ModelDistribution {
	t.Helper()
	models, err := modeluse.Parse(entry)
	if err != nil {
		t.Fatal(err)
	}
	d := &v1alpha1.ModelDistribution{Spec: models[0].Spec("hub", "")}
	d.Namespace, d.Name = namespace, models[0].ClaimName()
	return d
}

func TestQuery(t *testing.T) {
	var all []*v1alpha1.ModelDistribution
	for _, entry := range []string{
		"hf://o/a", "hf://o/a:Q4_K_M", "hf://o/a@v1", "hf://o/a include=*.json", "hf://o/ab", "modelscope://o/a",
		"s3://bucket/a region=r", "s3://bucket/a/b", "oci://r.example.com/a:v1",
		"oss://bucket/a region=cn-beijing", "az://models/a account=team",
	} {
		all = append(all, distributionFor(t, "team", entry))
	}
	all[2].Name = "own"
	for what, want := range map[string]string{
		"hf://o/a":                           "[0 1 2 3]",
		"hf://O/A":                           "[0 1 2 3]",
		"https://huggingface.co/o/a":         "[0 1 2 3]",
		"hf://o/a@main":                      "[0 1 3]",
		"hf://o/a secret=s":                  "[0 1 3]",
		"hf://o/a@v1":                        "[2]",
		"hf://o/a:q4_k_m":                    "[1]",
		"hf://o/a include=*.json":            "[3]",
		"modelscope://o/a":                   "[5]",
		"s3://bucket/a/":                     "[6]",
		"s3://bucket/a region=other":         "[]",
		"oci://r.example.com/a:v1":           "[8]",
		"oci://r.example.com/a:v2":           "[]",
		"oss://bucket/a":                     "[9]",
		"az://models/a":                      "[10]",
		"https://huggingface.co/o/a/tree/v1": "[2]",
		"own":                                "[2]",
		"o/a":                                "does not begin with",
	} {
		q, err := parseQuery(what)
		var indexes []int
		for _, d := range q.filter(all) {
			indexes = append(indexes, slices.Index(all, d))
		}
		if got := fmt.Sprint(indexes, err); !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", what, got, want)
		}
	}
}
