package access

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/mirror/internal/manifests"
	"github.com/shoal-project/shoal/mirror/upstreams"
	"github.com/shoal-project/shoal/tracker/wire"
)

// acceptedToken is a token that upstream accepted for one manifest or blob of a repository. It may not be valid for
// others.
type acceptedToken struct {
	repo  upstreams.Repository
	path  string // manifests/REFERENCE or blobs/DIGEST
	token [sha256.Size]byte
}

const (
	// tokenAcceptedFor is how long the mirror accepts a token without showing it to upstream again. During this time, a
	// token that was revoked or has expired still works here.
	tokenAcceptedFor = time.Minute
	// maxAcceptedTokens limits the memory that clients can use.
	maxAcceptedTokens = 1 << 14
)

// PodCredentials are the credentials in a request that a node sends for a Pod. client is pullapi.ClientLogin if
// authorization has the login of the Pod's Secret, and pullapi.ClientToken if containerd sent it.
type PodCredentials struct{ Client, Authorization string }

// Decision says how a Pod may read something.
type Decision struct {
	Repo      upstreams.Repository // with the account that the mirror uses
	Access    string               // pullapi.Public or pullapi.Granted, or "" if the Pod may not read it
	Challenge string               // see tokenResult
}

// tokenResult says whether upstream accepts a client's token.
type tokenResult struct {
	accepted bool
	// challenge is upstream's WWW-Authenticate header, if the client should see it. It says where to get a token, or
	// why the client's token is refused.
	challenge string
}

const bearer = "Bearer "

// AuthorizePod decides whether a Pod may read target. Only the registry's answer to that Pod counts, not what the
// mirror or the node's cluster may read.
func (c *Checker) AuthorizePod(ctx context.Context, who Caller, pod PodCredentials, repo upstreams.Repository, target pullapi.Target) (Decision, error) {
	if target.Kind == pullapi.Referrers && pod.Client != pullapi.ClientLogin {
		return Decision{}, nil // containerd asks the registry
	}
	user, password, hasLogin := parseBasicAuth(pod.Authorization)
	var loginErr error
	if pod.Client == pullapi.ClientLogin && hasLogin {
		as := repo.As(c.cfg.Logins.AccountFor(upstreams.PodPrefix, wire.Login{Username: user, Password: password}, time.Now()))
		if loginErr = c.checkReadable(ctx, as, target); loginErr == nil {
			return Decision{Repo: as, Access: pullapi.Granted}, nil
		}
	}
	publicErr := c.checkReadable(ctx, repo.As(upstreams.Anonymous), target)
	if publicErr == nil {
		return Decision{Repo: repo.As(upstreams.Anonymous), Access: pullapi.Public}, nil
	}
	if e, ok := errors.AsType[*upstreams.UpstreamError](publicErr); pod.Client == pullapi.ClientLogin || !ok || e.Down() {
		if _, isList := signedManifest(target); isList && upstreams.Refused(loginErr) &&
			upstreams.HasStatus(publicErr, http.StatusNotFound) {
			return Decision{}, publicErr // a public image may lack cosign's tag, whatever the Pod's login is
		}
		return Decision{}, cmp.Or(loginErr, publicErr)
	}
	token, err := c.checkToken(ctx, repo, pathOf(target), pod.Authorization)
	if err != nil || !token.accepted {
		return Decision{Challenge: token.challenge}, err
	}
	// The mirror reads the image with the credentials that it has for this repository. If they are not enough,
	// containerd asks the registry.
	as := repo
	if desired, _ := c.desired.imagesOf(&who.Cluster, repo); len(desired) > 0 {
		as = repo.As(c.refusedLast(ctx, repo, desired, target)[0].account)
	}
	if d, ok := target.Digest(); ok {
		c.podReads.Put(podRead{who.Identity, repo, d}, as.Account(), time.Now())
	}
	return Decision{Repo: as, Access: pullapi.Granted}, nil
}

