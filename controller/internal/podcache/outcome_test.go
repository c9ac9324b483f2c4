package podcache

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/compilecache"
	"github.com/shoal-project/shoal/internal/kube/cacheuse"
	"github.com/shoal-project/shoal/internal/text/problem"
)

func TestOutcome(t *testing.T) {
	var pod corev1.Pod
	pod.Namespace, pod.Name = "team", "vllm"
	use, misfit := compilecache.Choice{Use: "v1"}, compilecache.SkipFor(cacheuse.Misfit("none fits"))
	const save = "none fits. When this Pod is ready, run `shoal cache save vllm --namespace team`"
	for name, c := range map[string]struct {
		choice              compilecache.Choice
		result, reason, end string
		needs               problem.Needs
	}{
		"restored, in any words": {use, "It has v1\n", "CacheRestored", "It has v1", 0},
		"the init container fails": {
			use, "It lacks v1\n" + `{"needs":4}`, "CacheSkipped", "It lacks v1", problem.Doctor,
		},
		"none fits": {misfit, "none fits", "CacheSkipped", save, problem.Models},
	} {
		got := outcome(&pod, c.choice, c.result)
		if got.Reason != c.reason || !strings.HasSuffix(got.Message, c.end) || got.Needs != c.needs {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
