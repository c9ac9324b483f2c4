package pullapi

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/traffic/tlsbatch"
)

// Blob is a blob that is on disk, or arriving.
type Blob interface {
	// Size returns the length in bytes.
	Size() int64
	// Wait returns when the byte at off has arrived. If off is the blob's size, it waits for the whole blob. The
	// error says why the byte will not arrive.
	Wait(ctx context.Context, off int64) error
	// CopyRange writes the n bytes at off to w as they arrive. It uses a buffer and not sendfile(2), which cannot
	// encrypt: nodes and containerd use TLS.
	CopyRange(ctx context.Context, w io.Writer, off, n int64) error
	// Close ends the use of the blob. Its transfer continues.
	Close()
}

// ArrivingBlob is a Blob that can tell a slow transfer from one that is stuck.
type ArrivingBlob interface {
	Blob
	// Advanced reports whether the byte at off has come closer since the last call. One goroutine at a time may call
	// it, also during Wait and CopyRange.
	Advanced(ctx context.Context, off int64) bool
}

// Manifest is a manifest or an index whose digest was checked.
type Manifest struct {
	MediaType string
	Digest    digest.Digest
	Content   []byte
}

const (
	// AccessHeader says in an answer who may read the manifest: Public or Granted. Without the header, that is not
	// known.
	AccessHeader = "Shoal-Access"
	// Public means everyone.
	Public = "public"
	// Granted means the client whose credentials came with the request.
	Granted = "granted"
	// ClientHeader marks a request that a node sends for a Pod, with the Pod's credentials in the Authorization
	// header. Upstream decides whether that Pod may read the image. The value is ClientToken or ClientLogin.
	ClientHeader = "Shoal-Client"
	// ClientToken means that the Authorization header, if there is one, comes from containerd. The mirror sends a
	// token to upstream, but not a password.
	ClientToken = "1"
	// ClientLogin means that the Authorization header, if there is one, has the user and password of the Pod's Secret.
	ClientLogin = "login"
	// StaleHeader in an answer for containerd says that upstream is down, and that the manifest is the last one that
	// its tag has named.
	StaleHeader = "Shoal-Stale"
	// AwaitedHeader in a HEAD request has the offset of the byte for which a node waits. While the mirror lacks a part
	// of that byte's segment, ReceivedHeader in the answer counts the bytes of the blob that upstream has sent.
	AwaitedHeader, ReceivedHeader = "Shoal-Awaited", "Shoal-Received"
	// ConfirmHeader has the value Confirmed in the answer to a HEAD request if upstream certainly has the blob. A
	// registry that nobody has configured could lie, so it first has to send the whole blob. In a request, the header
	// makes the mirror read the blob now, and wait for it for up to 20 s.
	ConfirmHeader = "Shoal-Confirmed"
	// Confirmed is the value of ConfirmHeader if upstream has the blob.
	Confirmed = "1"
	// WrongBytesHeader in a HEAD request says that the mirror sent wrong bytes of the blob. Then the mirror checks
	// its copy. If the answer has the value Checking, the check has not finished, and the node asks again.
	WrongBytesHeader = "Shoal-Doubt"
	// Checking is the value of WrongBytesHeader while the check runs.
	Checking = "checking"
	// SpareHeader in a HEAD request asks whether the mirror sends a blob that the node's neighbours also have. The
	// answer has the value Idle or Busy if the mirror has the blob.
	SpareHeader = "Shoal-Spare"
	// ForPod and ForPreload are the values of SpareHeader in a request.
	ForPod, ForPreload = "1", "preload"
	// Idle means that the node may read the blob for the next second.
	Idle = "idle"
	// Busy means that other nodes need the mirror.
	Busy = "busy"
)

// ServeBlob answers a GET request with a blob or a part of it. It returns the number of bytes. If the error is a
// *BrokenError, a part was sent. After other errors nothing was sent, and the caller has to answer.
func ServeBlob(w http.ResponseWriter, r *http.Request, d digest.Digest, blob Blob) (int64, error) {
	header, size := w.Header(), blob.Size()
	rangeHeader := r.Header.Get("Range")
	if tag := r.Header.Get("If-Range"); tag != "" && tag != etag(d) {
		rangeHeader = "" // RFC 9110, section 13.1.5
	}
	off, n, partial, err := ParseRange(rangeHeader, size)
	if err != nil {
		header.Set("Content-Range", fmt.Sprintf("bytes */%d", size))
		return 0, err
	}
	// Wait for the first byte before sending the header. Until the header is sent, an error can still set the status.
	if err := blob.Wait(r.Context(), off); err != nil {
		return 0, err
	}
	blobHeader(header, d, n)
	status := http.StatusOK
	if partial {
		header.Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", off, off+n-1, size))
		status = http.StatusPartialContent
	}
	w.WriteHeader(status)
	if err := blob.CopyRange(r.Context(), tlsbatch.Writer(r.Context(), w), off, n); err != nil {
		return 0, &BrokenError{err}
	}
	return n, nil
}

// BrokenError means that the client got only a part of the body. The only way to signal this to the client is to break
// the connection, with panic(http.ErrAbortHandler).
type BrokenError struct{ Err error }

// Error implements error.
func (e *BrokenError) Error() string { return "the body was broken off: " + e.Err.Error() }

// Unwrap returns the cause.
func (e *BrokenError) Unwrap() error { return e.Err }

// HeadBlob answers a HEAD request for a blob of size bytes.
func HeadBlob(w http.ResponseWriter, d digest.Digest, size int64) { blobHeader(w.Header(), d, size) }

// ServeManifest answers a GET or HEAD request with a manifest.
func ServeManifest(w http.ResponseWriter, r *http.Request, m Manifest) {
	header := w.Header()
	header.Set("Content-Type", m.MediaType)
	header.Set("Docker-Content-Digest", m.Digest.String())
	header.Set("Etag", etag(m.Digest))
	if r.Header.Get("If-None-Match") == etag(m.Digest) {
		w.WriteHeader(http.StatusNotModified)
		return
	}
	header.Set("Content-Length", strconv.Itoa(len(m.Content)))
	if r.Method != http.MethodHead {
		_, _ = w.Write(m.Content) // it fails only if the client has hung up
	}
}

func etag(d digest.Digest) string { return `"` + d.String() + `"` }

func blobHeader(header http.Header, d digest.Digest, length int64) {
	header.Set("Content-Type", "application/octet-stream")
	header.Set("Content-Length", strconv.FormatInt(length, 10))
	header.Set("Docker-Content-Digest", d.String())
	header.Set("Accept-Ranges", "bytes")
	header.Set("Etag", etag(d))
}

// CodeUpstream is the error code of a mirror that could not read something from its upstream. The message says why,
// and what to do.
const CodeUpstream = "UPSTREAM"

// WriteError answers with an error document (distribution-spec, "Error codes").
func WriteError(w http.ResponseWriter, status int, code, message string) {
	type item struct {
		Code    string `json:"code"`
		Message string `json:"message"`
	}
	raw, err := json.Marshal(map[string][]item{"errors": {{code, message}}})
	if err != nil {
		raw = []byte(`{"errors":[]}`)
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(raw)))
	w.WriteHeader(status)
	_, _ = w.Write(raw)
}
