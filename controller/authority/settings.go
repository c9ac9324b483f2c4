package authority

import (
	"encoding/json"
	"net/http"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/internal/certs"
)

// maxRefresh is how often a peer asks for its settings. With 5,000 nodes, that makes three requests a second.
const maxRefresh = 30 * time.Minute

// ServeSettings answers a peer (GET certs.NodeSettingsPath) with a few fields of its Node, and the keys of the gossip. It admits
// the Pods that can get the certificate of a node.
func (a *Authority) ServeSettings(w http.ResponseWriter, r *http.Request) {
	pod, ok := a.admitPod(w, r)
	if !ok {
		return
	}
	id, err := a.identityOf(pod)
	if err != nil || id.Role != certs.Node {
		http.Error(w, "only peers get the settings of a node", http.StatusForbidden)
		return
	}
	s := a.current.Load()
	if s == nil {
		http.Error(w, "the certificate authority is not ready yet: try again", http.StatusServiceUnavailable)
		return
	}
	node, err := a.cfg.Client.CoreV1().Nodes().Get(r.Context(), id.Name, metav1.GetOptions{})
	if err != nil {
		a.cfg.Log.Warn("cannot read the zone of a node", "node", id.Name, "error", err)
		http.Error(w, "cannot read the zone of the node: "+err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(certs.NodeSettings{ // an error means that the Pod is gone
		Zone:              node.Labels[corev1.LabelTopologyZone],
		AllocatableMemory: allocatableMemory(node),
		KubeletPort:       node.Status.DaemonEndpoints.KubeletEndpoint.Port,
		GossipKeys:        s.gossipKeys(),
		// Each peer asks several times between two steps of a replacement.
		RefreshSeconds: int(min(a.cfg.Life/4, maxRefresh).Seconds()),
	})
}

// allocatableMemory includes the huge pages, which the kubelet subtracts from the allocatable memory.
func allocatableMemory(node *corev1.Node) int64 {
	bytes := node.Status.Allocatable.Memory().Value()
	for name, size := range node.Status.Capacity {
		if strings.HasPrefix(string(name), corev1.ResourceHugePagesPrefix) {
			bytes += size.Value()
		}
	}
	return bytes
}
