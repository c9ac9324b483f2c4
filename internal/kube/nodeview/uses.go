package nodeview

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/text/words"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Use is one model, summed over the clusters that are known. The web page and shoal status show the
// same texts for it. In these, "?" is a figure that is not known, and ">=3" a lower bound.
type Use struct {
	// Bytes is its size, or 0 if that is not known.
	Bytes       int64 `json:"bytes,omitempty"`
	Pods        int   `json:"pods"`
	WaitingPods int   `json:"waitingPods,omitempty"`
	// Nodes have all of it.
	Nodes int `json:"nodes"`
	// LastUsed is zero if no Pod is known to have used it. With Pods > 0, it is in use now.
	LastUsed time.Time `json:"lastUsed,omitzero"`
	wire.Received
	// MoreNodes means that Nodes may be too low. MorePods means the same for Pods and LastUsed.
	MoreNodes bool `json:"moreNodes,omitempty"`
	MorePods  bool `json:"morePods,omitempty"`
	// Gaps say why, in sentences.
	Gaps []string `json:"gaps,omitempty"`
}

const (
	silentGap = "Some nodes have stopped reporting: shoal status --nodes lists them."
	// Such Pods get their files from containerd or Fluid, not from a peer.
	uncountedGap = "Pods with a volume of the kind Image or Fluid are not counted."
)

// Uses returns the models by their names on the nodes (NAMESPACE.NAME). UseOf knows more, if there is a ModelDistribution.
func (f Fleet) Uses() map[string]Use {
	all, gaps := map[string]Use{}, f.Gaps()
	for i := range f.Clusters {
		for k, m := range f.Clusters[i].Models {
			u := all[m.Name]
			u.add(&f.Clusters[i], k)
			u.addGaps(gaps)
			all[m.Name] = u
		}
	}
	return all
}

// UseOf returns the use of d in its clusters. With the zero Fleet, it has what d itself shows.
func (f Fleet) UseOf(d *v1alpha1.ModelDistribution) Use {
	var u Use
	for _, status := range d.Status.Clusters {
		if status.Replica == "" {
			continue // the cluster does not know the model yet
		}
		c := f.cluster(status.Name)
		u.addGaps(c.gaps())
		if k, ok := c.findModel(status.Replica); ok {
			u.add(c, k)
		} else if c.Settled && status.Ready {
			u.addGaps([]Gap{{c.Name, "its tracker does not list all models yet"}})
		}
	}
	u.correct(d)
	// The annotation outlasts the nodes, and the model's time on them.
	if since, err := time.Parse(time.RFC3339, d.Annotations[modeluse.UnusedAnnotation]); err == nil && since.After(u.LastUsed) {
		u.LastUsed = since
	}
	return u
}

// correct applies what only the ModelDistribution shows.
func (u *Use) correct(d *v1alpha1.ModelDistribution) {
	u.Bytes = cmp.Or(d.Status.Bytes, u.Bytes) // nodes report no size for a copy that nothing uses
	if p := d.Status.Packing; p != nil {
		u.Bytes = cmp.Or(u.Bytes, p.TotalBytes)
	}
	if u.Pods == 0 && u.LastUsed.Before(d.CreationTimestamp.Time) {
		u.LastUsed = time.Time{} // that was an earlier model with this name
	}
	if t := d.Spec.Targets.Clusters; t != nil && (t.Volume == v1alpha1.VolumeImage || t.Volume == v1alpha1.VolumeFluid) {
		u.Pods, u.LastUsed = 0, time.Time{} // Fluid's own Pod may outlast its users
		u.MorePods, u.Gaps = true, append(u.Gaps, uncountedGap)
	}
}

// findModel returns an index into c.Models.
func (c *Cluster) findModel(name string) (k int, ok bool) {
	return slices.BinarySearchFunc(c.Models, name, func(m wire.ModelUse, name string) int {
		return cmp.Compare(m.Name, name)
	})
}

// add adds model k of a cluster.
func (u *Use) add(c *Cluster, k int) {
	m := c.Models[k]
	u.Bytes = max(u.Bytes, m.Bytes)
	u.Pods += int(m.Pods)
	u.WaitingPods += int(m.WaitingPods)
	u.Add(m.Received)
	if last := timeOf(m.LastUsed); last.After(u.LastUsed) {
		u.LastUsed = last
	}
	for i := range c.Nodes {
		if place := wire.Place(c.Nodes[i].Places[k]); isComplete(place) {
			u.Nodes++
		} else if place == wire.PlaceUnknown {
			u.addGap(silentGap)
		}
	}
}

func (u *Use) addGaps(all []Gap) {
	for _, gap := range all {
		u.addGap(gap.String())
	}
}

func (u *Use) addGap(why string) {
	u.MoreNodes, u.MorePods = true, true
	if !slices.Contains(u.Gaps, why) {
		u.Gaps = append(u.Gaps, why)
	}
}

// timeOf returns the zero time for 0.
func timeOf(unixSeconds int64) time.Time {
	if unixSeconds == 0 {
		return time.Time{}
	}
	return time.Unix(unixSeconds, 0).UTC()
}

// SizeText returns a text such as "16GiB", or "-" if the size is not known.
func (u Use) SizeText() string { return sizeText(u.Bytes) }

func sizeText(bytes int64) string {
	if bytes == 0 {
		return "-"
	}
	return words.Bytes(bytes)
}

// PodsText returns a text such as "3", ">=3" or "?".
func (u Use) PodsText() string { return countText(u.Pods, u.MorePods) }

// NodesText is like PodsText.
func (u Use) NodesText() string { return countText(u.Nodes, u.MoreNodes) }

func countText(n int, mayBeMore bool) string {
	switch {
	case !mayBeMore:
		return strconv.Itoa(n)
	case n == 0:
		return "?"
	}
	return ">=" + strconv.Itoa(n)
}

// LastUsedText returns "now", "3h ago", "<=3h ago" or "?". It returns "-" if no node remembers a Pod.
func (u Use) LastUsedText(now time.Time) string {
	ago := duration.ShortHumanDuration(max(now.Sub(u.LastUsed), 0)) + " ago" // a node's clock may be ahead
	switch {
	case u.Pods > 0:
		return "now"
	case u.LastUsed.IsZero() && u.MorePods:
		return "?"
	case u.LastUsed.IsZero():
		return "-"
	case u.MorePods:
		return "<=" + ago
	}
	return ago
}

// ReceivedText returns a text such as "16GiB from the registry, 48GiB from peers", or "" if no bytes are known.
func ReceivedText(r wire.Received) string {
	if r == (wire.Received{}) {
		return ""
	}
	return fmt.Sprintf("%s from the registry, %s from peers", words.Bytes(r.RegistryBytes), words.Bytes(r.PeerBytes))
}
