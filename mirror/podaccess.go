package mirror

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/pullapi"
	"github.com/shoal-project/shoal/internal/registry"
	"github.com/shoal-project/shoal/tracker/wire"
)

// acceptedToken is a token that upstream accepted for one manifest or blob of a repository. It may not be valid for
// others.
type acceptedToken struct {
	repo  Repository
	path  string // manifests/REFERENCE or blobs/DIGEST
	token [sha256.Size]byte
}

const (
	// tokenAcceptedFor is how long the mirror accepts a token without showing it to upstream again. During this time, a
	// token that was revoked or has expired still works here.
	tokenAcceptedFor = time.Minute
	// maxAcceptedTokens limits the memory that clients can use.
	maxAcceptedTokens = 1 << 14
	// tokenCheckTime limits the request with which upstream checks a token.
	tokenCheckTime = 10 * time.Second
)

// podCredentials are the credentials in a request that a node sends for a Pod. client is pullapi.ClientLogin if
// authorization has the login of the Pod's Secret, and pullapi.ClientToken if containerd sent it.
type podCredentials struct{ client, authorization string }

// podAccess says how a Pod may read something.
type podAccess struct {
	repo      Repository // with the account that the mirror uses
	access    string     // pullapi.Public or pullapi.Granted, or "" if the Pod may not read it
	challenge string     // see tokenResult
}

// tokenResult says whether upstream accepts a client's token.
type tokenResult struct {
	accepted bool
	// challenge is upstream's WWW-Authenticate header, if the client should see it. It says where to get a token, or
	// why the client's token is refused.
	challenge string
}

const bearer = "Bearer "

// errAskRegistry sends containerd to the registry itself.
var errAskRegistry = errors.New("only the registry itself can say whether you may have this: ask it")

// authorizePod decides whether a Pod may read target. Only the registry's answer to that Pod counts, not what the
// mirror or the node's cluster may read.
func (m *Mirror) authorizePod(ctx context.Context, who caller, pod podCredentials, repo Repository, target pullapi.Target) (podAccess, error) {
	user, password, hasLogin := parseBasicAuth(pod.authorization)
	var loginErr error
	if pod.client == pullapi.ClientLogin && hasLogin {
		as := repo.as(m.logins.accountFor(podPrefix, wire.Login{Username: user, Password: password}, time.Now()))
		if loginErr = m.checkReadable(ctx, as, target); loginErr == nil {
			return podAccess{repo: as, access: pullapi.Granted}, nil
		}
	}
	publicErr := m.checkReadable(ctx, repo.as(anonymous), target)
	if publicErr == nil {
		return podAccess{repo: repo.as(anonymous), access: pullapi.Public}, nil
	}
	if e, ok := errors.AsType[*UpstreamError](publicErr); pod.client == pullapi.ClientLogin || !ok || e.down() {
		return podAccess{}, cmp.Or(loginErr, publicErr)
	}
	token, err := m.checkToken(ctx, repo, pathOf(target), pod.authorization)
	if err != nil || !token.accepted {
		return podAccess{challenge: token.challenge}, err
	}
	// The mirror reads the image with the credentials that it has for this repository. If they are not enough,
	// containerd asks the registry.
	as := repo
	if desired, _ := m.desired.imagesOf(&who.Cluster, repo); len(desired) > 0 {
		as = repo.as(desired[0].account)
	}
	if d, ok := target.Digest(); ok {
		m.podReads.Put(podRead{who.Identity, repo, d}, as.account, time.Now())
	}
	return podAccess{repo: as, access: pullapi.Granted}, nil
}

// checkToken asks upstream whether a client with this Authorization header may read something that is not public. A
// bearer token is forwarded to upstream. If upstream accepts the token, the mirror remembers only its hash. Passwords
// are not accepted. If a registry requires a password, the client has to ask that registry directly.
func (m *Mirror) checkToken(ctx context.Context, repo Repository, path, authorization string) (tokenResult, error) {
	if authorization != "" && !strings.HasPrefix(authorization, bearer) {
		return tokenResult{}, nil
	}
	key := acceptedToken{repo, path, sha256.Sum256([]byte(authorization))}
	now := time.Now()
	if _, _, fresh := m.acceptedTokens.Get(key, now); fresh {
		return tokenResult{accepted: true}, nil
	}
	up, err := m.upstreams.find(repo.Upstream)
	if err != nil {
		return tokenResult{}, err
	}
	status, challenge, err := up.quick.tryToken(ctx, repo, path, authorization)
	if err == nil && status/100 == 3 && strings.HasPrefix(path, "blobs/") && authorization != "" {
		// Many registries redirect to an object store, but some redirect clients without permission to a login page.
		// So the token counts only if upstream refuses a request without it.
		var withoutToken int
		if withoutToken, _, err = up.quick.tryToken(ctx, repo, path, ""); withoutToken >= http.StatusBadRequest {
			status = http.StatusOK
		}
	}
	if err != nil {
		return tokenResult{}, err
	}
	result := tokenResultOf(status, challenge, authorization != "")
	if result.accepted && authorization != "" {
		m.acceptedTokens.Put(key, struct{}{}, now)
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

// tryToken sends upstream a HEAD request with a client's authorization, and none of the mirror's credentials. It
// follows no redirect, because the token is for this host only.
func (u *upstream) tryToken(ctx context.Context, repo Repository, path, authorization string) (status int, challenge string, err error) {
	client, err := u.client(repo.as(anonymous))
	if err != nil {
		return 0, "", err
	}
	ctx, cancel := context.WithTimeout(ctx, tokenCheckTime)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, client.URL(path), http.NoBody)
	if err != nil {
		return 0, "", err
	}
	req.Header = registry.AcceptManifests()
	if authorization != "" {
		req.Header.Set("Authorization", authorization)
	}
	plain := http.Client{
		Transport:     client.Transport(),
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	resp, err := plain.Do(req)
	if err != nil {
		return 0, "", upstreamError(repo, err)
	}
	resp.Body.Close()
	return resp.StatusCode, resp.Header.Get("Www-Authenticate"), nil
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

// acceptTokenForListed remembers that a token is valid for everything that a manifest lists, because upstream
// accepted it for the manifest.
func (m *Mirror) acceptTokenForListed(who caller, repo, as Repository, authorization string, manifest Manifest) error {
	listed, err := parseManifest(manifest)
	if err != nil {
		return err
	}
	now, token := time.Now(), sha256.Sum256([]byte(authorization))
	for _, child := range listed.Manifests {
		m.acceptedTokens.Put(acceptedToken{repo, "manifests/" + child.Digest.String(), token}, struct{}{}, now)
	}
	for _, blob := range listed.blobs() {
		m.acceptedTokens.Put(acceptedToken{repo, "blobs/" + blob.Digest.String(), token}, struct{}{}, now)
		m.podReads.Put(podRead{who.Identity, repo, blob.Digest}, as.account, now)
	}
	return nil
}

// writeChallenge answers that upstream wants a token, with upstream's own challenge.
func writeChallenge(w http.ResponseWriter, repo Repository, challenge string) {
	w.Header().Set("Www-Authenticate", challenge)
	pullapi.WriteError(w, http.StatusUnauthorized, "UNAUTHORIZED", "the registry "+repo.Upstream+" wants a token for "+repo.Name)
}
