package member

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/text/problem"
	"github.com/shoal-project/shoal/tracker/wire"
)

// The kubelet pulls the images of a Pod only after it has mounted the volumes. This file lets the
// Pod's node fetch them meanwhile.

// Reasons of Events of Pods. Their messages begin with the image as the Pod names it.
const (
	reasonPrefetching   = "ImagePrefetching"
	reasonPrefetched    = "ImagePrefetched"
	reasonNotPrefetched = "ImageNotPrefetched"
)

// podImage is an image as a Pod names it, and as nodes do.
type podImage struct{ named, reference string }

// podImages returns the images that a Pod with a volume of Shoal still needs. An image stays in the
// list after the mount, because the kubelet's pull joins the download.
func (o *clusterObjects) podImages(p *corev1.Pod) (all []podImage) {
	usesShoal := slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool {
		_, isModel := o.modelOf(p.Namespace, v)
		return isModel && v.Image == nil
	})
	if !usesShoal || !p.DeletionTimestamp.IsZero() {
		return nil
	}
	return untriedImages(p)
}

// untriedImages returns the images of the containers that the kubelet has not tried to start.
func untriedImages(p *corev1.Pod) (all []podImage) {
	tried := map[string]bool{}
	for _, c := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		tried[c.Name] = wasTried(c)
	}
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		name, err := registries.ParseContainerImage(c.Image) // the kubelet reports a wrong name
		if err == nil && c.ImagePullPolicy != corev1.PullNever && !tried[c.Name] {
			all = append(all, podImage{c.Image, name.Reference})
		}
	}
	return all
}

// hasOwnRuntime reports whether a Pod's runtime may have a snapshotter of its own, as Kata has. The
// kubelet would find the image, and skip the pull for that snapshotter.
func hasOwnRuntime(p *corev1.Pod) bool {
	class := p.Spec.RuntimeClassName
	return class != nil && !strings.HasPrefix(*class, "nvidia") &&
		!slices.Contains([]string{"", "runc", "crun"}, *class)
}

// podImagesInterval returns how often the images of Pods may change the desired set. The tracker
// checks all of it after each change. For 2,000 models and 2,000 nodes, the interval is 1.8 s.
func (o *clusterObjects) podImagesInterval() time.Duration {
	return time.Second + time.Duration(len(o.nodes)+len(o.replicas))*200*time.Microsecond
}

// requestedImages is wire.Desired.PodImages.
type requestedImages struct {
	byNode  map[string][]string
	changed time.Time
}

// update follows the starting and the expected Pods. It reports whether a change has to wait for the next call.
func (r *requestedImages) update(o *clusterObjects, now time.Time) (postponed bool) {
	byNode := map[string][]string{}
	request := func(p *corev1.Pod, images []podImage) {
		for _, image := range images {
			has := byNode[p.Spec.NodeName]
			if !hasOwnRuntime(p) && len(has) < wire.MaxPodImages && !slices.Contains(has, image.reference) {
				byNode[p.Spec.NodeName] = append(has, image.reference)
			}
		}
	}
	for i := range o.starting {
		request(&o.starting[i], o.podImages(&o.starting[i]))
	}
	for i := range o.expected {
		request(&o.expected[i], untriedImages(&o.expected[i]))
	}
	if maps.EqualFunc(byNode, r.byNode, slices.Equal) {
		return false
	}
	if now.Sub(r.changed) < o.podImagesInterval() {
		return true
	}
	r.byNode, r.changed = byNode, now
	return false
}

// imageEventsOf returns what has become of the images of a starting Pod.
func (o *clusterObjects) imageEventsOf(p *corev1.Pod) (all []waitEvent) {
	reported := o.imageProgress[p.Spec.NodeName]
	for _, image := range o.podImages(p) {
		var needs problem.Needs
		add := func(reason, text string) {
			message := image.named + " " + text
			all = append(all, waitEvent{p.UID, image.named, corev1.EventTypeNormal, reason, message, needs})
		}
		fail := func(cause string) { add(reasonNotPrefetched, "is left to the kubelet: "+cause) }
		i := slices.IndexFunc(reported, func(r wire.ImageProgress) bool {
			return r.Reference == image.reference
		})
		switch {
		case hasOwnRuntime(p):
			fail("the RuntimeClass " + *p.Spec.RuntimeClassName + " may keep images in its own way")
		case i < 0 && len(reported) == wire.MaxPodImages:
			fail(fmt.Sprintf("Pods of this node wait for %d other images", len(reported)))
		case i < 0:
		case reported[i].State == wire.ImageFetching:
			add(reasonPrefetching, "is being fetched beside the model")
		case reported[i].State == wire.ImagePulled:
			add(reasonPrefetched, "is in containerd")
		case reported[i].State == wire.ImageStored:
			add(reasonPrefetched, "is on the node's disk, for the kubelet's pull with the Pod's login")
		case reported[i].State == wire.ImageFailed:
			needs = reported[i].Needs
			fail(reported[i].Message)
		}
	}
	return all
}
