package wire

import (
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/text/problem"
)

// Progress is a report from one node or mirror. The tracker forgets it after two minutes.
type Progress struct {
	Node string `json:"node"`
	// Cluster is the node's cluster, or "" outside of Kubernetes. The tracker sets it in its answers.
	Cluster string `json:"cluster,omitempty"`
	// Models are the models on the node. A mirror reports the desired models of all clusters, and each cluster sees
	// only its own.
	Models []ModelProgress `json:"models"`
	// Unused has the ImageIDs of the cluster's models that are complete on the node, but not in Models.
	// No Pod uses them, and the node does not preload them. A whole draft is listed even if it is in Models:
	// other models may have its reference, and the controller reads its files (DraftsPath).
	Unused []string `json:"unused,omitempty"`
	// Uses are the cluster's models that Pods on the node have mounted, now or earlier, sorted by name.
	Uses []Use `json:"uses,omitempty"`
	// Problems concern the node itself, or Pods on it.
	Problems []Problem `json:"problems,omitempty"`
	// Waits are the downloads for which Pods on the node wait.
	Waits []Wait `json:"waits,omitempty"`
	// Mounts are the volumes of the cluster's models on the node, sorted, and at most MaxMounts.
	Mounts []Mount `json:"mounts,omitempty"`
	// Images are the container images that the node should have. A tracker of 0.6.0 takes them for
	// failed unless FetchesImages is set.
	Images        []ImageProgress `json:"images,omitempty"`
	FetchesImages bool            `json:"fetchesImages,omitempty"`
	// Throttled is why the node slows down its transfers, such as "Pods wait for the CPU". "" means that it does not.
	Throttled string `json:"throttled,omitempty"`
	// Version is the sender's release.
	Version string `json:"version,omitempty"`
	// Disk is the disk of a node. It is zero if it is not known.
	Disk Disk `json:"disk,omitzero"`
	// Flows are the transfers of a mirror, at most MaxFlows.
	Flows []MirrorFlow `json:"flows,omitempty"`
	// Lookups are a mirror's answers: a digest for each DesiredModel.Lookup.
	Lookups map[string]string `json:"lookups,omitempty"`
	// Sender is the process that has sent the report.
	Sender Sender `json:"sender,omitzero"`
	// AgeMS is the age of the report in milliseconds. The tracker sets it in its answers.
	AgeMS int64 `json:"ageMS,omitempty"`
}

// ModelProgress is how far a node is with a model. Byte counts do not include protocol headers.
type ModelProgress struct {
	Name string `json:"name"`
	// Cluster is set in reports from mirrors, which serve several clusters.
	Cluster   string `json:"cluster,omitempty"`
	Reference string `json:"reference"`
	// Digest is the digest of the image that the node has or fetches: of its index, or of its manifest if there is no
	// index. The tag in Reference may point to a different image by now. Digest is "" until the node has resolved the
	// tag.
	Digest        string  `json:"digest,omitempty"`
	State         string  `json:"state"`
	Bytes         int64   `json:"bytes"` // verified bytes, of Total
	Total         int64   `json:"total"`
	RegistryBytes int64   `json:"registryBytes"` // received from the mirror or from an upstream registry
	PeerBytes     int64   `json:"peerBytes"`     // received from peers
	WastedBytes   int64   `json:"wastedBytes"`   // received twice, or wrong
	Seconds       float64 `json:"seconds"`
	// InMemoryBytes is how many bytes of the model's files are in the node's page cache, or -1 if not measured.
	InMemoryBytes int64 `json:"inMemoryBytes"`
	// FileBytes is InMemoryBytes when all of the model is in the page cache, or 0 if not measured. It is less than Total,
	// because layers have headers and padding.
	FileBytes int64  `json:"fileBytes,omitempty"`
	Error     string `json:"error,omitempty"`
	// Stuck is set while the model makes no progress, whatever its State is. It is one word, such as ImageDamaged.
	// Error then has the cause and the remedy.
	Stuck string `json:"stuck,omitempty"`
	// NodeFault means that Error concerns only this node, such as a full disk. Another node may still be able to store
	// the model.
	NodeFault bool `json:"nodeFault,omitempty"`
	// Note is information for people that is not an error.
	Note string `json:"note,omitempty"`
	// HasEarlier means that the model is not ready, and that the node has another image under its name meanwhile.
	HasEarlier bool `json:"hasEarlier,omitempty"`
	// SecondCopy is why containerd has a copy of its own of an image volume, instead of links to the node's files.
	SecondCopy string `json:"secondCopy,omitempty"`
	// Pods is how many volumes of Pods show the model, and WaitingPods how many wait for it. Image volumes do not count.
	Pods        int32 `json:"pods,omitempty"`
	WaitingPods int32 `json:"waitingPods,omitempty"`
}

