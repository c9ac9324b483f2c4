package sharedendpoint

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strconv"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/source/modelhub"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
	"github.com/shoal-project/shoal/mirror/internal/fill"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

const (
	// maxSmall is the size of the largest file that is cached although its source lists no sha256. It is read into memory
	// first. Hugging Face lists only git's hash for files of up to 10 MB.
	maxSmall = 32 << 20
	// maxWithoutXet is the size of the largest file that huggingface_hub reads by HTTP (constants.py).
	maxWithoutXet = 50_000_000_000
)

var errNoSHA256 = errors.New("the source lists no sha256 for a large file")

// download is a request for a file that its caller may read.
type download struct {
	*request
	snapshot *snapshot
	entry    modelhub.Entry
	// grantedTo is the token with which the source has sent a byte of the file, and hasRanges whether it sent only that.
	grantedTo string
	hasRanges bool
}

func (e *Endpoint) answerFile(w http.ResponseWriter, q *request, s *snapshot) error {
	entry, found := s.find(q.Path)
	d := &download{request: q, snapshot: s, entry: entry}
	switch {
	case !found:
		s.model.RefuseEntry(w, q.Path)
		return nil
	case entry.Size == 0: // the list has told all about it
		d.writeHeader(w, 0, 0, false)
		return nil
	case d.listedSum() == "" && entry.Size > maxSmall:
		return errNoSHA256
	}
	if err := e.authorize(d); err != nil {
		return err
	}
	if q.Method == http.MethodHead {
		d.offerXet(w.Header())
		d.writeHeader(w, 0, entry.Size, false)
		return nil
	}
	sum, err := e.sumOf(d)
	if err != nil {
		return err
	}
	return e.send(w, d, e.fileOf(d, sum))
}

// identity names the content of the file. It stays the same in later commits, unless the source has no checksum.
func (d *download) identity() string {
	return fmt.Sprintf("file %q %d %s", d.entry.Path, d.entry.Size, cmp.Or(d.entry.Checksum, d.snapshot.Commit))
}

// listedSum returns the sha256 that the source lists, or "".
func (d *download) listedSum() digest.Digest {
	if sum := digest.Digest(d.entry.Checksum); sum.Validate() == nil && sum.Algorithm() == digest.SHA256 {
		return sum
	}
	return ""
}

// authorize asks the source for a byte of the file. The lists of gated models are public, and so are some of their files.
func (e *Endpoint) authorize(d *download) (err error) {
	d.hasRanges, d.grantedTo, err = e.probes.decide(d.request, d.repository+d.identity(), func(ctx context.Context, token string, _ bool) (bool, error) {
		hasRanges, err := d.source.server.Probe(ctx, d.reader(d.snapshot.Commit, token), d.entry)
		if token == "" {
			notePublic(e.public, d.repository, d.identity(), hasRanges, err)
		}
		return hasRanges, err
	})
	if isOutage(err) {
		if hasRanges, isPublic := readPublic[bool](e.public, d.repository, d.identity()); isPublic {
			e.noteOutage(d.request, err)
			d.hasRanges = hasRanges
			return nil
		}
	}
	return err
}

// offerXet leads huggingface_hub to the hub's storage for a file that it would otherwise refuse. That client replaces
// the host by its own endpoint, and no other one reads this header.
func (d *download) offerXet(header http.Header) {
	if d.entry.Size > maxWithoutXet && d.entry.XetHash != "" {
		header.Set("X-Xet-Hash", d.entry.XetHash)
		header.Set("X-Xet-Refresh-Route", "https://huggingface.co/api/models/"+d.Name+"/xet-read-token/"+d.snapshot.Commit)
	}
}

// writeHeader begins the answer with the n bytes at off.
func (d *download) writeHeader(w http.ResponseWriter, off, n int64, isPartial bool) {
	d.snapshot.model.DescribeFile(w.Header(), d.entry.Path)
	w.Header().Set("Accept-Ranges", "bytes")
	w.Header().Set("Content-Length", strconv.FormatInt(n, 10))
	if isPartial {
		w.Header().Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", off, off+n-1, d.entry.Size))
		w.WriteHeader(http.StatusPartialContent)
	}
}

