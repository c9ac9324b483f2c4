// Package fill brings blobs from upstreams to the mirror's readers. Package mirror calls it for each request for a blob,
// and lists its guarantees.
//
// All readers of a blob share one fill, which is of one of two kinds:
//
//	stored    the whole blob is written to the store, and stays until it is evicted
//	passing   the disk has no room or fails, or the blob is a draft's, and the blob moves through a window (ADR 18)
//
// Where to find what:
//
//	blob.go, fill.go              open and read a blob; the life of a fill
//	fetch.go                      read ranges from upstream, for both kinds
//	file.go                       blobs of the shared endpoint, which come from no registry
//	plan.go                       which range of a stored blob comes next
//	eviction.go, fullness.go      make room on the disk, or say that there is none
//	diskfailure.go                what follows an error of the disk
//	passing.go, window*.go        passing blobs; windowplan.go has the rules
//	draft.go, draftmemory.go      the files of drafts, which pass through memory, and how models share it
//	draftprogress.go, records.go  what a restart keeps of those files
//	confirm.go, recheck.go        whether upstream has a blob, and whether the copy is intact
//	postpone.go                   when the sha256 of a stored blob waits
//	segments.go                   piece hashes for blobs of ordinary images
//	alone.go                      whether a node needs those hashes
//	flows.go                      whether upstream or the disk sets the pace
package fill
