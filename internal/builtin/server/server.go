// Package server is the built-in registry. `shoal registry` runs it.
//
// distribution v3 stores the images and speaks the protocol. This package stands before it, and adds what a registry
// inside a cluster needs:
//
//	access.go        who may read and write which repository
//	version.go       a login changes only its own version
//	signing.go       a login of `shoal sign` only adds signatures
//	reservations.go  an image that does not fit is refused before its upload
//	room.go          the hub learns what deleting some images would free
//	collect.go       what no tag leads to is deleted while the registry runs
//	garbage.go       that needs evidence, and a list that lacks something is none
//	kept.go          what stays for lack of evidence is reported
//	check.go         a person finds damaged images, and frees what was kept (free.go)
//	storage.go       the images are in a volume or in a bucket
//
// It has no credentials for Kubernetes: it asks the hub about each login.
package server

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distribution/distribution/v3/registry/handlers"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/singleflight"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/builtin/bucketstore"
	"github.com/shoal-project/shoal/internal/builtin/distributionapp"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
)

// Config configures a Server.
type Config struct {
	// Dir has the images. It is created if necessary.
	Dir string
	// Room returns how many more bytes may be stored in Dir. It is called often.
	Room func() (int64, error)
	// Bucket has the images instead, unless it is nil. New copies those of Dir there, if that is set.
	Bucket *bucketstore.Config
	// Logins checks user names and passwords.
	Logins Logins
	// Registerer and Log may be nil.
	Registerer prometheus.Registerer
	Log        *slog.Logger
}

// Server is the registry. Run has to run while it serves requests.
type Server struct {
	cfg          Config
	run          string // see builtin.Status
	app          *handlers.App
	layout       layout
	logins       *loginCache
	reservations *reservations
	// links is read-locked by requests that link blobs or manifests, and locked while garbage is collected. Otherwise a
	// request could link a blob of another repository that is being deleted.
	links sync.RWMutex
	// signing is locked from the check of a list of signatures until it is written.
	signing sync.Mutex
	// hasGarbage means that a collection is due, and collectFailed that the last one has failed.
	hasGarbage, collectFailed atomic.Bool
	// changed has the names of the repositories that were written since their last collection.
	changed sync.Map
	// unchecked are repositories in which an earlier run may have left garbage. hasLooseBlobs means
	// that a blob may have lost its last link. links guards both.
	unchecked     []string
	hasLooseBlobs bool
	kept          kept
	// seen are the tags that clients have read.
	seen tagSet
	// Each manifest that is being written holds an element, and so does each chunk for a bucket.
	manifests, chunks chan struct{}
	commits           singleflight.Group // by the path of the upload
}

// maxChunkWrites bounds the memory for uploads to a bucket. Each holds a part of 30 MiB.
const maxChunkWrites = 8

// maxManifestWrites bounds the memory for manifests, which distribution holds whole. Each has up to 4 MiB.
const maxManifestWrites = 4

