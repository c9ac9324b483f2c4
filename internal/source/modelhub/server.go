package modelhub

import (
	"bufio"
	"context"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/model/choice"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/internal/traffic/pace"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// Server reads whole repositories of one hub for many callers, over the same connections. A mirror's shared endpoint
// uses it. It never uses a stored login, and it repeats only the requests for a file's content.
type Server struct{ base *Source }

// NewServer sends no request. endpoint is as in Config.
func NewServer(which clientcache.Hub, endpoint string, options remote.Options) (*Server, error) {
	h := map[clientcache.Hub]hub{clientcache.HuggingFace: huggingFace, clientcache.ModelScope: modelScope}[which]
	base, err := newSource(h, Config{Model: "none", Endpoint: endpoint, Options: options})
	return &Server{base}, err
}

// Close closes idle connections.
func (v *Server) Close() { v.base.Close() }

// Reader is a revision of a model, as one caller reads it.
type Reader struct {
	// Model has to be a valid name, and Token may be "".
	Model, Revision, Token string
}

func (v *Server) sourceOf(r Reader) *Source {
	s := &Source{hub: v.base.hub, cfg: v.base.cfg, root: v.base.root, client: v.base.client}
	s.cfg.Model, s.cfg.Revision, s.cfg.Token = r.Model, r.Revision, r.Token
	return s
}

// askerOf returns a source that sends each request once. Its caller has a client that cannot wait.
func (v *Server) askerOf(r Reader) *Source {
	s := v.sourceOf(r)
	s.cfg.Retry.Tries = 1
	return s
}

// Snapshot is all files of a revision, sorted by path.
type Snapshot struct {
	// Commit is the revision itself, or a short hash, if the server names no commit.
	Commit string  `json:"commit"`
	Files  []Entry `json:"files"`
}

// Entry is a file of a Snapshot.
type Entry struct {
	Path string `json:"path"`
	Size int64  `json:"size"`
	// Checksum is as in model.File.
	Checksum string `json:"checksum,omitempty"`
	XetHash  string `json:"xet,omitempty"`
}

// maxSnapshot limits the files of a Snapshot, and so its memory.
const maxSnapshot = 100_000

// ErrTooManyFiles means that a revision is too large for a Snapshot.
var ErrTooManyFiles = errors.New("it has more than 100,000 files")

// Snapshot lists a revision. It returns last if that still has the revision's commit. last may be nil.
func (v *Server) Snapshot(ctx context.Context, r Reader, last *Snapshot) (*Snapshot, error) {
	s := v.askerOf(r)
	l := &listing{source: s, choice: choice.ForRemote(source.Globs{}), files: map[string]file{}, isWhole: true}
	if last != nil && isCommit(last.Commit) {
		l.known = last.Commit
	}
	commit, err := s.hub.list(ctx, s, l)
	if err != nil {
		return nil, err
	}
	if commit == l.known {
		return last, nil
	}
	snapshot := &Snapshot{Commit: commit}
	for _, name := range slices.Sorted(maps.Keys(l.files)) {
		f := l.files[name]
		snapshot.Files = append(snapshot.Files, Entry{name, f.size, f.checksum, f.xetHash})
	}
	return snapshot, nil
}

// Get returns the answer to a request of the hub's API. target is its path and query.
func (v *Server) Get(ctx context.Context, r Reader, target string) (body []byte, err error) {
	_, err = v.askerOf(r).getJSON(ctx, target, r.Revision, func(raw []byte) error {
		body = raw
		return nil
	})
	return body, err
}

// Probe requests the first byte of a file of the commit r.Revision, and reports whether the hub sends only that. An
// answer counts only with the file's size, because a proxy may send its login page with status 200.
func (v *Server) Probe(ctx context.Context, r Reader, e Entry) (hasRanges bool, err error) {
	s := v.askerOf(r)
	read := func(_ *pace.Watch, answer *http.Response) error {
		hasRanges = answer.StatusCode == http.StatusPartialContent
		isPage := answer.ContentLength < 0 && strings.HasPrefix(answer.Header.Get("Content-Type"), "text/html")
		if _, err := stream.CheckRange(answer, 0, e.Size); err != nil || isPage {
			return &refusal{host: s.root.Host, status: answer.StatusCode, message: "it has sent something other than the file"}
		}
		_, err := io.ReadFull(answer.Body, make([]byte, 1))
		return err
	}
	err = s.getFile(ctx, &s.cfg.Options, r.Revision, e.Path, "bytes=0-0", read)
	return hasRanges, err
}

// OpenRange returns n bytes of a file, when the first one has arrived. n must not be 0.
// throttled is as in readahead.Caller.
type OpenRange = func(ctx context.Context, offset, n int64, throttled func()) (io.ReadCloser, error)

// Open returns a file of the commit r.Revision. All its ranges together ask the hub once where its storage has the file.
func (v *Server) Open(r Reader, e Entry) OpenRange {
	s, f := v.sourceOf(r), file{path: e.Path, size: e.Size, location: new(location)}
	return func(ctx context.Context, offset, n int64, throttled func()) (io.ReadCloser, error) {
		at, err := s.locateAtHub(r.Revision, e.Path)
		if err != nil {
			return nil, err
		}
		d := &download{file: f, source: s, atHub: at}
		request := func(ctx context.Context, watch *pace.Watch, offset int64, n int) (io.ReadCloser, error) {
			body, err := d.requestFromHub(ctx, watch, offset, n)
			if errors.Is(err, errInStorage) {
				return d.requestRest(ctx, watch, offset, n)
			}
			return body, err
		}
		untilEnd := remote.File{Name: e.Path, Size: offset + n, Errors: s.errorsOf(http.MethodGet, at), Request: request}
		stream := s.cfg.For(readahead.Caller{Throttled: throttled}).OpenStream(ctx, untilEnd, offset)
		begun := bufio.NewReaderSize(stream, 1)
		if _, err := begun.Peek(1); err != nil {
			return nil, errors.Join(err, stream.Close())
		}
		return struct {
			io.Reader
			io.Closer
		}{begun, stream}, nil
	}
}
