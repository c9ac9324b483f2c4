package wire

// NodesReply says which node of a cluster has which model. It is for people: for the web page, shoal status and
// shoal doctor.
type NodesReply struct {
	// Version is the release of the tracker.
	Version string `json:"version,omitempty"`
	// Settled means that all nodes have had time to report since the tracker started. Before that, some may be missing.
	Settled bool `json:"settled,omitempty"`
	// NoDesired means that nobody has written the desired set since the tracker started. Models are then not known.
	NoDesired bool `json:"noDesired,omitempty"`
	// ReuseMS is for how many milliseconds callers should reuse this reply. It grows with the size of the cluster.
	ReuseMS int64 `json:"reuseMS"`
	// RegionNodes is how many nodes and mirrors of all clusters report.
	RegionNodes int `json:"regionNodes,omitempty"`
	// Models are the models of the desired set, and Nodes and Mirrors those that report. All are sorted by name.
	Models  []ModelUse  `json:"models,omitempty"`
	Nodes   []NodeState `json:"nodes,omitempty"`
	Mirrors []NodeState `json:"mirrors,omitempty"`
}

// ModelUse is a model, and the Pods that use it.
type ModelUse struct {
	Name      string `json:"name"`
	Reference string `json:"reference"`
	// Bytes is the size of its layers. It is 0 until a node has read the manifest.
	Bytes int64 `json:"bytes,omitempty"`
	// Pods and WaitingPods are the sums of the nodes that are not silent.
	Pods        int32 `json:"pods,omitempty"`
	WaitingPods int32 `json:"waitingPods,omitempty"`
	// LastUsed is the last time at which a node knows of a Pod, in Unix seconds, or 0.
	LastUsed int64 `json:"lastUsed,omitempty"`
	Received
	// MirrorError is why no mirror can read the image.
	MirrorError string `json:"mirrorError,omitempty"`
	// MirrorReads means that a mirror can. A mirror without a tracker says neither.
	MirrorReads bool `json:"mirrorReads,omitempty"`
	// Earlier is how many nodes have only an earlier version.
	Earlier int32 `json:"earlier,omitempty"`
	// Missing is how many nodes should have it by name, and do not report. It is 0 in Kubernetes.
	Missing      int32  `json:"missing,omitempty"`
	FirstMissing string `json:"firstMissing,omitempty"`
}

// Received has the sums of ModelProgress.RegistryBytes and ModelProgress.PeerBytes, for copies that
// arrive or are complete. A node counts from its peer's start, and only for models that it needs.
type Received struct {
	RegistryBytes int64 `json:"registryBytes,omitempty"`
	PeerBytes     int64 `json:"peerBytes,omitempty"`
}

// Add adds more to r.
func (r *Received) Add(more Received) {
	r.RegistryBytes += more.RegistryBytes
	r.PeerBytes += more.PeerBytes
}

// NodeState is the last report of a node or mirror in a short form.
type NodeState struct {
	Name    string `json:"name"`
	Version string `json:"version,omitempty"`
	// Silent means that it has stopped reporting.
	Silent    bool      `json:"silent,omitempty"`
	Disk      Disk      `json:"disk,omitzero"`
	Throttled string    `json:"throttled,omitempty"`
	Problems  []Problem `json:"problems,omitempty"`
	// Places has one Place for each of NodesReply.Models, such as "MM-A".
	Places string `json:"places,omitempty"`
	// Transfers describe the models that arrive or have failed. See MaxTransfers.
	Transfers []Transfer `json:"transfers,omitempty"`
	// Uses describe the models that Pods use or have used, the largest first. MoreUses means that some
	// are left out: see MaxNodeUses.
	Uses     []NodeUse `json:"uses,omitempty"`
	MoreUses bool      `json:"moreUses,omitempty"`
	Received
	// Flows describe the models that a mirror moves.
	Flows []MirrorFlow `json:"flows,omitempty"`
}

// Place says where a model is on a node. It is one letter, so that 50 models on 1,000 nodes take 50 KB.
type Place byte

// The values of Place.
const (
	PlaceNone     Place = '-' // the node does not have the model, and need not have it
	PlaceWanted   Place = 'W' // the node should fetch it, and has not begun
	PlaceArriving Place = 'A'
	PlaceDisk     Place = 'D' // complete, but not all of it in memory
	PlaceMemory   Place = 'M'
	PlaceFailed   Place = 'F'
	PlaceUnknown  Place = '?' // the node has or should have the model, and has stopped reporting
)

// MaxNodeUses is the maximum number of NodeUses in a NodesReply. Each node gets an equal share, but at least two.
const MaxNodeUses = 20_000

// NodeUse is the Use of a model that is on a node, or has Pods there.
type NodeUse struct {
	// Model is an index into NodesReply.Models.
	Model int   `json:"model"`
	Pods  int32 `json:"pods,omitempty"`
	// LastUsed is as in ModelUse.
	LastUsed int64 `json:"lastUsed,omitempty"`
}

// MaxTransfers is the maximum number of Transfers in a NodesReply. Each node gets an equal share, but at least two.
const MaxTransfers = 10_000

// Transfer is a model that is on its way to a node, or has failed there.
type Transfer struct {
	// Model is an index into NodesReply.Models.
	Model int `json:"model"`
	// These are as in ModelProgress.
	Bytes         int64  `json:"bytes"`
	Total         int64  `json:"total"`
	RegistryBytes int64  `json:"registryBytes,omitempty"`
	PeerBytes     int64  `json:"peerBytes,omitempty"`
	Error         string `json:"error,omitempty"`
	// BytesPerSecond is the rate of the last seconds. SecondsLeft is 0 if there is no estimate.
	BytesPerSecond int64 `json:"bytesPerSecond,omitempty"`
	SecondsLeft    int64 `json:"secondsLeft,omitempty"`
}

// Disk is the file system on which a node stores models. All values are in bytes.
type Disk struct {
	Size int64 `json:"size"`
	Free int64 `json:"free"`
	// Stored is what Shoal has there, or 0 if it is not known. A layer counts once, however many models have it.
	Stored int64 `json:"stored,omitempty"`
	// Room is how much more the node can store. The reserve of --keep-free and the rest of current transfers are subtracted,
	// and models that the node may remove are added. It is negative if the node is over its limits.
	Room int64 `json:"room"`
	// WriteRate is how fast the disk writes, and LinkRate how fast the node's link is, in bytes per second.
	// WriteCache is how many bytes can wait in memory for the disk. Each is 0 if it is not known.
	WriteRate  int64 `json:"writeRate,omitempty"`
	LinkRate   int64 `json:"linkRate,omitempty"`
	WriteCache int64 `json:"writeCache,omitempty"`
	// SmallPages means that Linux does not give the files of models pages of 2 MiB.
	SmallPages bool `json:"smallPages,omitempty"`
}
