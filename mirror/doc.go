// Package mirror is the registry mirror of a region. It reads each byte of a blob from the upstream registry once,
// however many nodes ask for it together, and forwards the bytes as they arrive.
//
//	node ── GET /v2/... ──> Handler ──> Blob ──> fill ── ranges ──> upstream registry
//	                                     │        │
//	                                     └──reads─┴─writes──> store (disk)
//
// A fill is the transfer of one blob from its upstream to the mirror's disk. The first request for a blob starts its
// fill, and all other requests for the blob share it. If a client asks for a range far ahead, the fill reads that
// range next. A fill continues after its clients have disconnected. After a restart, it resumes with the bytes that
// were synced to disk.
//
// The disk is a cache. A blob for which it has no room passes through a window, which holds only the part that nodes
// are reading. Requests outside the window are forwarded to upstream. All blobs that are not on the disk pass
// in this way while it fails, and small files then stay in memory. The large files of a draft pass through memory,
// unless other models have all of it. Their hashes are saved, so that they continue after a restart.
//
// A request names its upstream by containerd's query parameter ns. The mirror reads only from configured registries,
// and from those that the ModelReplicas of its clusters name.
//
// The mirror guarantees:
//   - A blob counts as complete only after its sha256 has been verified.
//   - A whole blob (status 200) looks complete to the client only if it is intact. The mirror sends the last byte
//     after the check, and breaks the connection if the check fails. If the blob passes through, the check is made for
//     each client, on the bytes that it got.
//   - A part of a blob (status 206) is sent before the check. Nodes compare it with the hashes that the manifest
//     names. A node that gets wrong bytes says so, and the mirror checks its copy.
//   - A node can read the images of its cluster's models, public images, and images that a registry gives to one of
//     the node's Pods.
//
// This package connects the parts, answers HTTP requests, and follows the tracker. The parts are:
//
//	access          who may read what
//	background      work and writes for which no request waits
//	cachedisk       whether the disk fails
//	fill            blobs: their transfer, their eviction, and windows
//	manifests       manifests, tags, and what upstream has let an account read
//	sharedendpoint  the same cache for the clients of Hugging Face and ModelScope
//	upstreams       settings and clients for registries, accounts, and errors
//
// Mirror.Blob and Mirror.Manifest are independent of the HTTP server. Mirror.Handler serves them as the read side of
// the OCI distribution API. The command `shoal mirror` runs New, Run and Handler.
package mirror
