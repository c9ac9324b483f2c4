package member

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/scheduling"
	"github.com/shoal-project/shoal/internal/prefetch"
	"github.com/shoal-project/shoal/tracker/wire"
)

// preloadNodes finds the nodes that may preload a model. It caches its results by selector: 200 ModelReplicas with the
// same selector in a cluster of 5,000 nodes would otherwise take a second.
type preloadNodes struct {
	nodes      []corev1.Node
	bySelector map[string][]string
}

// forReplica returns the names of the nodes that may preload the model of r, sorted: those that are up and have the
// labels of preloadConfig.nodeSelector.
//
// The tracker makes the final choice (tracker/preload.go). It leaves out nodes without a peer, and takes at most
// preloadConfig.nodeCount nodes.
func (p *preloadNodes) forReplica(r *shoalv1alpha1.ModelReplica) []string {
	config := r.Spec.PreloadConfig
	if config == nil || !r.DeletionTimestamp.IsZero() {
		return nil
	}
	key := fmt.Sprint(config.NodeSelector) // fmt sorts the keys of a map
	names, ok := p.bySelector[key]
	if ok {
		return names
	}
	wanted := labels.Set{}
	for name, value := range config.NodeSelector {
		wanted[name] = string(value)
	}
	selector := labels.SelectorFromSet(wanted)
	for i := range p.nodes {
		if n := &p.nodes[i]; scheduling.NodeIsUp(n) && selector.Matches(labels.Set(n.Labels)) {
			names = append(names, n.Name)
		}
	}
	slices.Sort(names)
	p.bySelector[key] = names
	return names
}

// sourceHash matches what a hub writes. No schema checks an annotation, and the tracker may refuse a whole set for other text.
var sourceHash = regexp.MustCompile(`^[0-9a-f]{32}$`)

// desiredSet returns the desired set for the tracker. It contains every ModelReplica, including those that no node
// preloads: nodes may only read desired images through the region's mirrors, and a Pod on any node can ask for them. A
// deleted ModelReplica stays in the set while Pods use it. A new one joins the set with its pull Secret. Of
// announced layers, it has only the registries.
func desiredSet(states []*replicaState, announced ...prefetch.Request) wire.Desired {
	set := wire.Desired{Models: []wire.DesiredModel{}}
	for _, layer := range announced {
		set.Registries = append(set.Registries, layer.Registry)
	}
	imageHosts := map[string]bool{}
	for _, s := range states {
		if s.awaitsSecret {
			continue
		}
		r := s.replica
		host, _, _ := strings.Cut(r.Spec.Reference, "/")
		set.Registries = append(set.Registries, host)
		model := wire.DesiredModel{Name: r.Name, Reference: r.Spec.Reference, Nodes: s.candidates, Paused: r.Spec.Paused, Login: s.login}
		model.Created = max(0, r.CreationTimestamp.Unix())
		model.ImageVolume, model.SignedFor = r.Spec.Volume == v1alpha1.VolumeImage, s.signedFor
		if text := r.Annotations[shoalv1alpha1.LabelsAnnotation]; text != "" && r.DeletionTimestamp.IsZero() {
			model.Namespace, model.ObjectName, _ = strings.Cut(r.Name, ".")
			model.Labels, _ = labels.ConvertSelectorToLabelsMap(text) // the hub's API server has checked them
			if created, err := time.Parse(time.RFC3339, r.Annotations[shoalv1alpha1.CreatedAnnotation]); err == nil {
				model.ObjectCreated = created.UnixNano()
			}
		}
		model.Source = sourceHash.FindString(r.Annotations[shoalv1alpha1.SourceAnnotation])
		model.Images, model.ImageLogins = s.images.references, s.images.logins
		for _, host := range s.images.hosts {
			if len(imageHosts) < maxImageHosts {
				imageHosts[host], set.Registries = true, append(set.Registries, host)
			}
		}
		if s.region != nil {
			model.Requested = s.region.requested[r.Name]
		}
		if p := r.Spec.PreloadConfig; p != nil {
			model.Priority, model.Tier = int(p.Priority), string(cmp.Or(p.Tier, v1alpha1.TierMemory))
			if p.NodeCount != nil {
				model.NodeCount = int(*p.NodeCount)
			}
		}
		set.Models = append(set.Models, model)
		set.Models = append(set.Models, s.earlierModels(model.Created)...)
	}
	slices.SortFunc(set.Models, func(a, b wire.DesiredModel) int { return strings.Compare(a.Name, b.Name) })
	slices.Sort(set.Registries)
	set.Registries = slices.Compact(set.Registries)
	return set
}