// New opens the registry's storage. The error wraps format.ErrNewer if a newer release has written it.
func New(ctx context.Context, cfg Config) (*Server, error) {
	if cfg.Bucket == nil && (cfg.Dir == "" || cfg.Room == nil) || cfg.Logins == nil {
		return nil, errors.New("registry: Config needs Logins, and Bucket or Dir and Room")
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	s := &Server{
		cfg: cfg, run: rand.Text(), logins: newLoginCache(cfg.Logins),
		manifests: make(chan struct{}, maxManifestWrites), chunks: make(chan struct{}, maxChunkWrites),
		kept:          kept{in: map[string]garbage{}},
		hasLooseBlobs: true, // a collection may have been interrupted
	}
	open := s.openVolume
	if cfg.Bucket != nil {
		open = s.openBucket
	}
	free, err := open(distributionapp.WithLogger(ctx, cfg.Log))
	if err != nil {
		return nil, err
	}
	if s.reservations, err = loadReservations(ctx, s.layout, free, time.Now()); err != nil {
		return nil, err
	}
	for key := range s.reservations.all { // release 0.4.0 has not recorded its own
		s.noteTag(ctx, key.repository, key.tag)
	}
	if s.unchecked, err = s.layout.repositories(ctx); err != nil { // the others can still be served
		cfg.Log.ErrorContext(ctx, "cannot look for garbage in all repositories", "error", err)
	}
	return s, s.registerMetrics()
}

func (s *Server) registerMetrics() error {
	if s.cfg.Registerer == nil {
		return nil
	}
	room := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "shoal_registry_room_bytes", Help: "How much more the built-in registry may store.",
	}, func() float64 {
		room, _ := s.reservations.room() // 0 if the disk fails
		return float64(max(room, 0))
	})
	kept := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "shoal_registry_kept_bytes", Help: "What seems unused, and stays until a person frees it.",
	}, func() float64 { return float64(s.kept.bytes.Load()) })
	return errors.Join(s.cfg.Registerer.Register(room), s.cfg.Registerer.Register(kept))
}

// Close releases what New has started.
func (s *Server) Close() error { return s.app.Shutdown() }

// refusal is an error with its answer (distribution-spec, "Error codes").
type refusal struct {
	status        int
	code, message string
}

// Error implements error.
func (r *refusal) Error() string { return r.message }

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	err := s.serve(w, r)
	if err == nil {
		return
	}
	refused, ok := errors.AsType[*refusal](err)
	if !ok {
		s.cfg.Log.WarnContext(r.Context(), "a request has failed", "path", r.URL.Path, "error", err)
		refused = &refusal{http.StatusServiceUnavailable, "UNAVAILABLE", err.Error()}
	}
	if refused.status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", `Basic realm="shoal"`)
	}
	pullapi.WriteError(w, refused.status, refused.code, refused.message)
}

