package server

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"time"

	v2 "github.com/distribution/distribution/v3/registry/api/v2"
	"github.com/gorilla/mux"
	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/singleflight"
	orasregistry "oras.land/oras-go/v2/registry"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/recent"
)

// target is what a request is about.
type target struct {
	kind       kind
	repository string
	tag        string        // of a reservation or a manifest; "" for a manifest that is named by its digest
	blob       digest.Digest // "" unless it is about a blob with a valid digest
	manifest   digest.Digest // "" unless it is about a manifest that is named by its digest
}

type kind int

const (
	kindUnknown     kind = iota // includes the catalog, which would name the models of all namespaces
	kindBase                    // /v2/
	kindStatus                  // builtin.StatusPath
	kindImages                  // builtin.ImagesPath
	kindCheck                   // builtin.CheckPath
	kindRoom                    // builtin.RoomPath
	kindReservation             // registry.ReservationsPath
	kindManifest
	kindUpload
	kindContent // blobs, and the list of tags
)

var reservationPath = regexp.MustCompile(`^/v2/(.+)/` + registry.ReservationsPath + `([^/]+)$`)

// parseTarget uses distribution's own router, so that both agree on the repository of an odd path.
func parseTarget(r *http.Request) target {
	switch r.URL.Path {
	case builtin.StatusPath:
		return target{kind: kindStatus}
	case builtin.ImagesPath:
		return target{kind: kindImages}
	case builtin.CheckPath:
		return target{kind: kindCheck}
	case builtin.RoomPath:
		return target{kind: kindRoom}
	}
	if parts := reservationPath.FindStringSubmatch(r.URL.Path); parts != nil {
		ref := orasregistry.Reference{Repository: parts[1], Reference: parts[2]}
		if ref.ValidateRepository() != nil || ref.ValidateReferenceAsTag() != nil {
			return target{}
		}
		return target{kind: kindReservation, repository: ref.Repository, tag: ref.Reference}
	}
	var match mux.RouteMatch
	if !v2.Router().Match(r, &match) {
		return target{}
	}
	to := target{repository: match.Vars["name"]}
	switch match.Route.GetName() {
	case v2.RouteNameBase:
		to.kind = kindBase
	case v2.RouteNameManifest:
		to.kind = kindManifest
		if reference := match.Vars["reference"]; !strings.Contains(reference, ":") {
			to.tag = reference
		} else {
			to.manifest = digest.Digest(reference)
		}
	case v2.RouteNameBlobUpload, v2.RouteNameBlobUploadChunk:
		to.kind = kindUpload
	case v2.RouteNameBlob, v2.RouteNameTags:
		to.kind = kindContent
		if d := digest.Digest(match.Vars["digest"]); d.Validate() == nil {
			to.blob = d
		}
	}
	return to
}

// caller is the sender of a request: a component with its certificate, or a login.
type caller struct {
	role  certs.Role // "" for a login
	grant builtin.Grant
}

var errNoLogin = &refusal{
	http.StatusUnauthorized, "UNAUTHORIZED",
	"there is no valid login. Pods get a model through its claim, and shoal distribute uploads one. " +
		"A second shoal distribute, sign or pull for a model ends the login of the first",
}

// identify returns who has sent a request.
func (s *Server) identify(r *http.Request) (caller, error) {
	if id, ok := certs.From(r); ok {
		switch id.Role {
		case certs.Controller, certs.Mirror, certs.Registry:
			return caller{role: id.Role}, nil
		}
	}
	user, password, ok := r.BasicAuth()
	if !ok {
		return caller{}, errNoLogin
	}
	grant, err := s.logins.check(r.Context(), user, password)
	if errors.Is(err, ErrRefused) {
		return caller{}, errNoLogin
	}
	return caller{grant: grant}, err
}

