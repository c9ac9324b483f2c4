package swarm

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/traffic/tlsbatch"
)

// This file sends the files of drafts to the controller of the node's cluster, which packs them (wire.DraftsPath).
// It also keeps controllers from everything else on the port.

// maxDraftFiles is how many files a node sends at the same time. They have their own slots, because a file
// takes minutes, and neighbours must not wait that long for pieces.
const maxDraftFiles = 64

// DraftFile is an open file of a draft.
type DraftFile interface {
	io.ReaderAt
	io.Closer
	Size() int64
}

// OpenDraftFile opens a file of the draft whose reference has this wire.ImageID. Both strings come from
// the network. It fails unless the node has the whole draft.
type OpenDraftFile func(ctx context.Context, id, path string) (DraftFile, error)

// OfferDrafts lets the controller read the files that open returns.
func (c *Client) OfferDrafts(open OpenDraftFile) { c.ranges.openDraft.Store(&open) }

// SentOfDrafts returns how many bytes the node has sent to the controller.
func (c *Client) SentOfDrafts() int64 { return c.ranges.sentOfDrafts.Load() }

// caller is the other end of an accepted connection. Without TLS, it is the zero value, and may do everything.
type caller struct {
	id    certs.Identity
	isTLS bool
}

type callerKey struct{}

// callerOf returns the caller of a connection whose handshake is complete.
func callerOf(conn net.Conn) caller {
	if started, ok := conn.(*startedConn); ok {
		conn = started.Conn
	}
	secure, ok := conn.(*tlsbatch.Conn)
	if !ok {
		return caller{}
	}
	who := caller{isTLS: true}
	if chains := secure.ConnectionState().VerifiedChains; len(chains) > 0 {
		who.id, _ = certs.Of(chains[0][0]) // a certificate without a role may do nothing
	}
	return who
}

func (c caller) mayShare() bool {
	return !c.isTLS || c.id.Role == certs.Node || c.id.Role == certs.Mirror
}

func (z *rangeTransfer) mayReadDrafts(c caller) bool {
	return !c.isTLS || c.id.Role == certs.Controller && c.id.Cluster == z.cluster()
}

// onlyFor refuses the callers for which may returns false.
func onlyFor(may func(caller) bool, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if who, ok := r.Context().Value(callerKey{}).(caller); !ok || !may(who) {
			http.Error(w, "pieces are for nodes, and drafts for the controller of this node's cluster", http.StatusForbidden)
			return
		}
		next(w, r)
	}
}

// sendDraftFile handles the request of the controller.
func (z *rangeTransfer) sendDraftFile(w http.ResponseWriter, r *http.Request) {
	select {
	case z.draftSlots <- struct{}{}:
		defer func() { <-z.draftSlots }()
	case <-r.Context().Done():
		return
	}
	open := z.openDraft.Load()
	if open == nil {
		http.Error(w, "the peer is starting: ask again", http.StatusServiceUnavailable)
		return
	}
	file, err := (*open)(r.Context(), r.PathValue("id"), r.URL.Query().Get("path"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	defer file.Close()
	off, ok := beginFile(w, r.Header.Get("Range"), file.Size())
	if !ok || r.Method == http.MethodHead {
		return
	}
	if err := z.sendSpan(w, r, span{file, off, file.Size()}, &z.sentOfDrafts); err != nil {
		panic(http.ErrAbortHandler) // the controller sees the break, and continues at its offset
	}
}

// beginFile answers a Range header, which may be empty. It returns the offset of the body, if one follows.
func beginFile(w http.ResponseWriter, wanted string, size int64) (off int64, ok bool) {
	status := http.StatusOK
	if wanted != "" {
		off, _ = strconv.ParseInt(strings.Trim(wanted, "bytes=-"), 10, 64) // the next line finds errors
		if wanted != fmt.Sprintf("bytes=%d-", off) || off >= size {
			http.Error(w, "want a range bytes=OFFSET- within the file", http.StatusRequestedRangeNotSatisfiable)
			return 0, false
		}
		status = http.StatusPartialContent
		w.Header().Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", off, size-1, size))
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", strconv.FormatInt(size-off, 10))
	w.WriteHeader(status)
	return off, true
}
