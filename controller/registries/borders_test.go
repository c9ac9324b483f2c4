package registries

import (
	"slices"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/builtin"
)

func TestPackOrderByBorders(t *testing.T) {
	const ecr = "123456789012.dkr.ecr.eu-west-1.amazonaws.com"
	in := func(region v1alpha1.Region) v1alpha1.RegistryOptions { return v1alpha1.RegistryOptions{Region: region} }
	targets := map[string]v1alpha1.RegistryTarget{
		"A": {Host: "a.test", Options: in("a")}, "B": {Host: "b.test", Options: in("b")}, "C": {Host: "c.test", Options: in("c")},
		"B2": {Host: "b2.test", Options: in("b")}, "B/team": {Host: "b.test", Secret: "team", Options: in("b")},
		"ECR": {Host: ecr, Options: in("b")}, "nowhere": {Host: "n.test"}, "built-in": {Host: builtin.Host},
	}
	image := func(host string) v1alpha1.ModelSource {
		return v1alpha1.ModelSource{Image: &v1alpha1.ImageSource{Reference: host + "/ns/m:v1"}}
	}
	bucket := v1alpha1.ModelSource{OSS: &v1alpha1.OSSSource{Region: "a"}}
	modelHub := v1alpha1.ModelSource{HuggingFace: &v1alpha1.HuggingFaceSource{}}
	volume := v1alpha1.ModelSource{PVC: &v1alpha1.PVCSource{}}
	for name, tc := range map[string]struct {
		source          v1alpha1.ModelSource
		hub, registries string
		order           []int
		crossings       int
	}{
		"two, hub in A":                     {bucket, "a", "A B", []int{0, 1}, 1},
		"two, hub in B":                     {bucket, "b", "A B", []int{1, 0}, 2},
		"two, hub elsewhere":                {bucket, "x", "B A", []int{1, 0}, 4},
		"three, hub in A":                   {bucket, "a", "A B C", []int{0, 1, 2}, 2},
		"three, hub in B":                   {bucket, "b", "C A B", []int{2, 1, 0}, 3},
		"three, hub elsewhere":              {bucket, "x", "A B C", []int{0, 1, 2}, 6},
		"a hub without a region":            {bucket, "", "B A C", []int{1, 0, 2}, 2},
		"a source without a region":         {modelHub, "b", "A B", []int{1, 0}, 2},
		"neither has one":                   {modelHub, "", "A nowhere", []int{0, 1}, 4},
		"a registry without a region":       {bucket, "b", "nowhere A", []int{1, 0}, 4},
		"a volume is beside the hub":        {volume, "b", "A B", []int{1, 0}, 1},
		"so is an upload":                   {image(builtin.Host), "b", "A B", []int{1, 0}, 1},
		"an image is mounted":               {image("a.test"), "b", "B A", []int{1, 0}, 1},
		"the host of ACR has a region":      {image("m-registry.b.cr.aliyuncs.com"), "b", "A B", []int{1, 0}, 1},
		"two registries in a region":        {bucket, "a", "A B B2", []int{0, 1, 2}, 2},
		"two repositories of a registry":    {bucket, "a", "A B B", []int{0, 1, 2}, 1},
		"with different logins":             {bucket, "a", "A B B/team", []int{0, 1, 2}, 2},
		"at ECR":                            {bucket, "a", "A ECR ECR", []int{0, 1, 2}, 2},
		"only the built-in registry":        {bucket, "b", "built-in", []int{0}, 1},
		"the built-in registry and another": {bucket, "b", "A built-in", []int{1, 0}, 2},
	} {
		spec := v1alpha1.ModelDistributionSpec{ModelSource: tc.source}
		for target := range strings.FieldsSeq(tc.registries) {
			spec.Targets.Registries = append(spec.Targets.Registries, targets[target])
		}
		m := BordersOf(&spec, tc.hub)
		if order := m.PackOrder(); !slices.Equal(order, tc.order) || m.Count(order[0]) != tc.crossings {
			t.Errorf("%s: %v with %d crossings, want %v with %d", name, order, m.Count(order[0]), tc.order, tc.crossings)
		}
	}
}
