package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"strconv"
	"time"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/prefetch"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/mirror/internal/access"
	"github.com/shoal-project/shoal/mirror/internal/cachedisk"
	"github.com/shoal-project/shoal/mirror/internal/fill"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// Handler serves the read side of the OCI distribution API: /v2/, blobs, manifests, tags and referrers. For nodes it
// also serves the piece hashes of blobs whose manifest has none, and for controllers the route of package prefetch.
func (m *Mirror) Handler() http.Handler { return http.HandlerFunc(m.serve) }

func (m *Mirror) serve(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Docker-Distribution-Api-Version", "registry/2.0")
	var who access.Caller
	if m.cfg.Identify != nil {
		if who.Identity, who.Known = m.cfg.Identify(r); !who.Known || !mayConnect(who.Role) {
			pullapi.WriteError(w, http.StatusForbidden, "DENIED", "this mirror serves the nodes of its fleet: show a node's certificate")
			return
		}
	}
	if r.Method == http.MethodPost && r.URL.Path == prefetch.Path {
		m.servePrefetch(w, r, who)
		return
	}
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", "GET, HEAD")
		pullapi.WriteError(w, http.StatusMethodNotAllowed, "UNSUPPORTED", "this mirror is read-only: push to the registry itself")
		return
	}
	target, err := m.paths.Parse(r.URL.Path)
	if err != nil {
		m.writeError(w, r, target, err)
		return
	}
	if target.Kind == pullapi.Base {
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write([]byte("{}"))
		return
	}
	if who.Known && who.Role != certs.Node {
		pullapi.WriteError(w, http.StatusForbidden, "DENIED", "only nodes read images here, and this is the certificate of "+who.String()+": read the image from its registry")
		return
	}
	name, err := m.upstreamOf(r, who)
	if err == nil {
		err = m.serveTarget(w, r, who, Repository{Upstream: name, Name: target.Repository}, target)
	}
	if err != nil {
		m.writeError(w, r, target, err)
	}
}

// mayConnect reports whether a role may use the mirror at all. Only nodes may read images.
func mayConnect(role certs.Role) bool {
	switch role {
	case certs.Node, certs.Mirror, certs.Client, certs.Controller:
		return true
	}
	return false
}

// upstreamOf returns the name of the upstream that a request is for.
func (m *Mirror) upstreamOf(r *http.Request, who access.Caller) (string, error) {
	version := m.access.Version()
	name, err := m.chooseUpstream(pullapi.Namespace(r))
	if !errors.Is(err, ErrUnknownUpstream) || !who.Known || m.cfg.Tracker == nil || r.Header.Get(pullapi.ClientHeader) != "" {
		return name, err
	}
	// The node may know a new model, and so its registry, before the mirror does. So the mirror asks the tracker before
	// it refuses an unknown registry. It skips this for requests made for a Pod, where unknown registries are normal:
	// containerd tries Shoal first, whichever registry an image is in.
	if _, err := m.awaitDesired(r.Context(), version); err != nil {
		return name, err
	}
	// Also if the images are the same: the registry of a model that is being packed has none yet.
	return m.chooseUpstream(pullapi.Namespace(r))
}

// answerTime is how long a request waits for upstream before the first byte. If the request comes from containerd, a
// timeout makes containerd pull directly from the registry. After a timeout, the upstream request continues, so that
// the next request can use its answer.
const answerTime = 10 * time.Second