// Problem is something on a node that a person has to correct.
type Problem struct {
	Reason  string `json:"reason"`  // one word, such as ContainerdConfig
	Message string `json:"message"` // says what to do
	// Needs are the rights for that remedy. They are set together with Pods.
	Needs problem.Needs `json:"needs,omitempty"`
	// ContainerdBefore is set if only versions of containerd before this one have the problem, such as "2.2".
	ContainerdBefore string `json:"containerdBefore,omitempty"`
	// ContainerdSince is set if only this version of containerd and later ones have the problem, such as "2.1".
	ContainerdSince string `json:"containerdSince,omitempty"`
	// Pods is set if Pods do not get their model, or have seen damaged files. It has NAMESPACE/NAME of each, separated
	// by commas. Model is the name of their model, or "" for an inline volume.
	Pods  string `json:"pods,omitempty"`
	Model string `json:"model,omitempty"`
}

// PodNames returns the items of p.Pods.
func (p Problem) PodNames() []string {
	return strings.FieldsFunc(p.Pods, func(r rune) bool { return r == ',' })
}

// Wait tells Pods how far their model is. Unlike a Problem, it asks nobody to correct anything. It changes only every
// few minutes, because each change becomes an Event.
type Wait struct {
	// Model is set for a model of the cluster, and concerns all Pods on the node that have a claim of it. Pod is set
	// for an inline volume, as NAMESPACE/NAME.
	Model string `json:"model,omitempty"`
	Pod   string `json:"pod,omitempty"`
	// Arrived means that the node has the model, and that the kubelet has not asked for it since.
	Arrived bool   `json:"arrived,omitempty"`
	Message string `json:"message"`
}

// MaxWaits is the maximum number of Waits in a report.
const MaxWaits = 24

// Reasons of problems that concern the delivery of all models. The tracker sums them up in RegionStatus.
const (
	ProblemMirrorFull       = "MirrorFull"       // a mirror can store nothing, and only passes blobs on
	ProblemMirrorRefuses    = "MirrorRefuses"    // a full mirror has also refused a blob
	ProblemPeersUnreachable = "PeersUnreachable" // a node cannot connect to other nodes
)

// ProblemCertificate is the reason of a node whose certificate should have been renewed.
const ProblemCertificate = "CertificateExpires"

// A node or mirror is silent after this time without a report.
const NodeSilence, MirrorSilence = 30 * time.Second, 75 * time.Second

// MirrorName is the name of a mirror in Progress. If a region has several mirrors, a slash and the
// mirror's own name follow, as in "mirror/east". Node names contain no slash (certs.ParseIdentity), and the tracker
// refuses a node that is called "mirror".
const MirrorName = "mirror"

// IsMirror reports whether name is the name of a mirror.
func IsMirror(name string) bool { return name == MirrorName || strings.HasPrefix(name, MirrorName+"/") }

// StatusReply contains what has changed in a cluster since a revision. If more than MaxAnswer bytes have changed, the
// rest follows in the next reply.
type StatusReply struct {
	Epoch string `json:"epoch"`
	// Revision is the value to pass as `after` in the next request.
	Revision int64 `json:"revision"`
	// Settled means that all nodes have had time to report since the tracker started, and that the tracker has chosen
	// the nodes to preload. Before that, the counts may be too low.
	Settled bool `json:"settled,omitempty"`
	// Models are the models whose status has changed. Models that left the desired set are not listed.
	Models []ModelStatus `json:"models,omitempty"`
	// Nodes are the nodes whose problems have changed.
	Nodes []NodeProblems `json:"nodes,omitempty"`
	// Region is in every reply, whether or not it has changed.
	Region *RegionStatus `json:"region,omitempty"`
}

