package member

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/kube"
	"github.com/shoal-project/shoal/internal/text/words"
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
	if time.Since(m.imageAPI.asked) > imageAPIInterval {
		accepted, err := kube.AcceptsImageVolumes(func(t *corev1.PodTemplate) (*corev1.PodTemplate, error) {
			t.Namespace = m.cfg.ownNamespace()
			return t, m.client.Create(ctx, t, client.DryRunAll)
		})
		if err == nil {
			m.imageAPI = imageVolumeAPI{missing: !accepted, asked: time.Now()}
		} else if m.imageAPI.asked.IsZero() {
			return "the API server does not say whether it has image volumes: " + conditions.OneLine(err)
		}
	}
	if why := kube.WhyNoImageVolumes(!m.imageAPI.missing, nodes); why != "" {
		return why + ", or set spec.targets.clusters.volume to CSI"
	}
	return ""
}

// secondCopies returns a sentence about the nodes whose containerd has a copy of its own, or "".
func secondCopies(m *wire.ModelStatus) string {
	nodes := m.SecondCopies
	if nodes.Count == 0 {
		return ""
	}
	return fmt.Sprintf(". On %s, containerd has a second copy: %s: %s", words.Count(int(nodes.Count), "node", "nodes"), nodes.First.Node, nodes.First.Message)
}
