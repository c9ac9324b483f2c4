package member

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/internal/podview"
	"github.com/shoal-project/shoal/internal/text/problem"
	"github.com/shoal-project/shoal/internal/text/stuck"
)

// addFluidObstacles adds the Pods that wait on a node without Fluid's Pod. No peer hears of them, because it is Fluid's
// Pod that asks for the model. GKE refuses that Pod for its priority class, which no field of a ThinRuntime can change.
func addFluidObstacles(ctx context.Context, byModel map[string][]obstacle, o *clusterObjects, pods client.Reader, now time.Time) error {
	for i := range o.replicas {
		r := &o.replicas[i]
		if r.Spec.Volume != v1alpha1.VolumeFluid {
			continue
		}
		for _, p := range o.awaitingFluid(r, now) {
			ofFluid, err := claimUsers(ctx, pods, p.Namespace, storeName(r))
			if err != nil {
				return err
			}
			node, name := p.Spec.NodeName, p.Namespace+"/"+p.Name
			if slices.ContainsFunc(ofFluid, func(f corev1.Pod) bool { return f.Spec.NodeName == node && !podview.HasEnded(&f) }) ||
				slices.ContainsFunc(byModel[r.Name], func(known obstacle) bool { return known.node == node }) {
				continue
			}
			what := fmt.Sprintf("the Pod %s waits: Fluid has no Pod on its node. %s", name,
				problem.See("kubectl describe daemonset --namespace "+p.Namespace+" "+datasetName(r)+"-fuse"))
			byModel[r.Name] = append(byModel[r.Name], obstacle{stuck.Because(stuck.NoFluidPod, what), node, []string{name}})
		}
		slices.SortStableFunc(byModel[r.Name], func(a, b obstacle) int { return cmp.Compare(a.node, b.node) })
	}
	return nil
}

// awaitingFluid returns the Pods with r's volume of Fluid that do not run after startGrace. It leaves out the nodes on
// which Fluid's Pod is starting, as during a download.
func (o *clusterObjects) awaitingFluid(r *shoalv1alpha1.ModelReplica, now time.Time) (waiting []*corev1.Pod) {
	type place struct{ namespace, node string }
	isStarting, store := map[place]bool{}, storeName(r)
	for i := range o.starting {
		p := &o.starting[i]
		if namesClaim(p, store) {
			isStarting[place{p.Namespace, p.Spec.NodeName}] = true
		}
		if !namesClaim(p, r.Spec.ClaimName) || !p.DeletionTimestamp.IsZero() || now.Sub(scheduledAt(p)) < startGrace {
			continue
		}
		if pv := o.volumes[r.UID].pvs[volumeName(r, p.Namespace)]; pv != nil && isOfFluid(pv) {
			waiting = append(waiting, p)
		}
	}
	return slices.DeleteFunc(waiting, func(p *corev1.Pod) bool { return isStarting[place{p.Namespace, p.Spec.NodeName}] })
}

func namesClaim(p *corev1.Pod, claim string) bool { return slices.Contains(claimsOf(p), claim) }
