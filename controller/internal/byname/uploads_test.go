package byname

import (
	"testing"
	"time"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

func TestOnlyOwnUploadsAreAllowed(t *testing.T) {
	for _, patterns := range [][]string{nil, {"oci://*", "oci://registry.shoal.internal/*"}} {
		cfg := Config{Policy: Policy{Models: patterns}}
		for image, want := range map[string]bool{
			"team/run:s1": true, "other/run:s1": false, "team-b/run:s1": false, "team:s1": false, "team/../other/run:s1": false,
		} {
			models, err := modeluse.Parse("oci://registry.shoal.internal/" + image)
			if err == nil {
				err = cfg.checkModel("team", models[0])
			}
			if (err == nil) != want {
				t.Errorf("%s with the patterns %q: %v", image, patterns, err)
			}
		}
	}
}

func TestModelGoesAfterItsUploadAndItsPods(t *testing.T) {
	n := newTeam(t)
	n.cfg.MaxIdle, n.originals = 2, map[string]bool{"s1": true, "s2": true}
	n.admit("oci://registry.shoal.internal/team/run:s1", "oci://registry.shoal.internal/team/run:s2", "hf://o/a")
	n.settle(0, 3)
	for i, revision := range []string{"s1", "s2", "commit"} {
		n.models[i].Status = v1alpha1.ModelDistributionStatus{Digest: "packed", Revision: revision, Bytes: 10}
	}
	delete(n.originals, "s1")
	n.settle(48*time.Hour, 3) // its Pod still runs
	n.pods = nil
	n.settle(0, 3)
	n.settle(shortIdleTime-time.Second, 3)
	if n.settle(time.Second, 2); n.models[0].Status.Revision != "s2" {
		t.Errorf("%s has stayed", n.models[0].Status.Revision)
	}
	n.settle(48*time.Hour, 2)
	clear(n.originals)
	n.settle(0, 1)
}
