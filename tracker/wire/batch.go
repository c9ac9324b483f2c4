package wire

// MaxBatch is the maximum number of blobs that one request adds to a BatchAnnounce.
const MaxBatch = 1024

// BatchAnnounce stands for one Announce with Complete for each of its blobs. A node with 50 models
// is in hundreds of swarms, and would otherwise send a hundred requests a second while it is idle.
type BatchAnnounce struct {
	// These fields are as in Announce.
	Node  string `json:"node"`
	Addr  string `json:"addr"`
	Zone  string `json:"zone,omitempty"`
	Rack  string `json:"rack,omitempty"`
	Epoch string `json:"epoch,omitempty"`

	Blobs []CompleteBlob `json:"blobs"`
}

// CompleteBlob is a blob of which a node has all pieces.
type CompleteBlob struct {
	// Key is a Key in its text form.
	Key string `json:"key"`
	// Size is in bytes.
	Size int64 `json:"size"`
}
