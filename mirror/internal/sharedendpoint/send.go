package sharedendpoint

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/source/modelhub"
	"github.com/shoal-project/shoal/internal/traffic/tlsbatch"
	"github.com/shoal-project/shoal/mirror/internal/fill"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// These clients compare no checksum, and resume a broken download with a range. So it is not enough to break the
// connection before the last byte of a wrong file: the next answer must not complete that file either.

const (
	// maxPeek is the longest range for which a large file is not fetched. Libraries read the headers of all shards.
	maxPeek = 1 << 20
	// heldBytes are sent one at a time, each after dripTime, while the sha256 is not known. That keeps a client
	// waiting for two hours, although it allows only 10 s of silence.
	heldBytes, dripTime = 4096, 2 * time.Second
	// damageTime is how long after wrong bytes a client that reads ranges in parallel cannot get the last one.
	damageTime = 10 * time.Minute
)

var errDamaged = errors.New("a copy did not have the checksum that the source lists, so nothing of this download can be kept. " +
	"Delete the partial file from your cache, and try again in a few minutes. If this repeats, the file is damaged at the source")

// noteDamage records that clients may have wrong bytes of a file. They can resume after days, and after a restart.
func (e *Endpoint) noteDamage(repository string, sum digest.Digest) {
	e.cfg.Notes.Save("damaged "+repository+sum.String(), strconv.AppendInt(nil, e.cfg.Now().Unix(), 10))
}

// damageOf reports whether noteDamage was ever called for a file, and whether that was within damageTime.
func (e *Endpoint) damageOf(repository string, sum digest.Digest) (ever, recently bool) {
	at, err := strconv.ParseInt(string(e.cfg.Notes.Read("damaged "+repository+sum.String())), 10, 64)
	return err == nil, err == nil && e.cfg.Now().Sub(time.Unix(at, 0)) < damageTime
}

// resumes reports whether the client asks for the rest of the file. Clients that read parts name the end of each.
func (d *download) resumes() bool { return strings.HasSuffix(d.Header.Get("Range"), "-") }

// send answers with a file or a range of it. It has written nothing if it returns an error.
func (e *Endpoint) send(w http.ResponseWriter, d *download, file *fill.File) error {
	asked, size := d.Header.Get("Range"), d.entry.Size
	if tag := d.Header.Get("If-Range"); tag != "" && tag != d.snapshot.model.ETag(d.entry.Path) {
		asked = "" // the client begins again
	}
	off, n, isPartial, err := pullapi.ParseRange(asked, size)
	if err != nil {
		w.Header().Set("Content-Range", "bytes */"+strconv.FormatInt(size, 10))
		w.WriteHeader(http.StatusRequestedRangeNotSatisfiable)
		return nil //nolint:nilerr // that is the answer
	}
	wasDamaged, recently := e.damageOf(d.repository, file.Digest)
	if off > 0 && off+n == size && (recently || wasDamaged && d.resumes()) {
		return errDamaged // not the whole file instead: huggingface_hub 0.36 would append that
	}
	body, err := e.open(d, file, off, n, wasDamaged)
	switch {
	case errors.Is(err, upstreams.ErrWrongBytes), errors.Is(err, fill.ErrDamaged), err != nil && wasDamaged:
		return errDamaged // nobody would check what the source sends
	case err != nil:
		return err
	}
	defer body.Close()
	d.writeHeader(w, off, n, isPartial)
	if err := body.writeTo(d.Context(), w); err != nil {
		e.cfg.Logger.DebugContext(d.Context(), "file was sent in part only", slog.String("model", d.Name), slog.Any("error", err))
		panic(http.ErrAbortHandler) // breaks the connection, so that the client notices
	}
	e.cfg.SentBytes.Add(float64(n))
	return nil
}

// body is a range whose first byte has arrived.
type body interface {
	writeTo(ctx context.Context, w http.ResponseWriter) error
	Close()
}

