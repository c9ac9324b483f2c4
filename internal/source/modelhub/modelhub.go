// Package modelhub is the source for models on Hugging Face and ModelScope, and on mirrors of them.
// The commands, the packing Job and a mirror's shared endpoint call it.
//
// It guarantees the following:
//
//   - All files are of one commit. List finds out to which commit the branch or tag points, and all
//     later requests name this commit.
//   - Each file has the listed length. It has a checksum, which publish.Pack compares, unless its
//     server offers none: usually a sha256, or git's hash for small files of Hugging Face.
//   - The token is sent only to the hub, not to storage servers to which it redirects.
//   - A file costs at most two rate-limited requests, unless one fails or a signed URL expires.
//     A server whose list lacks sizes or checksums is asked more often.
package modelhub

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/egress"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/choice"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/remote"
)

// Config says which files are the model. Only Model is required.
type Config struct {
	// Model is OWNER/NAME.
	Model string
	// Revision is a branch, a tag or a commit. It defaults to the hub's default branch.
	Revision string
	// Endpoint is the address of the hub or of a mirror: a host or a URL. The default scheme is https. If Endpoint is
	// empty, the hub's own address is used.
	Endpoint string
	// Token is an access token. If it is empty, only public models can be read.
	Token string
	// FromSpec means that Token and Endpoint come from a ModelDistribution. Errors then advise no variables.
	FromSpec bool
	// Files chooses among the files of the model.
	Files source.Globs
	remote.Options
}

func (c *Config) setDefaults(h hub) {
	c.Revision = cmp.Or(c.Revision, h.branch)
	c.Endpoint = cmp.Or(c.Endpoint, h.endpoint)
	if !strings.Contains(c.Endpoint, "://") {
		c.Endpoint = "https://" + c.Endpoint
	}
	c.Endpoint = strings.TrimRight(c.Endpoint, "/")
	c.SetDefaults()
}

// hub has what differs between Hugging Face and ModelScope.
type hub struct {
	name, scheme     string
	endpoint, branch string // the defaults of Config
	// tokenEnv and endpointEnv are environment variables that the hub's own tools use.
	tokenEnv, endpointEnv string
	// profileEnv chooses among the stored logins, and overrules tokenEnv. It may be "".
	profileEnv string
	// sites maps the hosts of the hub's web pages to their endpoints.
	sites map[string]string
	// window is the time after which the hub resets its rate limits, or 0 if it is not known.
	window time.Duration
	// storedLogin returns the login that the command loginCommand has stored for an endpoint.
	storedLogin  func(endpoint *url.URL) (login, error)
	loginCommand string
	// prepare adds further headers to a request to the hub. It may be nil.
	prepare func(http.Header)
	// list adds all files of the revision to l, and returns its commit.
	list func(ctx context.Context, s *Source, l *listing) (commit string, err error)
	// fileURL returns the path and query of a file.
	fileURL func(model, commit, path string) string
	// authorize adds the token to the header of a request.
	authorize func(header http.Header, token string)
}

// file is a file as it was listed.
type file struct {
	path     string
	size     int64  // bytes
	checksum string // as in model.File
	inGit    bool   // whether the hub has the file outside its storage
	// oid and etag are the IDs of a server with Hugging Face's API, whatever they mean there.
	oid, etag string
	xetHash   string
	hasSize   bool // whether such a server has listed the size
	*location
}

// outcome gives a Source the methods Advice and LeftOut.
type outcome = choice.Outcome

// Source is a revision of a model. It implements publish.Source.
type Source struct {
	outcome
	hub       hub
	cfg       Config
	root      *url.URL // of Endpoint
	client    *http.Client
	part      string       // the folder or file of the repository that is the model; "" for all of it
	login     login        // the result of hub.storedLogin, if the user has given no token
	keptBytes atomic.Int64 // of all location.content

	mu      sync.Mutex
	commit  string
	listed  map[string]file // by path in the model
	renamed string          // the model's name of today, if the hub redirects to it
	// warnings and unfinished are further results of List.
	warnings, unfinished []string
}

