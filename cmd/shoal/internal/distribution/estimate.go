package distribution

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/diagnosis"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/text/words"
)

// estimate says what applying a ModelDistribution would transfer, and whether it fits. Sizes are the bytes of layers.
// Manifests and hash layers are not included; they need about 64 bytes per MiB.
type estimate struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	Model     string `json:"model"`
	// Result is created, configured or unchanged, or "" if the API server did not check the file.
	Result     string             `json:"result,omitempty"`
	Source     sourceEstimate     `json:"source"`
	Registries []registryEstimate `json:"registries"`
	Clusters   clusterEstimate    `json:"clusters"`
	// Traffic is nil if it is unknown.
	Traffic *trafficEstimate `json:"traffic,omitempty"`
	// Problems would keep the ModelDistribution from becoming Ready. Notes say what is unknown, and why.
	Problems []string `json:"problems"`
	Notes    []string `json:"notes"`
	// LeftOut is what status.leftOut would say.
	LeftOut string `json:"left_out,omitempty"`
	// Warnings are what status.warnings would say, and endpoints that may be out of reach.
	Warnings []string `json:"warnings,omitempty"`
}

// sourceEstimate says how much of the source would be read. Without an earlier version, ReusedBytes is 0.
type sourceEstimate struct {
	Name     string `json:"name"`
	Revision string `json:"revision,omitempty"`
	// Packed means that a registry already has the image, and that the source is not read.
	Packed bool `json:"packed"`
	// Listed means that the numbers below are known.
	Listed       bool  `json:"listed"`
	Files        int   `json:"files"`
	Bytes        int64 `json:"bytes"`
	ReadFiles    int   `json:"read_files"`
	ReadBytes    int64 `json:"read_bytes"`
	Layers       int   `json:"layers"`
	ReusedLayers int   `json:"reused_layers"`
	ImageBytes   int64 `json:"image_bytes"`
	ReusedBytes  int64 `json:"reused_bytes"`
}

// registryEstimate says how much a registry would receive. SendBytes + MountBytes + HasBytes is the size of the image.
type registryEstimate struct {
	Reference string `json:"reference"`
	Region    string `json:"region,omitempty"`
	// By is push for the registry into which the model is packed, and copy for the others.
	By        string `json:"by"`
	SendBytes int64  `json:"send_bytes"`
	// MountBytes are in another repository of the same registry. They are sent only if the registry does not support mounts.
	MountBytes int64 `json:"mount_bytes"`
	HasBytes   int64 `json:"has_bytes"`
	// Error says why the registry's content is unknown. If it is set, all layers count toward SendBytes.
	Error string `json:"error,omitempty"`
}

// clusterEstimate says which clusters and nodes would get the model.
type clusterEstimate struct {
	Chosen string        `json:"chosen"`
	Tier   v1alpha1.Tier `json:"tier,omitempty"`
	// Preload means that nodes get the model before a Pod asks for it. Match has the labels that these nodes need, and
	// Wanted is how many nodes in the kubeconfig's cluster would preload the model.
	Preload bool           `json:"preload"`
	Match   string         `json:"match,omitempty"`
	Wanted  int            `json:"wanted"`
	Nodes   []nodeEstimate `json:"nodes"` // of the kubeconfig's cluster
}

// nodeEstimate says whether the model fits on a node. DiskBytes and MemoryBytes are the node's allocatable resources,
// not what is free now. They are 0 if the node does not report them.
type nodeEstimate struct {
	Name        string `json:"name"`
	DiskBytes   int64  `json:"disk_bytes"`
	MemoryBytes int64  `json:"memory_bytes"`
	Fits        bool   `json:"fits"`
	Message     string `json:"message,omitempty"`
}

// matchingNodes are the nodes that match the preloadConfig, or the reason why they are unknown.
type matchingNodes struct {
	nodes []nodeEstimate
	err   error
}

