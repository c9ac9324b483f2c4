// Package transfer fetches layers into the node's store, and sends their pieces to other peers.
//
// Package peer calls it for the layers of models. Package pullthrough calls it for the blobs that containerd requests:
//
//	layer, err := manager.Open(ctx, transfer.Request{Spec: spec, Reference: "registry.example.com/models/qwen3:8b"})
//	...
//	defer layer.Close()
//	err = layer.Wait(ctx) // all pieces are in the store and verified
//
// A layer has one transfer, however many users it has. The transfer takes these steps:
//
//	Manager.Open          get the layer's piece hashes from the tracker or a registry, and make room for it in the store
//	adoptFiles            take over files that the node had before Shoal
//	fetchPieces           fetch leased pieces from the mirror, and all others from peers (package swarm)
//	keepComplete          verify the headers, and the sha256 on request; serve other peers until the last user closes the layer
//
// Layers of ordinary images have no piece hashes in their manifest. They are called raw blobs. The mirror splits a raw
// blob into segments, and computes the piece hashes of each segment as it arrives. Each segment has a swarm of its own
// (segments.go). While no other node wants a blob that containerd pulls, the node reads it without swarms (alone.go).
//
// The node decides in one place that the tracker is lost (contact.go). Until it answers again, transfers get their peers
// from the PeerFinder, and divide the pieces among them.
//
// The package guarantees that a piece counts for a model or another node only when its hash, or the sha256 of its layer,
// matches. A damaged piece is fetched again, and the users of the layer learn about it from Layer.Damages.
package transfer