// HuggingFace returns the source for a model on Hugging Face. It sends no requests.
func HuggingFace(cfg Config) (*Source, error) { return newSource(huggingFace, cfg) }

// ModelScope returns the source for a model on ModelScope. It sends no requests.
func ModelScope(cfg Config) (*Source, error) { return newSource(modelScope, cfg) }

// modelName is the same pattern as in the ModelDistribution API.
var modelName = regexp.MustCompile(`^([A-Za-z0-9_][A-Za-z0-9._-]*/)?[A-Za-z0-9_][A-Za-z0-9._-]*$`)

func newSource(h hub, cfg Config) (*Source, error) {
	cfg.setDefaults(h)
	if !modelName.MatchString(cfg.Model) {
		return nil, fmt.Errorf("%s: %q is no model: give it as owner/name, and choose folders in it by include", h.name, cfg.Model)
	}
	if err := cfg.Files.Check(); err != nil {
		return nil, fmt.Errorf("%s: %w", h.name, err)
	}
	root, err := url.Parse(cfg.Endpoint)
	if err != nil || root.Host == "" || root.Scheme != "https" && root.Scheme != "http" || root.User != nil || root.RawQuery != "" {
		return nil, fmt.Errorf("%s: the endpoint is no address: give one such as %s", h.name, h.endpoint)
	}
	if cfg.Token, err = cleanToken(cfg.Token); err != nil {
		return nil, fmt.Errorf("%s: %w", h.name, err)
	}
	return &Source{
		hub: h, cfg: cfg, root: root, listed: map[string]file{},
		client: &http.Client{Transport: egress.Transport{Base: remote.Transport()}, CheckRedirect: func(*http.Request, []*http.Request) error {
			return http.ErrUseLastResponse // sendRequest follows redirects itself
		}},
	}, nil
}

// Close closes idle connections.
func (s *Source) Close() { s.client.CloseIdleConnections() }

// String names the model, its revision and the endpoint.
func (s *Source) String() string {
	return fmt.Sprintf("%s%s@%s at %s", s.hub.scheme, s.cfg.Model, s.cfg.Revision, s.cfg.Endpoint)
}

// Revision returns the commit whose files List has returned, or "" if it is not known.
func (s *Source) Revision() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !isCommit(s.commit) {
		return ""
	}
	return s.commit
}

var commitName = regexp.MustCompile(`^[0-9a-f]{40}([0-9a-f]{24})?$`)

func isCommit(revision string) bool { return commitName.MatchString(revision) }

// List implements publish.Source. It returns an error if a path cannot be in an image, or if no file is left after
// filtering.
func (s *Source) List(ctx context.Context) ([]model.File, error) {
	l := &listing{source: s, choice: choice.ForRemote(s.cfg.Files), files: map[string]file{}}
	commit, err := s.hub.list(ctx, s, l)
	switch {
	case err != nil:
		return nil, err
	case l.all == 0:
		return nil, fmt.Errorf("%s: the model has no files: check that its upload is complete", s)
	case l.inPart == 0:
		return nil, fmt.Errorf("%s: the model has no folder or file %q: check the address", s, s.part)
	case len(l.files) == 0:
		return nil, fmt.Errorf("%s: none of its %d files is one that the patterns choose: check include and exclude%s", s, l.inPart, l.choice.Hint())
	}
	files := make([]model.File, len(l.names))
	for i, name := range l.names {
		f := l.files[name]
		files[i] = model.File{Path: name, Size: f.size, Checksum: f.checksum, Revision: cmp.Or(f.checksum, commit)}
		if f.checksum == "" && !isCommit(commit) {
			files[i].Revision += f.etag // the same name may have other files tomorrow
		}
	}
	s.cfg.Log.Info("the model is read from one commit", "model", s.cfg.Model, "commit", commit)
	s.mu.Lock()
	s.commit, s.listed = commit, l.files
	s.keptBytes.Store(0)
	l.choice.LogTools(s.cfg.Log)
	s.warnings, s.unfinished = l.choice.Warnings(), choice.Unfinished(l.choice, l.files)
	s.mu.Unlock()
	listed := choice.Listed{Files: files, Open: s.OpenHead, Scheme: s.hub.scheme, Name: s.cfg.Model}
	files, err = l.choice.Narrow(ctx, listed, &s.outcome)
	s.warnOfMissingChecksums(files)
	return files, err
}

