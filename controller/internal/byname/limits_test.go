package byname

import (
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/docker/go-units"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// withDefaults gives a team the limits and the volume of the chart's defaults.
func withDefaults(n *team) *team {
	n.cfg.Namespace, n.cfg.MaxBytes, n.cfg.RegistryKeepsPercent = "shoal-system", 100*units.GiB, 20
	n.registry.volume = n.cfg.VolumeFor(2 * n.cfg.MaxBytes)
	return n
}

func TestOneMessageNamesAllValues(t *testing.T) {
	n := withDefaults(newTeam(t))
	n.admit("hf://o/70b")
	n.settle(0, 1)
	n.models[0].Status.NeededBytes = 141_100_000_000
	n.settle(0, 1, "`helm upgrade shoal charts/shoal --namespace shoal-system --reset-then-reuse-values "+
		"--set byName.maxSize=132Gi,registry.storage.size=350Gi`", "shoal doctor --model-size 132GiB", "include and exclude")

	n.cfg.Subchart = "ml"
	n.settle(0, 1, "`helm upgrade RELEASE PARENT-CHART --reset-then-reuse-values "+
		"--set ml.byName.maxSize=132Gi,ml.registry.storage.size=350Gi`")
	n.cfg.Subchart = ""

	n.models[0].Status.Warnings = []string{"original/ is a second copy. To save space, add: weights=one"}
	n.cfg.Release, n.cfg.ReleaseNamespace, n.registry.volume = "models", "platform", 0
	n.settle(0, 1, "`helm upgrade models charts/shoal --namespace platform --reset-then-reuse-values --set byName.maxSize=132Gi`",
		"the node with the built-in registry", "To pack less, add to its entry in the annotation: weights=one")

	n.cfg.MaxBytes = 132 * units.GiB
	n.settle(0, 1, "ModelPreparing")
}

func TestFullRegistry(t *testing.T) {
	n := withDefaults(newTeam(t))
	n.admit("hf://o/a")
	n.settle(0, 1)
	n.models[0].Status.NeededBytes, n.registry = 90*units.GiB, registry{volume: 100 * units.GiB, stored: 20 * units.GiB}
	n.settle(0, 1, "ModelPreparing")
	n.models[0].Status.Conditions = []metav1.Condition{
		{Type: v1alpha1.ConditionPackaged, Status: "False", Reason: "Failed", Message: "it does not fit"},
	}
	n.models[0].Status.Problem = &v1alpha1.ProblemStatus{Reason: "RegistryFull"}
	n.settle(0, 1, "ModelFailed", "--set registry.storage.size=270Gi`")
}

func TestModelAtTheLimitRolls(t *testing.T) {
	n := newTeam(t)
	n.cfg.MaxModels = 1
	pack := func(i int) {
		t.Helper()
		n.models[i].Status.NeededBytes = 100
		if n.settle(0, i+1); *n.models[i].Spec.MaxBytes != 100 {
			t.Fatalf("%s has no room", n.models[i].Name)
		}
		n.models[i].Status = v1alpha1.ModelDistributionStatus{Digest: "packed", Bytes: 100}
	}
	n.admit("hf://o/a@v1")
	n.settle(0, 1)
	pack(0)
	n.admit("hf://other/a")
	n.settle(0, 1, "p1 ModelOverLimit", "--set byName.maxModels=2`")
	n.pods = n.pods[:1]
	n.admit("hf://o/a@v2")
	n.settle(0, 2)
	pack(1)
	n.admit("hf://o/a@v3")
	n.settle(0, 2, "p2 ModelOverLimit", "End Pods")
	n.pods = n.pods[1:]
	n.settle(0, 2, removesUnused)
	n.settle(shortIdleTime, 2)
	pack(1)
}

// TestUsageIsBounded: free versions never let a namespace have more than twice what counts, and more never counts less.
func TestUsageIsBounded(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	for range 200 {
		all, sum, before := versions{}, int64(0), int64(0)
		for i := range 8 {
			v := version{strconv.Itoa(random.IntN(3)), random.Int64N(100)}
			all, sum = all.with(strconv.Itoa(i), v), sum+v.bytes
			count, bytes := all.usage()
			if 2*count < len(all) || 2*bytes < sum || bytes > sum || bytes < before {
				t.Fatalf("%v counts as %d with %d bytes, after %d", all, count, bytes, before)
			}
			before = bytes
		}
	}
}

func TestVolumeFor(t *testing.T) {
	for _, c := range []struct {
		keeps       Policy
		bytes, want int64
	}{
		{Policy{RegistryKeepsPercent: 20}, 200 * units.GiB, 270 * units.GiB},
		{Policy{RegistryKeepsBytes: units.GiB}, 200 * units.GiB, 220 * units.GiB},
		{Policy{RegistryKeepsPercent: 99}, 1000 * units.TiB, 105_000 * units.TiB},
	} {
		if got := c.keeps.VolumeFor(c.bytes); got != c.want {
			t.Errorf("%s need %s, want %s", size(c.bytes), size(got), size(c.want))
		}
	}
}
