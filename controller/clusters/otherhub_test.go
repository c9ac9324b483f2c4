package clusters

import (
	"strings"
	"testing"

	"github.com/shoal-project/shoal/controller/conditions"
)

// TestTakeoverCommand: the command and its condition survive in the shortest message of a cluster.
func TestTakeoverCommand(t *testing.T) {
	const (
		lost, own = "11111111-2222-3333-4444-555555555555", "66666666-7777-8888-9999-000000000000"
		shortest  = 200
	)
	for name, c := range map[string]struct {
		cfg         Config
		owner, want string
	}{
		"a release": {
			Config{Namespace: "ml", Release: "models"}, lost,
			"helm upgrade models charts/shoal --namespace ml --reset-then-reuse-values --set hub.id=" + lost,
		},
		"a subchart": {
			Config{Release: "platform", Subchart: "models"}, lost,
			"helm upgrade RELEASE PARENT-CHART --reset-then-reuse-values --set models.hub.id=" + lost,
		},
		"a number": {
			Config{}, "7",
			"helm upgrade shoal charts/shoal --namespace shoal-system --reset-then-reuse-values --set-string hub.id=7",
		},
		"a member that serves annotations": {
			Config{ID: own, OnlyOwn: true}, lost,
			"kubectl label mrep --overwrite -l shoal.dev/hub=" + lost + " shoal.dev/hub=" + own,
		},
	} {
		for length := range 2 * shortest {
			message := strings.Repeat("a", 3*length) + ": " + newTakeover(c.cfg).advice(c.owner)
			got := conditions.Truncate(conditions.Shorten(message), shortest)
			if len(got) > shortest || !strings.HasSuffix(got, "If that hub is gone, run "+c.want) {
				t.Fatalf("%s: %s", name, got)
			}
		}
	}
}
