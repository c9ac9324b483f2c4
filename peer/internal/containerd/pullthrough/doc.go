// Package pullthrough serves the ordinary images that the node's containerd pulls. Package endpoint calls it for each
// request.
//
// Blobs come from the node's store, or from the mirror and other peers while they arrive:
//
//	GET blob -> ask its registry whether the client may read it (confirm.go)
//	         -> read it from the store, if the store has it     (read.go)
//	         -> or fetch it, and send each piece as it arrives  (arriving.go)
//	         -> say whether it is slow or stuck                 (progress.go)
//	         -> later give up the second copy (release.go)
//
// The package guarantees that containerd gets a blob only if the blob's registry gives it to the same client, and never
// receives all bytes of a wrong blob.
//
// A layer of a model whose sha256 is still unknown takes the second way, although nothing is fetched. Its transfer
// computes the sha256 once for all readers, and continues if they leave.
//
// containerd keeps every blob in its own content store. So when nobody has read the node's copy for a while, the copy
// is either replaced by a link to containerd's file or removed.
package pullthrough
