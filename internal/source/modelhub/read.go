package modelhub

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"sync"
	"sync/atomic"

	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/internal/traffic/pace"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

const (
	// maxKept is the most bytes of small files that stay in memory between check and packing.
	maxKept = 32 << 20
	// maxLocations is the most files whose URLs, of about 1 KiB each, are kept after they were read.
	maxLocations = 10_000
)

// location says where the bytes of a file are, so that the rate-limited hub is asked only once.
type location struct {
	resolving sync.Mutex
	// url is where the hub's redirects have ended: a signed URL of its storage, or a URL of the hub.
	url     atomic.Pointer[url.URL]
	content atomic.Pointer[[]byte]
}

// hubPath matches the paths at which the hubs serve files, and count requests
// (huggingface/hub-docs/docs/hub/rate-limits.md). The host does not tell, because mirrors redirect to the original hub.
var hubPath = regexp.MustCompile(`/resolve(-cache)?/|/repo$`)

func isStorage(at *url.URL) bool { return !hubPath.MatchString(at.Path) }

var (
	// errInStorage tells download.Read to go on with ranges.
	errInStorage = errors.New("the file is in the model hub's storage")
	// errNoRanges tells it to go on with one request, because each range would bring the file from its start.
	errNoRanges = fmt.Errorf("the model hub's storage ignores ranges: %w", errors.ErrUnsupported)
)

// Open implements publish.Source. It reads a file in the hub's storage with several ranges ahead,
// and any other with one request. An error wraps source.ErrChanged if the hub no longer has the
// commit that was listed.
func (s *Source) Open(
	ctx context.Context, path string, offset int64, caller readahead.Caller,
) (io.ReadCloser, error) {
	options := s.cfg.For(caller)
	d, err := s.newDownload(ctx, options, path, offset, options.Open)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	d.forget = len(s.listed) > maxLocations
	return d, nil
}

// OpenHead opens a file for publish.Check. It does not read ahead in the hub's storage.
func (s *Source) OpenHead(ctx context.Context, path string) (io.ReadCloser, error) {
	if err := s.keepIfSmall(ctx, &s.cfg.Options, path); err != nil {
		return nil, err
	}
	return s.newDownload(ctx, &s.cfg.Options, path, 0, s.cfg.OpenHead)
}

// keepIfSmall reads a file outside the hub's storage into memory, if there is room. Each request for such a file counts
// twice, because Hugging Face redirects to itself. ModelScope sends all of it for each range.
func (s *Source) keepIfSmall(ctx context.Context, options *remote.Options, path string) error {
	d, err := s.newDownload(ctx, options, path, 0, options.OpenHead)
	if err != nil {
		return err
	}
	defer func() { _ = d.Close() }()
	if !d.inGit || d.content.Load() != nil || d.size > maxKept {
		return nil
	}
	if s.keptBytes.Add(d.size) > maxKept {
		s.keptBytes.Add(-d.size)
		return nil
	}
	content := make([]byte, d.size)
	if _, err := io.ReadFull(d, content); err != nil {
		s.keptBytes.Add(-d.size)
		return err
	}
	d.content.Store(&content)
	return nil
}

// KeptBytes returns how much memory the small files take.
func (s *Source) KeptBytes() int64 { return s.keptBytes.Load() }

// OpenRange returns n bytes of a file. If the hub's storage has the file, it requests just these. If that
// ignores ranges, the error of Read is errors.ErrUnsupported.
func (s *Source) OpenRange(
	ctx context.Context, path string, offset, n int64, paused remote.PauseFunc,
) (io.ReadCloser, error) {
	options := s.cfg.OnPause(paused)
	if err := s.keepIfSmall(ctx, options, path); err != nil {
		return nil, err
	}
	d, err := s.newDownload(ctx, options, path, offset, nil)
	if err != nil {
		return nil, err
	}
	if n < 0 || n > d.size-offset {
		return nil, fmt.Errorf("%s has no %d bytes at %d", s.fileName(path), n, offset)
	}
	if content := d.content.Load(); content != nil {
		return io.NopCloser(bytes.NewReader((*content)[offset:][:n])), nil
	}
	untilEnd := remote.File{Name: d.path, Size: offset + n, Errors: s.errorsOf(http.MethodGet, d.atHub), Request: d.requestRange}
	if d.inGit {
		untilEnd.Request = d.requestRest
	}
	return options.OpenStream(ctx, untilEnd, offset), nil
}

// Probe requests the first byte of a file of a commit, and so shows whether the token may read it. The file must
// not be empty. It needs no List.
func (s *Source) Probe(ctx context.Context, commit, path string, paused remote.PauseFunc) error {
	read := func(_ *pace.Watch, answer *http.Response) error {
		_, err := io.ReadFull(answer.Body, make([]byte, 1))
		return err
	}
	return s.getFile(ctx, s.cfg.OnPause(paused), commit, path, "bytes=0-0", read)
}

// download is an open file.
type download struct {
	file
	source     *Source
	atHub      *url.URL
	offset     int64
	reader     io.ReadCloser
	openRanges func() io.ReadCloser // of the storage, from offset on
	openStream func() io.ReadCloser // the same with one request
	forget     bool                 // whether Close drops the URL
}

type openFunc = func(context.Context, remote.File, int64) io.ReadCloser