// serveTarget sends target to a caller that may read it. If it returns an error, nothing was sent yet.
func (m *Mirror) serveTarget(w http.ResponseWriter, r *http.Request, who access.Caller, repo Repository, target pullapi.Target) error {
	if _, err := m.upstreams.Find(repo.Upstream); err != nil {
		return err
	}
	arrived := time.Now()
	ctx, cancel := context.WithTimeoutCause(r.Context(), answerTime, upstreams.ErrSlow)
	defer cancel()
	pod := access.PodCredentials{Client: r.Header.Get(pullapi.ClientHeader), Authorization: r.Header.Get("Authorization")}
	if pod.Client == "" {
		as, err := m.access.AuthorizeNode(ctx, who, repo, target)
		if err != nil {
			return err
		}
		return m.serveAs(ctx, w, r, who, as, target)
	}
	may, err := m.access.AuthorizePod(ctx, who, pod, repo, target)
	switch {
	case err == nil && may.Challenge != "":
		writeChallenge(w, repo, may.Challenge)
		return nil
	case err == nil && may.Access == "", pod.Client == pullapi.ClientToken && upstreams.Refused(err):
		return errAskRegistry
	case err != nil:
		return err
	}
	w.Header().Set(pullapi.AccessHeader, may.Access)
	if target.Kind != pullapi.Manifests || pod.Client != pullapi.ClientToken {
		return m.serveAs(ctx, w, r, who, may.Repo, target)
	}
	// containerd asks once for each pull, and must get what the registry itself would answer now.
	manifest, isStale, err := m.manifests.ManifestSince(ctx, may.Repo, target.Reference, arrived)
	if err == nil && may.Access == pullapi.Granted {
		err = m.access.AcceptTokenForListed(who, repo, may.Repo, pod.Authorization, manifest)
	}
	if err != nil {
		return err
	}
	if isStale {
		w.Header().Set(pullapi.StaleHeader, "1")
	}
	pullapi.ServeManifest(w, r, manifest)
	return nil
}

// serveAs sends target, which it reads with the account of repo. ctx limits the wait for upstream, but not the transfer
// of a blob.
func (m *Mirror) serveAs(ctx context.Context, w http.ResponseWriter, r *http.Request, who access.Caller, repo Repository, target pullapi.Target) error {
	switch target.Kind {
	case pullapi.Blobs:
		if r.Method == http.MethodHead {
			return m.serveBlobHeader(w, r, who, repo, target)
		}
		node := readerName(r, who)
		m.readers.count(node, 1, time.Now())
		defer func() { m.readers.count(node, -1, time.Now()) }()
		return m.serveBlob(w, r, repo, target)
	case pullapi.Manifests:
		manifest, err := m.Manifest(ctx, repo, target.Reference)
		if err != nil {
			return err
		}
		pullapi.ServeManifest(w, r, manifest)
		return nil
	case pullapi.Tags:
		return m.serveTags(w, r.WithContext(ctx), repo)
	case pullapi.Referrers:
		return m.serveReferrers(w, r.WithContext(ctx), repo, target)
	case pullapi.PieceHashes:
		return m.serveSegments(w, r, repo, target)
	}
	return pullapi.ErrNoRoute
}

// checkAnswerTime is how long the mirror holds the request of a node that reports wrong bytes. The node then asks
// again.
const checkAnswerTime = 20 * time.Second

// serveBlobHeader answers a HEAD request for a blob. With pullapi.WrongBytesHeader, the mirror first checks its copy.
func (m *Mirror) serveBlobHeader(w http.ResponseWriter, r *http.Request, who access.Caller, repo Repository, target pullapi.Target) error {
	d, _ := target.Digest()
	if r.Header.Get(pullapi.WrongBytesHeader) != "" {
		wait, cancel := context.WithTimeout(r.Context(), checkAnswerTime)
		defer cancel()
		err := m.blobs.RecheckBlob(wait, who.Identity, repo, d)
		if wait.Err() != nil {
			w.Header().Set(pullapi.WrongBytesHeader, pullapi.Checking)
		} else if err != nil {
			return err
		}
	}
	size, err := m.Stat(r.Context(), repo, d)
	if err != nil {
		return err
	}
	confirmed, err := m.blobs.ConfirmBlob(r.Context(), repo, d, r.Header.Get(pullapi.ConfirmHeader) != "")
	if err != nil {
		return err
	}
	w.Header().Set(pullapi.ConfirmHeader, map[bool]string{true: pullapi.Confirmed, false: "0"}[confirmed])
	if purpose := r.Header.Get(pullapi.SpareHeader); purpose != "" && m.blobs.Stores(repo, d) {
		w.Header().Set(pullapi.SpareHeader, pullapi.Busy)
		admit := m.readers.admit
		if purpose == pullapi.ForPreload {
			admit = m.readers.admitPreload
		}
		if admit(readerName(r, who), time.Now()) {
			w.Header().Set(pullapi.SpareHeader, pullapi.Idle)
		}
	}
	if off, err := strconv.ParseInt(r.Header.Get(pullapi.AwaitedHeader), 10, 64); err == nil {
		w.Header().Set(pullapi.ReceivedHeader, strconv.FormatInt(m.blobs.Received(repo, d, off), 10))
	}
	pullapi.HeadBlob(w, d, size)
	return nil
}