// check returns an error unless the caller may send a request.
func (c caller) check(method string, to target) error {
	var allowed bool
	switch {
	case to.kind == kindUnknown:
		return &refusal{http.StatusNotFound, "UNSUPPORTED", "the built-in registry has no such path"}
	case c.role == certs.Controller:
		allowed = true
	case c.role == certs.Registry: // a command in the registry's own Pod
		allowed = to.kind == kindCheck
	case to.kind == kindBase:
		allowed = isRead(method)
	case c.role == certs.Mirror:
		allowed = isRead(method) && (to.kind == kindManifest || to.kind == kindContent)
	case c.grant.Reads.Repository != "":
		if !isRead(method) || to.repository != c.grant.Reads.Repository {
			return errOnlyReads(c.grant.Reads)
		}
		allowed = true // see checkReading
	case to.repository != "" && to.repository == c.grant.Repository:
		allowed = method != http.MethodDelete || to.kind == kindUpload || to.kind == kindReservation
	}
	if !allowed {
		return &refusal{http.StatusForbidden, "DENIED", "a login is valid only for uploads to the repository of its own ModelDistribution"}
	}
	return nil
}

// limitMount keeps a login from mounting a blob of another repository. The request then starts an ordinary upload,
// whether the blob exists or not.
func limitMount(r *http.Request, who caller) {
	if r.Method != http.MethodPost {
		return
	}
	// distribution would also take the parameters from a form in the body.
	r.Body, r.ContentLength = http.NoBody, 0
	r.Header.Del("Content-Type")
	query := r.URL.Query()
	if from := query["from"]; who.role != certs.Controller && (len(from) != 1 || from[0] != who.grant.Repository) {
		query.Del("from")
	}
	r.URL.RawQuery = query.Encode()
}

// ErrRefused means that a login is wrong, or has ended.
var ErrRefused = errors.New("the login is not valid")

// Logins returns what a login may do. The error is ErrRefused, or says why that is not known.
type Logins func(ctx context.Context, user, password string) (builtin.Grant, error)

const (
	// loginTime is how long a login works after the hub has last confirmed it.
	loginTime = 30 * time.Second
	maxLogins = 1024
	// maxLoginChecks limits the concurrent questions to the hub, which everybody can cause.
	maxLoginChecks = 16
	loginTimeout   = 10 * time.Second
)

// loginCache remembers valid logins, by a hash.
type loginCache struct {
	ask     Logins
	granted *recent.Map[[sha256.Size]byte, builtin.Grant]
	asking  singleflight.Group
	slots   chan struct{}
}

func newLoginCache(ask Logins) *loginCache {
	return &loginCache{
		ask: ask, granted: recent.New[[sha256.Size]byte, builtin.Grant](loginTime, maxLogins),
		slots: make(chan struct{}, maxLoginChecks),
	}
}

func (c *loginCache) check(ctx context.Context, user, password string) (builtin.Grant, error) {
	key := sha256.Sum256([]byte(user + ":" + password))
	if grant, _, fresh := c.granted.Get(key, time.Now()); fresh {
		return grant, nil
	}
	result, err, _ := c.asking.Do(string(key[:]), func() (any, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), loginTimeout) // others may wait for the answer
		defer cancel()
		select {
		case c.slots <- struct{}{}:
			defer func() { <-c.slots }()
		case <-ctx.Done():
			return nil, errors.New("too many logins are being checked: try again")
		}
		grant, err := c.ask(ctx, user, password)
		if err == nil {
			c.granted.Put(key, grant, time.Now())
		}
		return grant, err
	})
	grant, _ := result.(builtin.Grant)
	return grant, err
}

// AskHub returns Logins that ask the hub at address, https://HOST:PORT.
func AskHub(address string, config *tls.Config) Logins {
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
	return func(ctx context.Context, user, password string) (grant builtin.Grant, err error) {
		path, ok := builtin.LoginPath(user)
		if !ok || strings.ContainsFunc(password, func(r rune) bool { return r <= ' ' || r > '~' }) {
			return grant, ErrRefused
		}
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, address+path, http.NoBody)
		if err != nil {
			return grant, err
		}
		req.Header.Set("Authorization", "Bearer "+password)
		resp, err := client.Do(req)
		if err != nil {
			return grant, fmt.Errorf("the hub cannot check the login: see whether Shoal's controller runs: %w", err)
		}
		defer resp.Body.Close()
		switch resp.StatusCode {
		case http.StatusOK:
			return grant, json.NewDecoder(io.LimitReader(resp.Body, 4<<10)).Decode(&grant)
		case http.StatusUnauthorized, http.StatusForbidden, http.StatusGone:
			return grant, ErrRefused
		}
		return grant, fmt.Errorf("the hub cannot check the login: it answers %s", resp.Status)
	}
}