// serve answers a request. If it returns an error, nothing was sent yet.
func (s *Server) serve(w http.ResponseWriter, r *http.Request) error {
	ctx := r.Context()
	who, err := s.identify(r)
	if err != nil {
		return err
	}
	to := parseTarget(r)
	if err := who.check(r.Method, to); err != nil {
		return err
	}
	if who.role == "" {
		if err := s.layout.checkVersion(ctx, who.grant, r.Method, to); err != nil {
			return err
		}
	}
	switch to.kind {
	case kindStatus:
		if err := s.layout.checkOwner(ctx); err != nil {
			return err
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(builtin.Status{Run: s.run}) // an error means that the client is gone
		return nil
	case kindImages:
		return s.sendImages(ctx, w)
	case kindCheck:
		return s.serveCheck(w, r)
	case kindRoom:
		return s.serveRoom(w, r)
	case kindReservation:
		return s.serveReservation(w, r, to)
	}
	if r.Method == http.MethodGet && to.blob != "" && s.sendBlob(w, r, to) {
		return nil
	}
	r = r.Clone(distributionapp.WithLogger(r.Context(), s.cfg.Log))
	if isRead(r.Method) {
		s.app.ServeHTTP(w, r)
		if wasFound := w.Header().Get("Docker-Content-Digest") != ""; wasFound && to.tag != "" {
			s.noteTag(ctx, to.repository, to.tag)
		}
		return nil
	}
	limitMount(r, who)
	return s.serveWrite(w, r, who, to)
}

func (s *Server) sendImages(ctx context.Context, w http.ResponseWriter) error {
	names, err := s.layout.images(ctx)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(builtin.Images{Names: names}) // an error means that the client is gone
	return nil
}

func isRead(method string) bool { return method == http.MethodGet || method == http.MethodHead }

// serveWrite passes a request that changes a repository to distribution.
func (s *Server) serveWrite(w http.ResponseWriter, r *http.Request, who caller, to target) error {
	// A bucket may copy a large layer for longer than a client waits. So only a broken body cancels.
	clientLeft := r.Context().Done()
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	defer cancel()
	r = r.WithContext(ctx)
	if r.Method != http.MethodDelete {
		checkRoom := s.reservations.checkRoom
		isSmall := r.ContentLength >= 0 && r.ContentLength <= guardStep
		if isSmall && who.role == certs.Controller && s.reservations.hasRecord(to.repository) {
			checkRoom = func(int64) error { return nil } // the hub saves an image's signatures before it frees the image
		}
		if err := checkRoom(max(r.ContentLength, 0)); err != nil {
			return err
		}
		r.Body = &guardedBody{
			ReadCloser: r.Body, connection: http.NewResponseController(w),
			checkRoom: checkRoom, cancel: cancel,
		}
		s.reservations.noteUse(to.repository, time.Now())
	}
	if slots := s.slotsFor(r, to); slots != nil {
		select {
		case slots <- struct{}{}:
		case <-clientLeft:
			return &refusal{http.StatusServiceUnavailable, "UNAVAILABLE", "too much is being written: try again"}
		}
		defer func() { <-slots }()
	}
	if r.Method != http.MethodPatch { // it only appends to its own upload, and may take hours
		s.links.RLock()
		defer s.links.RUnlock()
	}
	if r.Method == http.MethodPut && listsSignatures(to.tag) {
		next, err := peekSignatureList(r) // before the lock, because a client may be slow
		if err != nil {
			return err
		}
		s.signing.Lock()
		defer s.signing.Unlock()
		if err := s.layout.checkOnlyAdds(ctx, who, to, next); err != nil {
			return err
		}
	}
	if r.Method == http.MethodPut && to.kind == kindUpload {
		s.commitUpload(w, r)
	} else {
		s.app.ServeHTTP(w, r)
	}
	s.noteChange(to.repository)
	if r.Method == http.MethodDelete {
		s.noteGarbage()
	}
	return nil
}

// slotsFor returns what limits such requests, or nil if they need little memory.
func (s *Server) slotsFor(r *http.Request, to target) chan struct{} {
	switch {
	case to.kind == kindManifest:
		return s.manifests
	case s.cfg.Bucket != nil && r.ContentLength != 0:
		return s.chunks
	}
	return nil
}

// commitUpload lets a repeated commit wait for the first one. Its client then finds the blob.
func (s *Server) commitUpload(w http.ResponseWriter, r *http.Request) {
	for served := false; !served; {
		_, _, _ = s.commits.Do(r.URL.Path, func() (any, error) {
			s.app.ServeHTTP(w, r)
			served = true
			return nil, nil
		})
	}
}

const (
	// guardStep is how many bytes of a body are stored between two checks. It has to arrive within guardTime.
	guardStep = 1 << 20
	guardTime = 2 * time.Minute
)

// guardedBody ends an upload that stalls, or that would fill the disk. A reservation cannot prevent that: a node's disk
// has other users, and a client can send more than it has announced.
type guardedBody struct {
	io.ReadCloser
	connection *http.ResponseController
	checkRoom  func(size int64) error
	left       int // until the next check
	// cancel keeps a bucket from storing the rest of a broken body: no part can follow a short one.
	cancel func()
}

// Read implements io.Reader.
func (b *guardedBody) Read(p []byte) (int, error) {
	if b.left <= 0 {
		if err := b.checkRoom(0); err != nil {
			return 0, err
		}
		if err := b.connection.SetReadDeadline(time.Now().Add(guardTime)); err != nil {
			return 0, fmt.Errorf("limit the time of an upload: %w", err)
		}
		b.left = guardStep
	}
	n, err := b.ReadCloser.Read(p)
	b.left -= n
	if errors.Is(err, io.EOF) { // after a restart, distribution hashes the whole upload before it answers
		_ = b.connection.SetReadDeadline(time.Time{}) // it has worked above
	} else if err != nil {
		b.cancel()
	}
	return n, err
}
