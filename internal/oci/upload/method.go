package upload

import (
	"net/http"
	"slices"
	"time"
)

const (
	// firstChunk is the length of the first chunks. Registries on S3 need at least 5 MiB.
	firstChunk = 8 << 20
	// maxChunk is long enough that the wait for an answer costs little at a gigabyte per second.
	maxChunk = 1000 << 20
	// largeBlob is the size from which chunks grow at once.
	largeBlob = 512 << 20
	// chunkTime is how long a chunk should take, and so what an interruption costs. Proxies often end
	// requests after a minute.
	chunkTime = 10 * time.Second
)

// form is a way to send a blob (distribution-spec, "Pushing blobs").
type form int

const (
	// inChunks is a PATCH with Content-Range for each chunk. Google Artifact Registry takes only one
	// (kitops-ml/kitops#777), and ghcr.io none above 4 MiB (ocx-sh/ocx#237).
	inChunks form = iota
	// onePatch is what docker does.
	onePatch
	// onePut is what containerd does. It needs the digest first, which may cost a second read.
	onePut
	forms
)

// method is what is known about the requests that a registry takes.
type method struct {
	refused [forms]bool
	limit   int64 // of a chunk's length
}

// formFor returns the best form for a blob that the registry has not refused.
func (m method) formFor(b Blob) form {
	order := []form{inChunks, onePatch, onePut}
	switch {
	case b.Size < 0 && m.limit == maxChunk: // the other forms need a second read for the size
		order = []form{onePatch, inChunks, onePut}
	case b.Size < 0 || b.Size > min(firstChunk, m.limit):
	case b.Digest != "":
		order = []form{onePut, onePatch, inChunks}
	default:
		order = []form{onePatch, onePut, inChunks}
	}
	return order[slices.IndexFunc(order, func(f form) bool { return !m.refused[f] })]
}

// request describes a request with bytes of a blob.
type request struct {
	form           form
	offset, length int64
}

// evidence is what a registry has shown about chunks during the upload of one blob.
type evidence struct {
	minChunk int64 // as it has announced
	longest  int64 // chunk that it has taken
	appends  bool  // it has taken a chunk after another one
}

// afterRefusal returns the method to try after the registry has rejected a request with status. ok
// is false if there is none. Each step lowers the limit or rules out a form, so the search ends.
func (m method) afterRefusal(r request, status int, seen evidence) (next method, ok bool) {
	usual := max(seen.longest, firstChunk, roundUp(seen.minChunk))
	half := min(m.limit, firstChunk)
	if r.length >= 0 {
		half = min(half, r.length)
	}
	half = half / 2 / Block * Block
	tooLong := status == http.StatusRequestEntityTooLarge
	canHalve := half >= max(Block, seen.minChunk)
	switch {
	case r.form == inChunks && r.length > usual && m.limit > usual:
		m.limit = usual
	case r.form == inChunks && seen.appends:
		return m, false // it has taken such chunks, so the cause is something else
	case tooLong && r.form != inChunks && (r.length < 0 || r.length > usual) && !m.refused[inChunks]:
		m.refused[r.form] = true // which says nothing against chunks
	case tooLong && canHalve && !m.refused[inChunks]:
		m.limit = half // probably a proxy, which would refuse the whole blob, too
	default:
		m.refused[r.form] = true
	}
	if slices.Contains(m.refused[:], false) {
		return m, true
	}
	m.refused[inChunks], m.limit = false, half
	return m, canHalve
}

// nextChunk returns the length for the chunk after one that took some time. sent is what the attempt
// has sent so far. A chunk grows only to less than that, so an interruption costs less than half of
// the work. On a fast link the lengths are 8, 8, 8, 16, 30, 60, ... MiB. After two chunks of a large
// blob, only chunkTime limits them: each one ends with an idle round trip.
func nextChunk(length int64, took time.Duration, sent, size int64) int64 {
	inTime := float64(length) * chunkTime.Seconds() / max(took, time.Millisecond).Seconds()
	most := sent - firstChunk
	if size >= largeBlob && sent >= 2*firstChunk {
		most = maxChunk
	}
	return fitParts(min(int64(inTime), most))
}

// fitParts returns a length of at least firstChunk that suits distribution on S3. It cuts a chunk into
// parts of 10 MiB. After a last part of under 5 MiB it copies the whole upload, which S3 refuses beyond
// 5 GiB (registry/storage/driver/s3-aws/s3.go, writer.Write).
func fitParts(length int64) int64 {
	const part = 10 << 20
	if rest := length % part; rest < part/2 {
		length -= rest
	}
	return max(firstChunk, length/Block*Block)
}

// chunkEnd returns where a chunk from offset ends: at the end of a block, so that there is a mark.
func chunkEnd(offset, length, minChunk, size int64) int64 {
	return min(max((offset+length)/Block*Block, roundUp(offset+minChunk)), size)
}

func roundUp(n int64) int64 { return (n + Block - 1) / Block * Block }