// open chooses where a range comes from. A file that was damaged never comes from an image, because a tenant can
// write its own images. For the same reason, a part that the client may use at once comes from one only after the check.
func (e *Endpoint) open(d *download, file *fill.File, off, n int64, wasDamaged bool) (body, error) {
	fromSource, isPart := file.OpenRange, n < d.entry.Size && !d.resumes()
	isStored := e.cfg.Blobs.StoresFile(file)
	if isPart && n <= maxPeek && d.entry.Size > maxSmall && !isStored {
		return openDirectly(d, fromSource, off, n)
	}
	ctx, cancel := context.WithDeadline(d.Context(), d.firstByteDeadline())
	defer cancel()
	if d.isStale && isStored { // a slow disk is better than a source that is down
		ctx = d.Context()
	}
	hasImage := !wasDamaged && (!isStored || isPart) && e.preferImage(d, file)
	blob, err := e.cfg.Blobs.OpenFile(ctx, file)
	if err != nil {
		return nil, err
	}
	if hasImage && isPart && !isChecked(d, blob) {
		blob.Close()
		return openDirectly(d, fromSource, off, n)
	}
	if err := blob.Wait(ctx, off); err != nil {
		blob.Close()
		return nil, err
	}
	// CopyRange itself checks a whole file that passes through. For a range of that, the source sends all of it again.
	awaitsCheck := off+n == blob.Size() && (blob.IsStored() || off > 0 && d.resumes())
	return cached{blob, off, n, awaitsCheck}, nil
}

// isChecked waits for the sha256 of a stored file, as long as the client can still get its range from the source.
func isChecked(d *download, blob *fill.Blob) bool {
	ctx, cancel := context.WithDeadline(d.Context(), d.deadline)
	defer cancel()
	return blob.IsStored() && blob.Wait(ctx, blob.Size()) == nil
}

// direct is a range that is read from the source for one client.
type direct struct {
	content io.ReadCloser
	cancel  context.CancelFunc
}

func openDirectly(d *download, open modelhub.OpenRange, off, n int64) (body, error) {
	ctx, cancel := context.WithCancel(d.Context())
	defer time.AfterFunc(time.Until(d.firstByteDeadline()), cancel).Stop()
	content, err := open(ctx, off, n, nil)
	if err != nil {
		cancel()
		return nil, err
	}
	return direct{content, cancel}, nil
}

func (r direct) writeTo(_ context.Context, w http.ResponseWriter) error {
	_, err := io.Copy(w, r.content)
	return err
}

// Close implements body.
func (r direct) Close() {
	r.content.Close()
	r.cancel()
}

// cached is a range of the mirror's copy.
type cached struct {
	*fill.Blob
	off, n int64
	// awaitsCheck sends the last byte only after the sha256 of the whole file was checked.
	awaitsCheck bool
}

func (r cached) writeTo(ctx context.Context, w http.ResponseWriter) error {
	if !r.awaitsCheck {
		return r.CopyRange(ctx, tlsbatch.Writer(ctx, w), r.off, r.n)
	}
	held := min(r.n, heldBytes)
	if r.n > held {
		if err := r.CopyRange(ctx, tlsbatch.Writer(ctx, w), r.off, r.n-held); err != nil {
			return err
		}
	}
	var last bytes.Buffer
	if err := r.CopyRange(ctx, &last, r.Size()-held, held); err != nil {
		return err
	}
	return drip(ctx, w, last.Bytes(), func(ctx context.Context) error { return r.Wait(ctx, r.Size()) })
}

// drip sends the last of the bytes only after awaitCheck has succeeded.
func drip(ctx context.Context, w http.ResponseWriter, last []byte, awaitCheck func(context.Context) error) error {
	for ; len(last) > 1; last = last[1:] {
		wait, cancel := context.WithTimeout(ctx, dripTime)
		err := awaitCheck(wait)
		hasEnded := err == nil || wait.Err() == nil || ctx.Err() != nil
		cancel()
		if hasEnded {
			break
		}
		_, err = w.Write(last[:1])
		if err := errors.Join(err, http.NewResponseController(w).Flush()); err != nil {
			return err
		}
	}
	if err := awaitCheck(ctx); err != nil {
		return err
	}
	_, err := w.Write(last)
	return err
}
