package doctor

import (
	"regexp"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
)

func TestSizes(t *testing.T) {
	for name, c := range map[string]struct {
		component, cpu, memory     string
		nodes, regionNodes, models int
		want                       string
	}{
		"the default tracker":    {"tracker", "100m", "128Mi", 100, 100, 100, `^$`},
		"it serves others":       {"tracker", "100m", "128Mi", 3, 2000, 1, `tracker.*cpu=\d{3}m and .*memory=\d{3}Mi$`},
		"its requests are high":  {"tracker", "1", "1Gi", 2000, 2000, 2200, `^$`},
		"the default controller": {"controller", "100m", "256Mi", 200, 2000, 220, `^$`},
		"its cluster is large":   {"controller", "100m", "256Mi", 2000, 2000, 2200, `values controller\S*memory=\d{3}Mi$`},
		"the default mirror":     {"mirror", "200m", "256Mi", 2000, 2000, 2200, `^$`},
		"a peer":                 {"peer", "1m", "1Mi", 2000, 2000, 2200, `^$`},
	} {
		f := healthy(t)
		f.nodes.value, f.replicas.value = make([]corev1.Node, c.nodes), make([]shoalv1alpha1.ModelReplica, c.models)
		f.fleet.value.Clusters[0].RegionNodes = c.regionNodes
		pod := &f.pods.value[0]
		pod.Labels[componentLabel] = c.component
		requests := corev1.ResourceList{"cpu": resource.MustParse(c.cpu), "memory": resource.MustParse(c.memory)}
		pod.Spec.Containers = []corev1.Container{{Resources: corev1.ResourceRequirements{Requests: requests}}}
		var do string
		for _, found := range judge(&Config{Version: "v2"}, f).Findings {
			if found.Check == checkSizes && found.Level == Warning {
				do += found.Do
			}
		}
		if !regexp.MustCompile(c.want).MatchString(do) {
			t.Errorf("%s: the doctor advises %q, want %s", name, do, c.want)
		}
	}
}