// serveBlob sends a blob or a part of it. If it returns an error, nothing was sent yet.
func (m *Mirror) serveBlob(w http.ResponseWriter, r *http.Request, repo Repository, target pullapi.Target) error {
	d, _ := target.Digest()
	blob, err := m.Blob(r.Context(), repo, d)
	if err != nil {
		return err
	}
	defer blob.Close()
	_, err = pullapi.ServeBlob(w, r, d, blob)
	if broken, ok := errors.AsType[*pullapi.BrokenError](err); ok {
		if r.Context().Err() == nil {
			m.log.DebugContext(r.Context(), "blob was sent in part only", slog.String("digest", d.String()), slog.Any("error", broken.Err))
		}
		panic(http.ErrAbortHandler) // breaks the connection, so that the client notices the failure
	}
	return err
}

// writeError answers with the HTTP status and the distribution-spec error code for err.
func (m *Mirror) writeError(w http.ResponseWriter, r *http.Request, target pullapi.Target, err error) {
	if r.Context().Err() != nil {
		panic(http.ErrAbortHandler) // the client has hung up
	}
	status, code := statusOf(target.Kind, err)
	if status == http.StatusServiceUnavailable {
		after := 1.0
		if e, ok := errors.AsType[*UpstreamError](err); ok {
			after = max(after, math.Ceil(e.RetryAfter.Seconds()))
		}
		w.Header().Set("Retry-After", strconv.Itoa(int(after)))
	}
	level := slog.LevelDebug
	if status >= http.StatusInternalServerError && m.firstInMinute(err) {
		level = slog.LevelWarn
	}
	m.log.Log(r.Context(), level, "request refused", slog.String("path", r.URL.Path), slog.Int("status", status), slog.Any("error", err))
	pullapi.WriteError(w, status, code, err.Error())
}

// firstInMinute reports whether no failure with the same cause was logged in the last minute. Many requests can fail
// because of one full disk, or one upstream that is down.
func (m *Mirror) firstInMinute(err error) bool {
	cause := "disk"
	if e, ok := errors.AsType[*UpstreamError](err); ok {
		cause = e.Upstream
	}
	now := time.Now()
	_, _, fresh := m.loggedFailures.Get(cause, now)
	if !fresh {
		m.loggedFailures.Put(cause, struct{}{}, now)
	}
	return !fresh
}

