// Package modelhubtest simulates the model hubs Hugging Face and ModelScope for tests: the lists and the files of models.
//
// It behaves like the hubs in everything that can cause errors in a client. Lists have pages, or are cut off.
// Requests for large files are redirected to signed URLs of an object store, which refuses requests with a token.
// Private and gated models, and missing revisions and files, have the same answers as on the hubs.
//
// Tests commit files, inject faults, and check how many bytes were sent.
package modelhubtest

import (
	"crypto/sha1"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"hash"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/shoal-project/shoal/internal/testkit/faults"
)

// Token is the access token of the only account.
const Token = "hf_THE-TOKEN"

// Config configures the hubs. The zero value is ready to use.
type Config struct {
	// Page is the maximum number of entries on a page of a list of Hugging Face. 0 means 1000, as on the real hub.
	Page int
	// Listen returns the listener of each server. nil means a free port of 127.0.0.1.
	Listen func() net.Listener
	// Faults returns the fault of a request. It is called by many goroutines. nil means no faults.
	Faults func(*http.Request) faults.Fault
	// Habits make Hugging Face behave like another server with its API.
	Habits Habits
}

// Access says who may read a model.
type Access int

// The kinds of access.
const (
	// Public models can be read by everybody.
	Public Access = iota
	// Gated models are visible to everybody, but only some accounts can read the files. Hugging Face also shows the
	// list of files.
	Gated
	// Private models are invisible without the token.
	Private
	// Refused models are gated models that the account cannot read.
	Refused
)

// Server is both hubs and their object store, with the same models. It is safe for concurrent use.
type Server struct {
	// HuggingFace and ModelScope are the URLs of the hubs. Storage is the URL of the object store with the large files.
	HuggingFace, ModelScope, Storage string

	cfg     Config
	servers []*httptest.Server

	mu       sync.Mutex
	models   map[string]*repository
	sent     map[string]*atomic.Int64 // by path
	requests map[string]int64         // by host and kind
	signed   int                      // signed URLs with another number are invalid
}

// repository is a model with all its commits.
type repository struct {
	access  Access
	format  func() hash.Hash  // of git
	refs    map[string]string // commits by branch and tag
	commits map[string]snapshot
}

// snapshot has the files of a commit by path.
type snapshot map[string]entry

// entry is a file.
type entry struct {
	content []byte
	changed string // the last commit that changed it
	sha256  string // in hexadecimal
	size    int64  // that of content, unless the file is stretched
}

// Start starts the hubs without models.
func Start(cfg Config) *Server {
	if cfg.Page == 0 {
		cfg.Page = 1000
	}
	s := &Server{cfg: cfg, models: map[string]*repository{}, sent: map[string]*atomic.Int64{}, requests: map[string]int64{}}
	for _, h := range []struct {
		url     *string
		name    string
		handler func(*faults.Writer, *http.Request)
	}{{&s.HuggingFace, "Hugging Face", s.serveHuggingFace}, {&s.ModelScope, "ModelScope", s.serveModelScope}, {&s.Storage, "storage", s.serveStorage}} {
		server := httptest.NewUnstartedServer(s.withFaults(h.name, h.handler))
		if cfg.Listen != nil {
			server.Listener.Close()
			server.Listener = cfg.Listen()
		}
		server.Start()
		*h.url = server.URL
		s.servers = append(s.servers, server)
	}
	return s
}

// Close stops the hubs.
func (s *Server) Close() {
	for _, server := range s.servers {
		server.Close()
	}
}

// CreateWithSHA256 creates a model whose commits and other hashes of git have 64 digits.
func (s *Server) CreateWithSHA256(model string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.create(model, sha256.New)
}

func (s *Server) create(model string, format func() hash.Hash) *repository {
	s.models[model] = &repository{format: format, refs: map[string]string{}, commits: map[string]snapshot{}}
	return s.models[model]
}

// Commit replaces all files on the model's default branch. It returns the commit.
func (s *Server) Commit(model string, files map[string][]byte) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.models[model]
	if r == nil {
		r = s.create(model, sha1.New)
	}
	sum := r.format()
	fmt.Fprintf(sum, "%s %d", model, len(r.commits))
	commit := hex.EncodeToString(sum.Sum(nil))
	before, now := r.commits[r.refs["main"]], snapshot{}
	for path, content := range files {
		old, ok := before[path]
		if !ok || string(old.content) != string(content) {
			old = entry{content, commit, hexSHA256(content), int64(len(content))}
		}
		now[path] = old
	}
	r.commits[commit] = now
	r.refs["HEAD"], r.refs["main"], r.refs["master"] = commit, commit, commit
	return commit
}