// newEstimate computes the estimate for md from what the source, the registries and the cluster have answered.
func newEstimate(md *v1alpha1.ModelDistribution, s *registries.Survey, found matchingNodes) *estimate {
	e := &estimate{
		Namespace: md.Namespace, Name: md.Name, Model: string(md.Spec.ModelName) + ":" + string(md.Spec.ModelVersion),
		Registries: []registryEstimate{}, Problems: []string{}, Notes: []string{},
	}
	if md.Spec.Paused {
		e.problem("spec.paused is true: nothing starts until you set it to false")
	}
	if s.ConflictsWith != "" {
		e.problem("ModelDistribution %s already has this model and version with another source: choose another modelVersion", s.ConflictsWith)
	}
	switch {
	case s.SourceErr == nil:
	case md.Spec.ModelSource.PVC != nil:
		e.note("the size of the model is unknown, because only the hub's packing Job can read the volume")
	case errors.Is(s.SourceErr, registries.ErrBuiltInOff):
		e.note("the size of the model is unknown, because only the hub can read the built-in registry")
	default:
		e.problem("the source cannot be listed: %v", s.SourceErr)
	}
	for _, err := range s.Refusals {
		e.problem("%v", err)
	}
	e.Warnings, e.LeftOut = s.Warnings, s.LeftOut
	push := pushTarget(s)
	e.Source = estimateSource(md, s, push)
	if limit := md.Spec.MaxBytes; limit != nil && *limit > 0 && !s.Packed && e.Source.Bytes > *limit {
		e.problem("the source has %d bytes, and spec.maxBytes allows %d: raise it, or choose fewer files", e.Source.Bytes, *limit)
	}
	for i := range s.Registries {
		r := estimateRegistry(s, i, push)
		if r.Error != "" {
			e.problem("registry %s cannot be read: %s", r.Reference, r.Error)
		}
		if s.Registries[i].Host == builtin.Host {
			e.note("the built-in registry was not asked: it may have layers of the model already, or too little room")
		}
		e.Registries = append(e.Registries, r)
	}
	e.addClusters(md.Spec.Targets.Clusters, found)
	return e
}

func (e *estimate) problem(format string, args ...any) {
	e.Problems = append(e.Problems, words.OneLine(fmt.Sprintf(format, args...)))
}

func (e *estimate) note(format string, args ...any) {
	e.Notes = append(e.Notes, words.OneLine(fmt.Sprintf(format, args...)))
}

// pushTarget returns the index of the registry into which the model is packed: the first one that has answered. It returns -1
// if there are no registries.
func pushTarget(s *registries.Survey) int {
	for _, i := range s.Order {
		if s.Registries[i].Err == nil {
			return i
		}
	}
	if len(s.Order) == 0 {
		return -1
	}
	return s.Order[0]
}

// hasPart reports whether the registry has answered that it has layer k.
func hasPart(r registries.SurveyRegistry, k int) bool {
	return r.Err == nil && k < len(r.Has) && r.Has[k]
}

func estimateSource(md *v1alpha1.ModelDistribution, s *registries.Survey, push int) sourceEstimate {
	e := sourceEstimate{
		Name: diagnosis.SourceText(&md.Spec.ModelSource), Revision: s.Revision, Packed: s.Packed,
		Listed: s.SourceErr == nil, Layers: len(s.Layers),
	}
	for k, p := range s.Layers {
		e.Files += p.Files
		e.Bytes += p.Bytes
		e.ImageBytes += p.Size
		switch {
		case s.Packed || push >= 0 && hasPart(s.Registries[push], k):
			e.ReusedLayers++
			e.ReusedBytes += p.Size
		case push >= 0 && s.Registries[push].Host == s.SourceHost: // mounted within the registry, and not read
		default:
			e.ReadFiles += p.Files
			e.ReadBytes += p.Bytes
		}
	}
	return e
}