// statusOf returns the HTTP status and the distribution-spec error code for err.
func statusOf(kind pullapi.Kind, err error) (status int, code string) {
	unknown := map[pullapi.Kind]string{pullapi.Blobs: "BLOB_UNKNOWN", pullapi.Manifests: "MANIFEST_UNKNOWN", pullapi.PieceHashes: "BLOB_UNKNOWN", pullapi.Tags: "NAME_UNKNOWN"}[kind]
	if unknown == "" {
		unknown = "UNSUPPORTED" // for referrers: oras-go then reads the fallback tag, but not after NAME_UNKNOWN
	}
	if _, denied := errors.AsType[*access.DeniedError](err); denied {
		return http.StatusForbidden, "DENIED"
	}
	if cachedisk.IsFailure(err) {
		return http.StatusServiceUnavailable, pullapi.CodeUpstream
	}
	for _, known := range []struct {
		err    error
		status int
		code   string
	}{
		{errAskRegistry, http.StatusNotFound, unknown},
		{ErrUnknownUpstream, http.StatusNotFound, pullapi.CodeUpstream},
		{pullapi.ErrNoRoute, http.StatusNotFound, "UNSUPPORTED"},
		{pullapi.ErrName, http.StatusBadRequest, "NAME_INVALID"},
		{pullapi.ErrReference, http.StatusBadRequest, "DIGEST_INVALID"},
		{pullapi.ErrRange, http.StatusRequestedRangeNotSatisfiable, "SIZE_INVALID"},
		{registry.ErrTooManyReferrers, http.StatusUnprocessableEntity, "SIZE_INVALID"},
		{ErrWrongBytes, http.StatusBadGateway, "DIGEST_INVALID"},
		{ErrStopped, http.StatusServiceUnavailable, pullapi.CodeUpstream},
		{upstreams.ErrSlow, http.StatusServiceUnavailable, pullapi.CodeUpstream},
		{fill.ErrWindowUnused, http.StatusServiceUnavailable, pullapi.CodeUpstream},
		{fill.ErrNoSpareRoom, http.StatusConflict, pullapi.CodeUpstream},
		{fill.ErrMadeRoom, http.StatusServiceUnavailable, pullapi.CodeUpstream},
		{errTrackerSilent, http.StatusServiceUnavailable, pullapi.CodeUpstream},
		{fill.ErrDamaged, http.StatusServiceUnavailable, pullapi.CodeUpstream},
		{store.ErrNoSpace, http.StatusServiceUnavailable, pullapi.CodeUpstream},
	} {
		if errors.Is(err, known.err) {
			return known.status, known.code
		}
	}
	e, upstream := errors.AsType[*UpstreamError](err)
	switch {
	case !upstream && errors.Is(err, context.DeadlineExceeded):
		return http.StatusServiceUnavailable, pullapi.CodeUpstream
	case !upstream:
		return http.StatusInternalServerError, "UNKNOWN"
	case e.Status == http.StatusNotFound:
		return http.StatusNotFound, unknown
	case e.Status == http.StatusUnauthorized, e.Status == http.StatusForbidden:
		return http.StatusForbidden, "DENIED"
	case e.Status == http.StatusTooManyRequests:
		return http.StatusServiceUnavailable, "TOOMANYREQUESTS"
	case e.Down():
		return http.StatusServiceUnavailable, pullapi.CodeUpstream
	}
	return http.StatusBadGateway, pullapi.CodeUpstream
}

// segmentWait is how long a request waits for a segment that has not arrived yet.
const segmentWait = 20 * time.Second

// serveSegments answers GET /v2/<name>/_shoal/segments/<digest>?from=N with a model.SegmentList. The list is empty if
// the segment does not arrive within segmentWait.
func (m *Mirror) serveSegments(w http.ResponseWriter, r *http.Request, repo Repository, target pullapi.Target) error {
	d, _ := target.Digest()
	if r.URL.Query().Has(pullapi.AloneParameter) {
		return m.serveAlone(w, r, repo, d)
	}
	from, err := strconv.Atoi(r.URL.Query().Get("from"))
	if err != nil {
		return fmt.Errorf("from=%q is not a number: %w", r.URL.Query().Get("from"), pullapi.ErrRange)
	}
	ctx, cancel := context.WithTimeout(r.Context(), segmentWait)
	defer cancel()
	found, err := m.Segments(ctx, repo, d, from)
	if err != nil && (!errors.Is(err, context.DeadlineExceeded) || found.Size == 0) {
		return err
	}
	raw, err := json.Marshal(found)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(raw)))
	_, _ = w.Write(raw) // it fails only if the client has hung up
	return nil
}

// writeChallenge answers that upstream wants a token, with upstream's own challenge.
func writeChallenge(w http.ResponseWriter, repo Repository, challenge string) {
	w.Header().Set("Www-Authenticate", challenge)
	pullapi.WriteError(w, http.StatusUnauthorized, "UNAUTHORIZED", "the registry "+repo.Upstream+" wants a token for "+repo.Name)
}

// errAskRegistry sends containerd to the registry itself.
var errAskRegistry = errors.New("only the registry itself can say whether you may have this: ask it")
