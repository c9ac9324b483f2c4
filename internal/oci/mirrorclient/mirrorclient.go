// Package mirrorclient has the requests by which a node asks Shoal's own mirror what a client may read.
// Package pullapi describes their headers. A request for containerd never has the node's credentials.
package mirrorclient

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// ChallengeError means that a registry wants a token. Challenge is its WWW-Authenticate header, which says where to
// get one.
type ChallengeError struct{ Challenge string }

// Error implements error.
func (e *ChallengeError) Error() string { return "a token is wanted" }

// ClientManifest asks a mirror for a manifest or an index on behalf of containerd. The request has containerd's
// authorization, and none of this process's credentials. If reference is a digest, the content is checked. It also
// returns the answer's header. The error may be a *ChallengeError.
func ClientManifest(ctx context.Context, r *registry.Repository, reference, authorization string) (pullapi.Manifest, http.Header, error) {
	op := "read manifest " + reference
	resp, err := requestForClient(ctx, r, http.MethodGet, "manifests/"+reference, authorization, nil)
	if err != nil {
		return pullapi.Manifest{}, nil, explain(r, op, err)
	}
	defer resp.Body.Close()
	content, err := r.ReadManifestBody(op, resp)
	if err != nil {
		return pullapi.Manifest{}, nil, err
	}
	m := pullapi.Manifest{MediaType: resp.Header.Get("Content-Type"), Digest: digest.FromBytes(content), Content: content}
	if want, ok := (pullapi.Target{Reference: reference}).Digest(); ok && want != m.Digest {
		return pullapi.Manifest{}, nil, fmt.Errorf("registry %s: manifest %s came as %s", r.Reference.Registry, want, m.Digest)
	}
	return m, resp.Header, nil
}

// requestForClient sends a request on behalf of containerd. The error may be a *ChallengeError.
func requestForClient(ctx context.Context, r *registry.Repository, method, path, authorization string, header http.Header) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, r.URL(path), http.NoBody)
	if err != nil {
		return nil, err
	}
	if header != nil {
		req.Header = header.Clone()
	}
	req.Header.Set("Accept", "*/*")
	req.Header.Set(pullapi.ClientHeader, pullapi.ClientToken)
	if authorization != "" {
		req.Header.Set("Authorization", authorization)
	}
	client := http.Client{
		Transport:     r.Transport(),
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	resp, err := client.Do(req)
	if err != nil || resp.StatusCode == http.StatusOK {
		return resp, err
	}
	defer resp.Body.Close()
	if challenge := resp.Header.Get("Www-Authenticate"); resp.StatusCode == http.StatusUnauthorized && challenge != "" {
		return nil, &ChallengeError{challenge}
	}
	return nil, registry.ReadError(resp)
}

// BlobState is what a registry, or its mirror, says about a blob.
type BlobState struct {
	// Size is the blob's length in bytes.
	Size int64
	// Confirmed means that the registry certainly has the blob. A registry that nobody has configured first has to
	// send the whole blob to the mirror.
	Confirmed bool
}

// ClientBlob asks a mirror for the state of a blob on behalf of containerd, as ClientManifest does for a manifest. If
// wait is true, the mirror first makes the registry confirm the blob, which may take up to 20 s.
func ClientBlob(ctx context.Context, r *registry.Repository, d digest.Digest, authorization string, wait bool) (BlobState, error) {
	resp, err := requestForClient(ctx, r, http.MethodHead, "blobs/"+d.String(), authorization, confirmHeader(wait))
	if err != nil {
		return BlobState{}, explain(r, "look up "+d.String(), err)
	}
	defer resp.Body.Close()
	if resp.ContentLength < 0 {
		return BlobState{}, fmt.Errorf("the mirror %s does not tell the size of %s", r.Reference.Registry, d)
	}
	return BlobState{Size: resp.ContentLength, Confirmed: isConfirmed(resp.Header)}, nil
}

// ConfirmBlob asks for the state of a blob. wait is the same as for ClientBlob.
func ConfirmBlob(ctx context.Context, r *registry.Repository, d digest.Digest, wait bool) (BlobState, error) {
	info, err := r.StatBlob(ctx, d, confirmHeader(wait))
	if err == nil && info.Head == nil && r.IsMirror() { // a mirror confirms a blob only in its answer to HEAD
		err = r.Explain("look up "+d.String(), errors.New("HEAD and GET disagree whether it is there"))
	}
	if err != nil {
		return BlobState{}, err
	}
	return BlobState{Size: info.Size, Confirmed: isConfirmed(info.Head)}, nil
}

// Received returns how many bytes of a blob a mirror has got from its registry, while the byte at off waits for more of
// them. It is 0 otherwise, and if the mirror does not tell.
func Received(ctx context.Context, r *registry.Repository, d digest.Digest, off int64) int64 {
	info, err := r.StatBlob(ctx, d, http.Header{pullapi.AwaitedHeader: {strconv.FormatInt(off, 10)}})
	if err != nil {
		return 0
	}
	received, _ := strconv.ParseInt(info.Head.Get(pullapi.ReceivedHeader), 10, 64)
	return received
}

func confirmHeader(wait bool) http.Header {
	if wait {
		return http.Header{pullapi.ConfirmHeader: {pullapi.Confirmed}}
	}
	return http.Header{}
}

// isConfirmed reads the answer to a HEAD request for a blob. If the answer has no ConfirmHeader, the blob counts as
// confirmed. Old mirrors do not send the header. Neither do registries that are read without a mirror, and these are
// trusted because somebody has configured them.
func isConfirmed(answer http.Header) bool {
	value := answer.Get(pullapi.ConfirmHeader)
	return value == "" || value == pullapi.Confirmed
}

// explain adds advice to an error. A challenge is no failure, and stays as it is.
func explain(r *registry.Repository, op string, err error) error {
	if _, challenge := errors.AsType[*ChallengeError](err); challenge {
		return err
	}
	return r.Explain(op, err)
}