func (s *Source) newDownload(
	ctx context.Context, options *remote.Options, path string, offset int64, ranges openFunc,
) (*download, error) {
	s.mu.Lock()
	f, ok := s.listed[path]
	commit := s.commit
	s.mu.Unlock()
	switch {
	case !ok:
		return nil, fmt.Errorf("%s was not listed", s.fileName(path))
	case offset < 0 || offset > f.size:
		return nil, fmt.Errorf("%s has %d bytes, none at %d", s.fileName(path), f.size, offset)
	}
	at, err := s.locateAtHub(commit, f.path)
	if err != nil {
		return nil, err
	}
	d := &download{file: f, source: s, atHub: at, offset: offset}
	if content := f.content.Load(); content != nil {
		d.reader = io.NopCloser(bytes.NewReader((*content)[offset:]))
		return d, nil
	}
	by := func(request remote.Request) remote.File {
		return remote.File{Name: f.path, Size: f.size, Errors: s.errorsOf(http.MethodGet, at), Request: request}
	}
	d.reader = options.OpenStream(ctx, by(d.requestFromHub), offset)
	d.openRanges = func() io.ReadCloser { return ranges(ctx, by(d.requestRange), d.offset) }
	d.openStream = func() io.ReadCloser { return options.OpenStream(ctx, by(d.requestRest), d.offset) }
	return d, nil
}

// Read implements io.Reader.
func (d *download) Read(p []byte) (int, error) {
	n, err := d.reader.Read(p)
	if errors.Is(err, errInStorage) {
		d.reader = d.openRanges()
		n, err = d.reader.Read(p)
	}
	if errors.Is(err, errNoRanges) {
		d.reader.Close()
		d.reader = d.openStream()
		n, err = d.reader.Read(p)
	}
	d.offset += int64(n)
	return n, err
}

// Close implements io.Closer.
func (d *download) Close() error {
	err := d.reader.Close()
	if d.forget {
		d.url.Store(nil)
	}
	return err
}

// locate returns the URL of the file. It asks the hub only if it knows none, or only the expired
// one. If the hub then sends the whole file itself, the caller must close that answer.
func (d *download) locate(ctx context.Context, expired *url.URL) (*http.Response, *url.URL, error) {
	d.resolving.Lock()
	defer d.resolving.Unlock()
	if at := d.url.Load(); at != nil && at != expired {
		return nil, at, nil
	}
	// With a Range header, Hugging Face would sign a URL that is valid only for that range.
	toStorage := func(_ http.Header, to *url.URL) bool { return isStorage(to) }
	answer, at, err := d.source.sendRequest(ctx, http.MethodGet, d.atHub, "", toStorage)
	d.url.Store(at)
	return answer, at, err
}

// requestFromHub requests the rest of the file, or returns errInStorage.
func (d *download) requestFromHub(
	ctx context.Context, watch *pace.Watch, offset int64, n int,
) (io.ReadCloser, error) {
	whole, at, err := d.locate(ctx, nil)
	switch {
	case err != nil:
		return nil, err
	case whole != nil && offset == 0:
		return d.bodyOf(watch, whole, 0)
	case whole != nil:
		whole.Body.Close()
	case isStorage(at):
		return nil, errInStorage
	}
	return d.requestRest(ctx, watch, offset, n)
}

// requestRest requests the rest of the file, also from a server that ignores ranges.
func (d *download) requestRest(
	ctx context.Context, watch *pace.Watch, offset int64, n int,
) (io.ReadCloser, error) {
	answer, err := d.sendRange(ctx, offset, n)
	if err != nil {
		return nil, err
	}
	return d.bodyOf(watch, answer, offset)
}

// requestRange requests one of several ranges, or returns errNoRanges.
func (d *download) requestRange(
	ctx context.Context, watch *pace.Watch, offset int64, n int,
) (io.ReadCloser, error) {
	answer, err := d.sendRange(ctx, offset, n)
	if err != nil {
		return nil, err
	}
	if skip, _ := stream.CheckRange(answer, offset, d.size); skip > 0 { // bodyOf returns the error
		answer.Body.Close()
		return nil, errNoRanges
	}
	return d.bodyOf(watch, answer, offset)
}

// sendRange sends the request for a range. If the file's URL has expired, it gets a new one.
func (d *download) sendRange(ctx context.Context, offset int64, n int) (*http.Response, error) {
	span := fmt.Sprintf("bytes=%d-%d", offset, offset+int64(n)-1)
	for expired := (*url.URL)(nil); ; {
		whole, at, err := d.locate(ctx, expired)
		if err != nil {
			return nil, err
		}
		if whole != nil {
			whole.Body.Close()
		}
		answer, _, err := d.source.sendRequest(ctx, http.MethodGet, at, span, nil)
		if err == nil {
			return answer, nil
		}
		_, refused := errors.AsType[*refusal](err)
		if _, temporary := (hubErrors{}).IsTemporary(err); !refused || temporary || expired != nil {
			return nil, err
		}
		expired = at
	}
}

// bodyOf returns the bytes of an answer from offset on.
func (d *download) bodyOf(watch *pace.Watch, answer *http.Response, offset int64) (io.ReadCloser, error) {
	body := watch.Answer(answer, d.source.client)
	skip, err := stream.CheckRange(answer, offset, d.size)
	if err == nil {
		_, err = io.CopyN(io.Discard, body, skip)
	} else {
		err = fmt.Errorf("%w: try again later, or choose another endpoint", err)
	}
	if err != nil {
		body.Close()
		return nil, err
	}
	return body, nil
}