func (s *Source) warnOfMissingChecksums(files []model.File) {
	unchecked := slices.DeleteFunc(slices.Clone(files), func(f model.File) bool { return f.Checksum != "" || f.Size == 0 })
	if len(unchecked) == 0 {
		return
	}
	largest := slices.MaxFunc(unchecked, func(a, b model.File) int { return cmp.Compare(a.Size, b.Size) })
	s.mu.Lock()
	defer s.mu.Unlock()
	s.warnings = append(s.warnings, fmt.Sprintf("%s has no checksum for %d of %d files, such as %.200q: only their sizes are verified",
		s.cfg.Endpoint, len(unchecked), len(files), largest.Path))
}

// maxPageItems limits the entries of one answer. A mirror may send all files at once.
const maxPageItems = 200_000

// listing is one call of List. It keeps only the files of the model, and limits the others.
type listing struct {
	source      *Source
	choice      *choice.Choice
	names       []string        // in the hub's order
	files       map[string]file // by name
	all, inPart int             // count the files, also those that are left out
	// isWhole keeps every file, for a Snapshot. The files of the commit known need not be listed.
	isWhole bool
	known   string
}

// addPage counts a page before it is requested.
func (l *listing) addPage(token string) error {
	if err := l.choice.AdmitPage(token); err != nil {
		return fmt.Errorf("%s: %w", l.source, err)
	}
	return nil
}

// addEntry takes a file or a folder of the repository.
func (l *listing) addEntry(f file, isFile bool) error {
	if err := l.choice.Admit(f.path, f.checksum, f.oid); err != nil {
		return fmt.Errorf("%s: %w", l.source, err)
	}
	if !isFile {
		return nil
	}
	if l.all++; l.isWhole {
		if l.all > maxSnapshot {
			return fmt.Errorf("%s: %w", l.source, ErrTooManyFiles)
		}
		return l.keep(f.path, f)
	}
	name, ok := l.source.pathOf(f)
	if !ok {
		return nil
	}
	if l.inPart++; !l.choice.AddFile(name) {
		return nil
	}
	if err := model.CheckPath(name); err != nil {
		return fmt.Errorf("%s: %w: leave the file out by exclude", l.source, err)
	}
	return l.keep(name, f)
}

func (l *listing) keep(name string, f file) error {
	if _, twice := l.files[name]; twice || f.size < 0 {
		return fmt.Errorf("%s: the list of files has %q twice, or with a negative size: check the endpoint", l.source, name)
	}
	f.location = new(location)
	l.names, l.files[name] = append(l.names, name), f
	return nil
}

// pathOf returns the path of a file in the model, if it lies in s.part.
func (s *Source) pathOf(f file) (string, bool) {
	switch s.part {
	case "":
		return f.path, true
	case f.path:
		return path.Base(f.path), true
	}
	return strings.CutPrefix(f.path, s.part+"/")
}

// Origins returns the path of a listed file in the repository, for publish.CheckLogins.
func (s *Source) Origins(name string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return []string{s.listed[name].path}
}

// Warnings returns what List has left out although the user may expect it, and what cannot be verified.
func (s *Source) Warnings() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.warnings
}

// Unfinished returns the files that List has left out, but that show an unfinished download.
func (s *Source) Unfinished() ([]string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.unfinished), nil
}
