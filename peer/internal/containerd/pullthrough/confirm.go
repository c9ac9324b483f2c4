package pullthrough

import (
	"context"
	"crypto/sha256"
	"errors"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/mirrorclient"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
)

const (
	// When a registry has let a client read a blob, the node asks it again only after confirmedFor. maxConfirmed is how
	// many answers are remembered.
	confirmedFor = time.Minute
	maxConfirmed = 1 << 14
	// startTimeout limits the requests before a transfer starts.
	startTimeout = time.Minute
)

// errUnconfirmed means that a registry only claims to have a blob, and has not sent all of it yet. Until the registry
// has sent the whole blob, its clients must not get the copy that the node has from another registry.
var errUnconfirmed = errors.New("the registry has not sent all of it yet")

// confirmKey is a blob, as UPSTREAM/REPOSITORY@DIGEST, and a hash of the Authorization header that containerd sent for
// it.
type confirmKey struct {
	reference string
	client    [sha256.Size]byte
}

// confirm asks the blob's registry whether it gives the blob to a client that sent authorization. The node may have the
// blob from another repository, which this client may not read. If `read` is true, a mirror reads a blob that the
// registry only claims to have. If neither a mirror nor the registry is available, confirm returns the last known
// answer.
func (s *Server) confirm(ctx context.Context, reference, authorization string, d digest.Digest, read bool) (mirrorclient.BlobState, error) {
	key := confirmKey{reference, sha256.Sum256([]byte(authorization))}
	last, known, fresh := s.confirmed.Get(key, time.Now())
	if fresh && (last.Confirmed || !read) {
		return last, nil
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	repos, err := s.cfg.Registries.OpenBlob(reference, d, nil)
	if err != nil {
		return last, err
	}
	defer repos.Close()
	var state mirrorclient.BlobState
	for i, repo := range repos {
		if i < len(s.cfg.Registries.Mirrors) {
			state, err = mirrorclient.ClientBlob(ctx, repo, d, authorization, read)
		} else { // the registry itself, without the client's credentials
			state, err = mirrorclient.ConfirmBlob(ctx, repo, d, read)
		}
		if err == nil || !registry.Unavailable(err) {
			break
		}
	}
	switch {
	case err == nil:
		s.confirmed.Put(key, state, time.Now())
		return state, nil
	case known && registry.Unavailable(err):
		return last, nil
	}
	s.confirmed.Delete(key)
	return mirrorclient.BlobState{}, err
}

// awaitConfirmation returns when the blob's registry has sent the whole blob to a mirror.
func (s *Server) awaitConfirmation(ctx context.Context, reference, authorization string, d digest.Digest) (mirrorclient.BlobState, error) {
	for {
		state, err := s.confirm(ctx, reference, authorization, d, true)
		if err != nil || state.Confirmed {
			return state, err
		}
		if !retry.SleepAbout(ctx, time.Second) { // the mirror has held the answer for a while
			return state, ctx.Err()
		}
	}
}