func estimateRegistry(s *registries.Survey, i, push int) registryEstimate {
	r := s.Registries[i]
	e := registryEstimate{Reference: r.Reference, Region: r.Region, By: "copy"}
	from := s.Registries[push].Host
	if i == push {
		from = s.SourceHost
		if from == "" && !s.Packed {
			e.By = "push"
		}
	}
	if r.Err != nil {
		e.Error = words.OneLine(r.Err.Error())
	}
	for k, p := range s.Layers {
		switch {
		case hasPart(r, k):
			e.HasBytes += p.Size
		case from == r.Host && r.Err == nil:
			e.MountBytes += p.Size
		default:
			e.SendBytes += p.Size
		}
	}
	return e
}

func (e *estimate) addClusters(t *v1alpha1.ClusterTargets, found matchingNodes) {
	e.Clusters = clusterEstimate{Chosen: chosenClusters(t), Nodes: []nodeEstimate{}}
	if t == nil || t.PreloadConfig == nil {
		return
	}
	c := &e.Clusters
	c.Preload, c.Tier, c.Match = true, t.PreloadConfig.Tier, labelText(t.PreloadConfig)
	if found.err != nil {
		e.note("the nodes of the kubeconfig's cluster cannot be listed: %v", found.err)
		return
	}
	fit, fitOnDisk := 0, 0
	for _, n := range found.nodes {
		if e.Source.Listed {
			n.Message = missingSpace(n, e.Source.ImageBytes, c.Tier)
			n.Fits = n.Message == ""
		} else {
			n.Message = "the size of the model is unknown"
		}
		if n.Fits {
			fit++
		}
		if missingSpace(n, e.Source.ImageBytes, v1alpha1.TierDisk) == "" {
			fitOnDisk++
		}
		c.Nodes = append(c.Nodes, n)
	}
	slices.SortFunc(c.Nodes, func(a, b nodeEstimate) int { return strings.Compare(a.Name, b.Name) })
	c.Wanted = len(c.Nodes)
	if n := t.PreloadConfig.NodeCount; n != nil {
		c.Wanted = min(c.Wanted, int(*n))
	}
	if !e.Source.Listed || fit >= c.Wanted {
		return
	}
	advice := "choose other nodes with preloadConfig.nodeSelector"
	if fitOnDisk >= c.Wanted {
		advice += ", or set preloadConfig.tier to Disk"
	}
	e.problem("only %d of %d nodes have enough space: %s", fit, c.Wanted, advice)
}

// missingSpace returns why a model of this size does not fit on a node, or "" if it does.
func missingSpace(n nodeEstimate, size int64, tier v1alpha1.Tier) string {
	var missing []string
	if n.DiskBytes < size {
		missing = append(missing, missingText(size, n.DiskBytes, "ephemeral storage"))
	}
	if tier == v1alpha1.TierMemory && n.MemoryBytes < size {
		missing = append(missing, missingText(size, n.MemoryBytes, "memory"))
	}
	return strings.Join(missing, "; ")
}

func missingText(need, have int64, what string) string {
	if have == 0 {
		return "does not report its " + what
	}
	return fmt.Sprintf("needs %s of %s, has %s", words.Bytes(need), what, words.Bytes(have))
}

// chosenClusters returns which clusters the spec chooses.
func chosenClusters(t *v1alpha1.ClusterTargets) string {
	switch {
	case t == nil:
		return "none, only registries"
	case t.AllClusters:
		return "all clusters of the hub, including those added later"
	case t.Selector != nil:
		return "those with the labels " + metav1.FormatLabelSelector(t.Selector)
	}
	names := make([]string, len(t.Names))
	for i, n := range t.Names {
		names[i] = string(n)
	}
	return strings.Join(names, ", ")
}

// labelText returns the labels that a node needs in the format of kubectl's flag -l, or "" for none.
func labelText(p *v1alpha1.PreloadConfig) string {
	var labels []string
	for _, key := range slices.Sorted(maps.Keys(p.NodeSelector)) {
		labels = append(labels, key+"="+string(p.NodeSelector[key]))
	}
	return strings.Join(labels, ",")
}
