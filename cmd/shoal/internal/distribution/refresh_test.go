package distribution

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

func TestChooseToRefresh(t *testing.T) {
	const commit = "0123456789abcdef0123456789abcdef01234567"
	sum := "sha256:" + strings.Repeat("ab", 32)
	entries := []string{
		"hf://o/a", "hf://o/a include=*.json weights=one secret=s", "hf://o/a:Q4_K_M", "hf://o/a@v1", "modelscope://o/a",
		"hf://o/a@" + commit, "hf://o/a@" + commit[:8], "s3://bucket/a exclude=b region=r", "oci://r.example.com/a:v1",
		"oci://r.example.com/a@" + sum, "hf://o/c@" + commit + " weights=one", "hf://o/a@" + commit[:7] + "-fix",
	}
	var all []*v1alpha1.ModelDistribution
	for _, entry := range entries {
		models, err := modeluse.Parse(entry)
		if err != nil {
			t.Fatal(err)
		}
		d := &v1alpha1.ModelDistribution{Spec: models[0].Spec("hub", "")}
		if d.Name, d.Status.Revision = models[0].ClaimName(), sum; models[0].Kind.IsModelHub() {
			d.Status.Revision = commit
		}
		all = append(all, d)
	}
	own := all[0].DeepCopy()
	own.Name = "own"
	for what, want := range map[string]string{
		"hf://o/a":                     "[0 1 2]",
		"hf://o/a@main exclude=other":  "[0 1 2]",
		"https://huggingface.co/o/a":   "[0 1 2]",
		"hf://o/a@v1":                  "[3]",
		"modelscope://o/a":             "[4]",
		"s3://bucket/a region=r":       "[7]",
		"oci://r.example.com/a:v1":     "[8]",
		all[1].Name:                    "[0 1 2]",
		"hf://o/a@" + commit:           "cannot move",
		"hf://o/a hf://o/a@" + commit:  "cannot move",
		all[6].Name:                    "cannot move",
		"oci://r.example.com/a@" + sum: "cannot move",
		"hf://o/c@" + commit:           "[10]", // newer packing rules may choose other files
		all[11].Name:                   "[11]", // a branch that is named after a commit
		"hf://o/b":                     "no Pod has named",
		"own":                          "no Pod has named",
		"":                             "no Pod has named",
		"o/a":                          "does not begin with",
	} {
		chosen, err := chooseToRefresh(append(slices.Clone(all), own), what)
		var indexes []int
		for _, d := range chosen {
			indexes = append(indexes, slices.Index(all, d))
		}
		if got := fmt.Sprint(indexes, err); !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", what, got, want)
		}
	}
}
