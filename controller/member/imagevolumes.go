package member

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/version"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/tracker/wire"
)

// imageAPIInterval is how long the answer of the API server counts. It changes only when the cluster is upgraded.
const imageAPIInterval = 5 * time.Minute

// imageVolumeAPI is what is known about the API server.
type imageVolumeAPI struct {
	missing bool // it drops image volumes from Pods
	asked   time.Time
}

// noImageVolumes returns why Pods of this cluster cannot mount image volumes, or "".
func (m *reconciler) noImageVolumes(ctx context.Context, nodes []corev1.Node) string {
	const instead = ", or set spec.targets.clusters.volume to CSI"
	if time.Since(m.imageAPI.asked) > imageAPIInterval {
		// Between 1.31 and 1.34, a feature gate decides. So the version does not tell, and the API server has to try one.
		if accepted, err := m.tryImageVolume(ctx); err == nil {
			m.imageAPI = imageVolumeAPI{missing: !accepted, asked: time.Now()}
		} else if m.imageAPI.asked.IsZero() {
			return "the API server does not say whether it has image volumes: " + conditions.OneLine(err)
		}
	}
	switch {
	case m.imageAPI.missing:
		return "this cluster has no image volumes: upgrade it to Kubernetes 1.35" + instead
	case len(nodes) > 0 && !slices.ContainsFunc(nodes, func(n corev1.Node) bool { return hasImageVolumes(&n) }):
		return "no node can mount image volumes: upgrade them to containerd 2.1 and Kubernetes 1.35" + instead
	}
	return ""
}

// tryImageVolume reports whether the API server keeps an image volume. It uses a dry run with a PodTemplate, which starts
// nothing.
func (m *reconciler) tryImageVolume(ctx context.Context) (accepted bool, err error) {
	const image = "registry.example.com/probe:1"
	template := &corev1.PodTemplate{ObjectMeta: metav1.ObjectMeta{Name: "shoal-probe", Namespace: m.cfg.ownNamespace()}}
	template.Template.Spec = corev1.PodSpec{
		Containers: []corev1.Container{{Name: "probe", Image: image}},
		Volumes:    []corev1.Volume{{Name: "model", VolumeSource: corev1.VolumeSource{Image: &corev1.ImageVolumeSource{Reference: image}}}},
	}
	// An API server that does not know the field makes the volume an emptyDir. One without the feature gate drops the
	// whole volume, or only the field, and then misses a type.
	if err = m.client.Create(ctx, template, client.DryRunAll); apierrors.IsInvalid(err) {
		return false, nil
	}
	return err == nil && slices.ContainsFunc(template.Template.Spec.Volumes, func(v corev1.Volume) bool { return v.EmptyDir == nil }), err
}

// hasImageVolumes reports whether a node may be able to mount image volumes. What is not known counts as yes.
func hasImageVolumes(n *corev1.Node) bool {
	before := func(text string, major, minor uint) bool {
		v, err := version.ParseGeneric(text)
		return err == nil && v.LessThan(version.MajorMinor(major, minor))
	}
	runtime, release, _ := strings.Cut(n.Status.NodeInfo.ContainerRuntimeVersion, "://")
	return !before(n.Status.NodeInfo.KubeletVersion, 1, 31) && runtime != "docker" && (runtime != "containerd" || !before(release, 2, 1))
}

// secondCopies returns a sentence about the nodes whose containerd has a copy of its own, or "".
func secondCopies(m *wire.ModelStatus) string {
	nodes := m.SecondCopies
	if nodes.Count == 0 {
		return ""
	}
	return fmt.Sprintf(". On %s, containerd has a second copy: %s: %s", conditions.Count(int(nodes.Count), "node", "nodes"), nodes.First.Node, nodes.First.Message)
}
