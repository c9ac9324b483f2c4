package member

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/internal/podview"
	"github.com/shoal-project/shoal/controller/scheduling"
	"github.com/shoal-project/shoal/internal/kube"
	"github.com/shoal-project/shoal/internal/text/stuck"
)

// A peer reports the Pods that it cannot serve. This file finds the Pods that no peer hears of: those on a node without
// a working peer, and those whose image volume the runtime cannot pull.

// startsWithVolume reports whether a Pod is starting, and has a volume that can be a model.
func startsWithVolume(p *corev1.Pod) bool {
	return podview.IsStarting(p) && slices.ContainsFunc(p.Spec.Volumes, podview.MayBeModel)
}

func isInline(v corev1.Volume) bool { return v.CSI != nil && v.CSI.Driver == Driver }

// mayMountModel spares the reconciliations for Pods that have nothing to do with Shoal.
func (m *reconciler) mayMountModel(o client.Object) bool {
	p, ok := o.(*corev1.Pod)
	return ok && slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool {
		if v.PersistentVolumeClaim == nil {
			return podview.MayBeModel(v)
		}
		// The cache has only Shoal's claims. It may not be filled yet, and an event handler must not wait for that.
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		key := client.ObjectKey{Namespace: p.Namespace, Name: v.PersistentVolumeClaim.ClaimName}
		return m.client.Get(ctx, key, &corev1.PersistentVolumeClaim{}) == nil
	})
}

// listPods returns cached Pods, sorted. The caller must not modify them.
func listPods(ctx context.Context, from podview.Lister, options ...client.ListOption) ([]corev1.Pod, error) {
	var pods corev1.PodList
	if err := from.List(ctx, &pods, append(options, client.UnsafeDisableDeepCopy)...); err != nil {
		return nil, err
	}
	slices.SortFunc(pods.Items, func(a, b corev1.Pod) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return pods.Items, nil
}

// startGrace is how long a Pod may be on its node before it counts as stuck. On a new node, the peer starts beside it.
const startGrace = 40 * time.Second

// unservedByPeers returns the obstacles of starting Pods, in the form of findObstacles.
func unservedByPeers(o *clusterObjects, now time.Time) (byModel map[string][]obstacle, isEarly bool) {
	byModel = map[string][]obstacle{}
	if len(o.starting) == 0 {
		return byModel, false
	}
	lacksPeer := o.nodesWithoutPeer()
	for i := range o.starting {
		p := &o.starting[i]
		for _, v := range p.Spec.Volumes {
			model, isModel := o.modelOf(p.Namespace, v)
			reason, what := startProblem(p, v, lacksPeer[p.Spec.NodeName])
			if !isModel || reason == "" || !p.DeletionTimestamp.IsZero() {
				continue
			}
			if now.Sub(scheduledAt(p)) < startGrace {
				isEarly = true
				continue
			}
			name := p.Namespace + "/" + p.Name
			if !slices.ContainsFunc(byModel[model], func(known obstacle) bool { return known.node == p.Spec.NodeName }) {
				found := obstacle{stuck.Because(reason, "the Pod "+name+" waits: "+what), p.Spec.NodeName, []string{name}}
				byModel[model] = append(byModel[model], found)
			}
		}
	}
	return byModel, isEarly
}

// nodesWithoutPeer returns the nodes that are up, and whose peer is not ready or not known to their kubelet.
func (o *clusterObjects) nodesWithoutPeer() map[string]bool {
	if o.lacksPeer != nil {
		return o.lacksPeer
	}
	lacks := make(map[string]bool, len(o.nodes))
	for i := range o.nodes {
		lacks[o.nodes[i].Name] = scheduling.NodeIsUp(&o.nodes[i])
	}
	for _, n := range o.drivers {
		if ready, hasPod := o.peers[n.Name]; knowsDriver(n) && (ready || !hasPod) {
			delete(lacks, n.Name)
		}
	}
	o.lacksPeer = lacks
	return lacks
}

// modelOf returns the name of the ModelReplica that a volume shows. It is "" for an inline volume.
func (o *clusterObjects) modelOf(namespace string, v corev1.Volume) (name string, isModel bool) {
	if o.byVolume == nil {
		o.indexVolumes()
	}
	if c := v.PersistentVolumeClaim; c != nil {
		name = o.byVolume[client.ObjectKey{Namespace: namespace, Name: c.ClaimName}]
	} else if v.Image != nil {
		_, digest, _ := strings.Cut(v.Image.Reference, "@")
		name = o.byVolume[client.ObjectKey{Name: cmp.Or(digest, v.Image.Reference)}]
	}
	return name, name != "" || isInline(v)
}

// indexVolumes fills o.byVolume with claims, and with the two names that imagevolumes.Shows accepts.
// If models share an image, the last name wins, whatever the order of the cache is.
func (o *clusterObjects) indexVolumes() {
	o.byVolume = make(map[client.ObjectKey]string, len(o.replicas))
	for i := range o.replicas {
		r := &o.replicas[i]
		for namespace := range o.volumes[r.UID].pvcs {
			o.byVolume[client.ObjectKey{Namespace: namespace, Name: r.Spec.ClaimName}] = r.Name
		}
		if r.Spec.Volume == v1alpha1.VolumeImage {
			repository, digest, _ := strings.Cut(r.Spec.Reference, "@")
			for _, key := range []client.ObjectKey{{Name: digest}, {Name: repository + ":" + string(r.Spec.ModelVersion)}} {
				o.byVolume[key] = max(o.byVolume[key], r.Name)
			}
		}
	}
}

// startProblem returns why a Pod does not get a volume, or no reason.
func startProblem(p *corev1.Pod, v corev1.Volume, lacksPeer bool) (reason, what string) {
	for _, c := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		waiting := c.State.Waiting
		if waiting != nil && v.Image != nil && strings.Contains(waiting.Message, v.Image.Reference) {
			return stuck.PullFailed, "its image volume cannot be pulled, and its events say why"
		}
	}
	if v.Image == nil && lacksPeer && !hasMounts(p) {
		return stuck.NoPeer, "no peer on its node is ready to mount the model"
	}
	return "", ""
}

// hasMounts reports whether a Pod has its volumes. The kubelet mounts them before it creates the sandbox or pulls an image.
func hasMounts(p *corev1.Pod) bool {
	return kube.PodIs(p, corev1.PodReadyToStartContainers) ||
		slices.ContainsFunc(slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses), wasTried)
}

// wasTried reports whether the kubelet has started a container, or has failed to.
func wasTried(c corev1.ContainerStatus) bool {
	waiting := c.State.Waiting
	return waiting == nil || waiting.Reason != "ContainerCreating" && waiting.Reason != "PodInitializing"
}

func scheduledAt(p *corev1.Pod) time.Time {
	if at := kube.PodCondition(p, corev1.PodScheduled).LastTransitionTime; !at.IsZero() {
		return at.Time
	}
	return p.CreationTimestamp.Time
}