// Tag adds a tag to a commit.
func (s *Server) Tag(model, tag, commit string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.models[model].refs[tag] = commit
}

// Squash replaces all commits of a model by a new one with the same files, and returns that.
func (s *Server) Squash(model string) string {
	s.mu.Lock()
	r := s.models[model]
	files := map[string][]byte{}
	for path, e := range r.commits[r.refs["main"]] {
		files[path] = e.content
	}
	r.refs["main"] = "" // so that all files count as changed
	s.mu.Unlock()
	commit := s.Commit(model, files)
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(r.commits, func(c string, _ snapshot) bool { return c != commit })
	return commit
}

// Mislabel lists a large file of the default branch with the sha256 of other content.
func (s *Server) Mislabel(model, path string, other []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.models[model]
	files := maps.Clone(r.commits[r.refs["main"]]) // requests read the old ones without the lock
	files[path] = entry{files[path].content, files[path].changed, hexSHA256(other), files[path].size}
	r.commits[r.refs["main"]] = files
}

// Stretch makes a large file of the default branch repeat its content up to size bytes. That takes no memory and
// no time, because the file keeps its sha256. So it suits only downloads that are never finished.
func (s *Server) Stretch(model, path string, size int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.models[model]
	files := maps.Clone(r.commits[r.refs["main"]]) // requests read the old ones without the lock
	files[path] = entry{files[path].content, files[path].changed, files[path].sha256, size}
	r.commits[r.refs["main"]] = files
}

// Restrict sets who may read a model.
func (s *Server) Restrict(model string, access Access) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.models[model].access = access
}

// Expire makes all signed URLs so far invalid.
func (s *Server) Expire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.signed++
}

// Sent returns how many bytes of the files with this path were sent, for all models and in all requests.
func (s *Server) Sent(path string) int64 { return s.counter(path).Load() }

// Requests returns the number of requests to "Hugging Face", "ModelScope" and "storage".
func (s *Server) Requests() map[string]int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.requests)
}

func (s *Server) counter(path string) *atomic.Int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sent[path] == nil {
		s.sent[path] = new(atomic.Int64)
	}
	return s.sent[path]
}

// withFaults returns a handler whose answers have the faults of the configuration.
func (s *Server) withFaults(host string, handler func(*faults.Writer, *http.Request)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		s.requests[host]++
		s.mu.Unlock()
		out := &faults.Writer{ResponseWriter: w, Request: r, Counter: new(atomic.Int64)}
		if s.cfg.Faults != nil {
			out.Fault = s.cfg.Faults(r)
		}
		out.Begin()
		w.Header().Set("X-Request-Id", "Root=1-5f3e")
		if out.Fault.Status != 0 {
			maps.Copy(w.Header(), out.Fault.Header)
			out.WriteHeader(out.Fault.Status)
			return
		}
		handler(out, r)
	})
}

// find returns the commit of a revision. known is false if the model does not exist, or is private and the request
// has no token. found is false if the revision does not exist.
func (s *Server) find(r *http.Request, model, revision string) (files snapshot, commit string, access Access, known, found bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := s.models[model]
	if m == nil || m.access == Private && !authorized(r) {
		return nil, "", Public, false, false
	}
	commit = revision
	if named := m.refs[revision]; named != "" {
		commit = named
	}
	for name := range m.commits {
		if len(commit) >= 7 && strings.HasPrefix(name, commit) {
			return m.commits[name], name, m.access, true, true
		}
	}
	return nil, "", m.access, true, false
}

func authorized(r *http.Request) bool { return r.Header.Get("Authorization") == "Bearer "+Token }

// isLarge reports whether a file is in the object store (git-lfs). On the hubs, .gitattributes decides that.
func isLarge(path string) bool {
	return strings.HasSuffix(path, ".safetensors") || strings.HasSuffix(path, ".bin") || strings.HasSuffix(path, ".gguf")
}