// checkToken asks upstream whether a client with this Authorization header may read something that is not public. A
// bearer token is forwarded to upstream. If upstream accepts the token, the mirror remembers only its hash. Passwords
// are not accepted. If a registry requires a password, the client has to ask that registry directly.
func (c *Checker) checkToken(ctx context.Context, repo upstreams.Repository, path, authorization string) (tokenResult, error) {
	if authorization != "" && !strings.HasPrefix(authorization, bearer) {
		return tokenResult{}, nil
	}
	key := acceptedToken{repo, path, sha256.Sum256([]byte(authorization))}
	now := time.Now()
	if _, _, fresh := c.acceptedTokens.Get(key, now); fresh {
		return tokenResult{accepted: true}, nil
	}
	up, err := c.cfg.Upstreams.Find(repo.Upstream)
	if err != nil {
		return tokenResult{}, err
	}
	status, challenge, err := up.Quick.TryToken(ctx, repo, path, authorization)
	if err == nil && status/100 == 3 && strings.HasPrefix(path, "blobs/") && authorization != "" {
		// Many registries redirect to an object store, but some redirect clients without permission to a login page.
		// So the token counts only if upstream refuses a request without it.
		var withoutToken int
		if withoutToken, _, err = up.Quick.TryToken(ctx, repo, path, ""); withoutToken >= http.StatusBadRequest {
			status = http.StatusOK
		}
	}
	if err != nil {
		return tokenResult{}, err
	}
	result := tokenResultOf(status, challenge, authorization != "")
	if result.accepted && authorization != "" {
		c.acceptedTokens.Put(key, struct{}{}, now)
	}
	return result, nil
}

// tokenResultOf interprets upstream's answer to a request with or without a token.
//
// The client gets the challenge if it sent no token, or if the challenge says why the token is refused (RFC 6750, 3.1).
// containerd shows that reason to its user, and then asks the registry. If the mirror answered 404 instead, containerd
// would say that the image does not exist, whatever the registry answers afterwards. If a token is refused without a
// reason, the mirror does answer 404, because containerd would try five times otherwise.
func tokenResultOf(status int, challenge string, hadToken bool) tokenResult {
	hasReason := strings.Contains(challenge, `error="`)
	switch {
	case status == http.StatusOK:
		return tokenResult{accepted: true}
	case status == http.StatusUnauthorized && strings.HasPrefix(challenge, bearer) && (!hadToken || hasReason):
		return tokenResult{challenge: challenge}
	}
	return tokenResult{}
}

// pathOf returns the path of a target below its repository.
func pathOf(target pullapi.Target) string {
	if target.Kind == pullapi.Manifests {
		return "manifests/" + target.Reference
	}
	return "blobs/" + target.Reference
}

// parseBasicAuth reads an Authorization header with a user and a password.
func parseBasicAuth(authorization string) (user, password string, ok bool) {
	return (&http.Request{Header: http.Header{"Authorization": {authorization}}}).BasicAuth()
}

// AcceptTokenForListed remembers that a token is valid for everything that a manifest lists, because upstream
// accepted it for the manifest.
func (c *Checker) AcceptTokenForListed(who Caller, repo, as upstreams.Repository, authorization string, manifest manifests.Manifest) error {
	listed, err := manifests.Parse(manifest)
	if err != nil {
		return err
	}
	now, token := time.Now(), sha256.Sum256([]byte(authorization))
	for _, child := range listed.Manifests {
		c.acceptedTokens.Put(acceptedToken{repo, "manifests/" + child.Digest.String(), token}, struct{}{}, now)
	}
	for _, blob := range listed.Blobs() {
		c.acceptedTokens.Put(acceptedToken{repo, "blobs/" + blob.Digest.String(), token}, struct{}{}, now)
		c.podReads.Put(podRead{who.Identity, repo, blob.Digest}, as.Account(), now)
	}
	return nil
}
