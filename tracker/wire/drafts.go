package wire

// DraftsPath is where a controller finds and reads a draft. {id} is the ImageID of its reference.
//
//	tracker             GET {id}              DraftHolders
//	a node's Addr       GET {id}/file?path=   the file, or with "Range: bytes=OFFSET-" its rest
const DraftsPath = "/v1/drafts"

// DraftHolders names live nodes of the caller's cluster that have all files of a draft.
type DraftHolders struct {
	// Addrs has the Sender.Addr of at most MaxPeers nodes, in any order.
	Addrs []string `json:"addrs,omitempty"`
}
