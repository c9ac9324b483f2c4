// Package peer is the program on each node. It asks the tracker which models the node should have, fetches
// them, makes their files available, and reports their progress. cmd/shoal runs it.
//
// A model appears only when all of its pieces are verified. A node has no credentials for Kubernetes.
//
// # One download
//
// The desired set, the volumes of Pods and loans to neighbours are demands. Each demand has a task. For a
// Pod, the way is as follows. A preload comes from followDesired, and joins it at updateTasks.
//
//	csi: NodePublishVolume      the kubelet asks for a volume
//	RequestVolume               records it, and wakes followVolumes (channel volumesChanged)
//	updateTasks                 starts a task, which repeats fetchModel after each failure
//	  permission.Gate.Resolve   finds the image, if the node may have it            Resolving
//	  checkSignature            applies the rule of the Pod's namespace, if it has one
//	  room.Manager.Reserve      pins it, and reserves space for all of it
//	  fetchLayers               runs while the repository confirms the layers       Fetching
//	    transfer.Manager.Open   opens one layer, and calls joinSwarm
//	    swarm: coordinator.run  gets leases and peers from the tracker
//	    swarm: fetchLeased      reads leased pieces from the mirror; peers send the rest
//	    swarm: verifier         checks the pieces, which go to store.Blob.WriteAt
//	  keepAvailable             calls Store.MakeAvailable, and repairs the files    Ready
//	AwaitVolume                 wakes (channel taskChanged), checks the files, and pins them
//	csi: Mount                  shows them to the Pod
//
// The first Pods of a model may get its draft instead. drafts.go changes that to the image. draftfiles.go
// lets the controller pack that image from the node's files.
//
// # Parts
//
// This package has the demands, tasks, volumes and reports, and connects these packages:
//
//	transfer     fetches one layer from the mirror and from other peers into the store
//	store        keeps layers on the disk, and exposes their files (internal/store)
//	memory       keeps models in the page cache
//	csi          mounts models into Pods; it calls package peer
//
// The packages below internal know neither Peer nor task. Those that work on all models get a list from
// views.go.
//
//	image        what a reference names
//	permission   whether the node may have an image, and whether that satisfies a signature rule
//	vouch        asks and answers neighbours while no mirror answers
//	room         pins, disk space, and which models leave
//	layers       the open layers of one model, also of an unfinished one, and their turn on the link
//	repair       finds damaged files, and withdraws them
//	containerd/  image volumes, and the ordinary images that containerd pulls
//	state        what outlasts a restart
//	datadir      claims, moves and removes the peer's folder
//	nodereport   what keeps Pods from their models and the node from sharing, and the metrics
//
// # Locks
//
// They are taken in this order: makingRoom in room.Manager, Peer.pinning, mu in repair.Checker, Peer.mu,
// task.mu. The lists of views.go take Peer.mu, so the Manager and the Checker are never called under it.
package peer
