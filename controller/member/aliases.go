package member

import (
	"fmt"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
)

// setWarm derives status.warm of release 0.0.1 from status.nodes.
func setWarm(r *shoalv1alpha1.ModelReplica) {
	warm := ""
	if n, p := r.Status.Nodes, r.Spec.PreloadConfig; n.Wanted > 0 && p != nil {
		warm = fmt.Sprintf("%d/%d", conditions.NodesHolding(n, p.Tier == v1alpha1.TierMemory), n.Wanted)
	}
	r.Status.Warm = warm //nolint:staticcheck // for programs that read the earlier name
}