// RegionStatus is the state of what all models of a cluster depend on.
type RegionStatus struct {
	// Mirrors is how many mirrors report.
	Mirrors int32 `json:"mirrors,omitempty"`
	// NoMirror means that none does, although the tracker has run long enough to hear from each.
	NoMirror bool `json:"noMirror,omitempty"`
	// FullMirrors report ProblemMirrorFull. IsolatedNodes are the cluster's nodes that report ProblemPeersUnreachable.
	FullMirrors   Reporters `json:"fullMirrors,omitzero"`
	IsolatedNodes Reporters `json:"isolatedNodes,omitzero"`
	// RefusingMirrors report ProblemMirrorRefuses.
	RefusingMirrors Reporters `json:"refusingMirrors,omitzero"`
	// RefusedNodes are the cluster's nodes whose reports exceed the tracker's limit of nodes.
	RefusedNodes Reporters `json:"refusedNodes,omitzero"`
}

// Reporters are the nodes or mirrors that report a problem: how many, and the first one by name.
type Reporters struct {
	Count int32    `json:"count"`
	First NodeNote `json:"first"`
}

// ModelStatus is how far a cluster is with a desired model. Only nodes that report to the tracker count.
type ModelStatus struct {
	Name      string `json:"name"`
	Reference string `json:"reference"`
	// Wanted is how many nodes should have the model. OnDisk of them have it. InMemory of those also have it in the page
	// cache.
	Wanted   int32 `json:"wanted,omitempty"`
	OnDisk   int32 `json:"onDisk,omitempty"`
	InMemory int32 `json:"inMemory,omitempty"`
	// Silent is how many of the wanted nodes have stopped reporting. They do not count as having the model. After two
	// minutes, they do not count as wanted either.
	Silent int32 `json:"silent,omitempty"`
	// Fetching is how many nodes are fetching the model, whether or not they should preload it.
	Fetching int32 `json:"fetching,omitempty"`
	// Failed is how many wanted nodes have failed to get the model, or are stuck. Throttled is how many fetch it slowly
	// because their Pods need the machine. Failures and ThrottledNodes name at most MaxNotes of them.
	Failed         int32      `json:"failed,omitempty"`
	Throttled      int32      `json:"throttled,omitempty"`
	Failures       []NodeNote `json:"failures,omitempty"`
	ThrottledNodes []NodeNote `json:"throttledNodes,omitempty"`
	// SecondCopies are the wanted nodes that report ModelProgress.SecondCopy.
	SecondCopies Reporters `json:"secondCopies,omitzero"`
	// Images is zero if the model names none.
	Images ImagesStatus `json:"images,omitzero"`
	// PodCount is how many Pods use the image, if Name is an EarlierName. Pods names at most MaxNotes of them.
	PodCount int32    `json:"podCount,omitempty"`
	Pods     []string `json:"pods,omitempty"`
	// FailedRequests names at most MaxNotes nodes of DesiredModel.Requested that cannot get the model now.
	FailedRequests []NodeNote `json:"failedRequests,omitempty"`
	// ReadyAt is when the last of the wanted nodes will probably have the model. It is zero if all nodes have it, or if
	// there is no estimate.
	ReadyAt time.Time `json:"readyAt,omitzero"`
	// HoldersRevision changes whenever the lists in Holders change. The controller then has to request the Holders again.
	// The value has no other meaning.
	HoldersRevision string `json:"holders,omitempty"`
	// MirrorState is Ready if the region's mirror can read the image, Failed if it cannot (MirrorError says why), and ""
	// until a mirror has reported it. It is also Failed if the region has no mirror.
	MirrorState string `json:"mirrorState,omitempty"`
	MirrorError string `json:"mirrorError,omitempty"`
}

// NodeNote is a message about a node.
type NodeNote struct {
	Node    string `json:"node"`
	Message string `json:"message"`
	// Reason is ModelProgress.Stuck, or "".
	Reason string `json:"reason,omitempty"`
}

// NodeProblems lists all problems and waits of a node. An empty list means that they have ended.
type NodeProblems struct {
	Node     string    `json:"node"`
	Problems []Problem `json:"problems,omitempty"`
	Waits    []Wait    `json:"waits,omitempty"`
	// Images is how far the node is with its Desired.PodImages.
	Images []ImageProgress `json:"images,omitempty"`
}

// Holders lists all nodes that have a model and still report, whether or not they should preload it. Each node is in
// one list.
type Holders struct {
	InMemory []string `json:"inMemory,omitempty"`
	OnDisk   []string `json:"onDisk,omitempty"` // and not in memory
}
