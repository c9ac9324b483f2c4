package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/cmd/shoal/internal/firstobject"
)

func TestNewCacheVersion(t *testing.T) {
	existing := []*v1alpha1.ModelDistribution{{Spec: v1alpha1.ModelDistributionSpec{ModelName: "qwen"}}}
	for version, digest := range map[string]string{"v9": "packed", "v10": "", "tuned": "packed"} {
		md := &v1alpha1.ModelDistribution{Status: v1alpha1.ModelDistributionStatus{Digest: digest}}
		md.Name, md.Spec.ModelName, md.Spec.ModelVersion = "k-"+version, "k", v1alpha1.ModelVersion(version)
		md.Spec.CompileCache = &v1alpha1.CompileCache{}
		existing = append(existing, md)
	}
	for _, tc := range []struct{ name, version, want string }{
		{"new", "", "new-v1"}, {"k", "", "k-v11"}, {"k-v9", "", "k-v11"}, {"k", "v10", "k-v10"},
		{"k", "v9", "k-v9 exists"}, {"qwen", "", "qwen is the name of a model"}, {"My Cache", "", "a cache cannot be called"},
	} {
		md, err := newCacheVersion("file", firstobject.Options{Namespace: "a", ModelName: tc.name, Version: tc.version}, existing)
		if err == nil && md.Name != tc.want || err != nil && !strings.HasPrefix(fmt.Sprint(err), tc.want) {
			t.Errorf("%v: %v, %v", tc, md, err)
		}
	}
}