// fileOf returns the file as it comes from the source.
func (e *Endpoint) fileOf(d *download, sum digest.Digest) *fill.File {
	account := upstreams.Account(fmt.Sprintf("%x", keyOf("", d.grantedTo)))
	return &fill.File{
		Repo:   upstreams.Repository{Upstream: d.source.address, Name: fmt.Sprintf("%s of %s", d.Name, d.Hub)}.As(account),
		Digest: sum, Info: upstreams.BlobInfo{Size: d.entry.Size, Ranges: d.hasRanges}, Link: d.source.link,
		OpenRange:  d.source.server.Open(d.reader(d.snapshot.Commit, d.grantedTo), d.entry),
		NoteDamage: func() { e.noteDamage(d.repository, sum) },
	}
}

// preferImage lets a file come from a model that the cluster has, and reports whether there is one.
func (e *Endpoint) preferImage(d *download, file *fill.File) bool {
	ctx, cancel := context.WithDeadline(d.Context(), d.deadline)
	defer cancel()
	fromImage, fromSource := e.cfg.FindInImage(ctx, d.repository, file.Digest, d.entry.Size), file.OpenRange
	if fromImage == nil {
		return false
	}
	file.Link, file.Info.Ranges = e.imageLink, true
	file.OpenRange = func(ctx context.Context, off, n int64, throttled func()) (io.ReadCloser, error) {
		if body, err := fromImage(ctx, off, n, throttled); err == nil {
			return body, nil
		}
		return fromSource(ctx, off, n, throttled)
	}
	return true
}

// sumOf returns the sha256 of the file, by which the cache names it.
func (e *Endpoint) sumOf(d *download) (digest.Digest, error) {
	if sum := d.listedSum(); sum != "" {
		return sum, nil
	}
	name := "sha256 " + d.repository + d.identity()
	if sum := digest.Digest(e.cfg.Notes.Read(name)); sum.Validate() == nil {
		return sum, nil
	}
	return e.sums.get(d.Context(), d.firstByteDeadline(), name, d.grantedTo, func(ctx context.Context, _ string, _ digest.Digest) (digest.Digest, error) {
		sum, err := e.storeSmall(ctx, d)
		if err == nil && (d.entry.Checksum != "" || clientcache.IsCommit(d.snapshot.Commit)) { // otherwise the name may get other content
			e.cfg.Notes.Save(name, []byte(sum))
		}
		return sum, err
	})
}

// storeSmall reads and checks a small file, and gives it to the cache.
func (e *Endpoint) storeSmall(ctx context.Context, d *download) (digest.Digest, error) {
	if err := e.smallFiles.Acquire(ctx, d.entry.Size); err != nil {
		return "", err
	}
	defer e.smallFiles.Release(d.entry.Size)
	body, err := e.fileOf(d, "").OpenRange(ctx, 0, d.entry.Size, nil)
	if err != nil {
		return "", err
	}
	defer body.Close()
	content := bytes.NewBuffer(make([]byte, 0, d.entry.Size))
	sum, err := publish.VerifyFile(model.File{Path: d.entry.Path, Size: d.entry.Size, Checksum: d.entry.Checksum}, io.TeeReader(body, content))
	if _, isWrong := errors.AsType[*publish.ChecksumError](err); isWrong {
		e.cfg.Logger.ErrorContext(ctx, "the source has sent a wrong file", slog.String("model", d.Name), slog.Any("error", err))
		return "", errDamaged
	}
	if err != nil {
		return "", err
	}
	file := e.fileOf(d, sum)
	file.Info.Ranges, file.Link = false, e.imageLink // so that the time says nothing about a server
	file.OpenRange = func(_ context.Context, off, n int64, _ func()) (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(content.Bytes()[off:][:n])), nil
	}
	blob, err := e.cfg.Blobs.OpenFile(ctx, file)
	if err != nil {
		return "", err
	}
	defer blob.Close()
	if blob.IsStored() {
		err = blob.Wait(ctx, blob.Size())
	}
	return sum, err
}
