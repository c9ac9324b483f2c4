// Package peer is the program on each node. It asks the tracker which models the node should have, fetches them, makes
// their files available, and reports their progress. cmd/shoal runs it.
//
// Each model has a task, which takes these steps and reports these states:
//
//	resolve         find the image that the reference names                      Resolving
//	reserve         reserve disk space for all of it
//	fetchLayers     fetch the layers (package transfer)                          Fetching
//	confirmLayers   meanwhile, ask the image's own repository whether it has them
//	keepAvailable   make the files visible, and repair them if they change       Ready
//
// check.go looks for changed files before each mount and three times a minute. verify.go hashes everything, rarely.
//
// While no mirror answers, a neighbour that has the model vouches for it, and takes the place of the repository
// (vouched.go, offers.go).
//
// The package only follows the desired set and the volumes of Pods, and connects the other packages:
//
//	peer/transfer     fetches one layer from the mirror and from other peers into the store
//	peer/store        keeps layers on the disk, and exposes their files
//	peer/memory       keeps models in the page cache
//	peer/pullthrough  serves the ordinary images that containerd pulls
//	peer/csi          mounts models into Pods; it calls package peer
//
// A model appears only when all of its pieces are verified. A node has no credentials for Kubernetes.
package peer
