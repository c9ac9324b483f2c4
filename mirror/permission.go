package mirror

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/peer/store"
)

// recheckTime is how long a request waits for upstream to confirm that an account still has read access. After that,
// the previous answer applies until the new one arrives: a registry that hangs must not delay what is on the mirror's
// disk.
const recheckTime = 5 * time.Second

// errNoAnswerYet means that upstream has not answered within recheckTime.
var errNoAnswerYet = errors.New("upstream has not answered yet")

// noteReadable remembers that upstream lets an account read a manifest, or a blob of size bytes.
func (m *Mirror) noteReadable(key objectKey, size int64) {
	m.readable.Put(key, size, time.Now())
	if err := m.manifests.noteReadable(key, size); err != nil {
		m.log.Warn("cannot save who may read what; the registry is asked again after a restart", slog.String("what", key.what), slog.Any("error", err))
	}
}

// forgetReadable forgets that an account may read a manifest or a blob.
func (m *Mirror) forgetReadable(key objectKey) {
	m.readable.Delete(key)
	if err := m.manifests.forgetReadable(key); err != nil {
		m.log.Error("cannot delete a revoked permission; it still applies while the registry is down", slog.String("what", key.what), slog.Any("error", err))
	}
}

// askForBlob asks upstream for the size of a blob, and records whether the account may read it.
func (m *Mirror) askForBlob(ctx context.Context, up *upstream, repo Repository, blob store.Key) (blobInfo, error) {
	info, err := up.statBlob(ctx, repo, blob.Digest)
	if size, complete := m.store.VerifiedSize(blob); err == nil && complete && info.size != size {
		err = wrongSizeError(repo, blob.Digest, info.size)
	}
	switch key := (objectKey{repo, blob.Digest.String()}); {
	case err == nil:
		m.noteReadable(key, info.size)
	case refused(err):
		m.forgetReadable(key)
	}
	return info, err
}

// recheckReadable asks upstream again whether an account may read something that is on the mirror's disk, and that
// the account has read before. ask sends the request. The error is upstream's refusal. If upstream does not answer,
// its previous answer still applies.
func (m *Mirror) recheckReadable(ctx context.Context, key objectKey, size int64, ask func(context.Context) error) error {
	wait, cancel := context.WithTimeoutCause(ctx, recheckTime, errNoAnswerYet)
	defer cancel()
	_, err := m.shareCall(wait, "readable "+key.repo.String()+" "+key.what, func(ctx context.Context) (any, error) {
		err := ask(ctx)
		e, upstream := errors.AsType[*UpstreamError](err)
		switch {
		case err == nil:
			m.noteReadable(key, size)
		case upstream && !e.down():
			m.forgetReadable(key)
			err = m.failures.add(key, err, time.Now())
		case upstream:
			m.readable.Put(key, size, time.Now())
			m.log.WarnContext(ctx, "upstream does not answer: its last answer counts", slog.String("upstream", key.repo.Upstream), slog.Any("error", err))
			return nil, nil //nolint:nilnil // there is only an error to return
		}
		return nil, err
	})
	if errors.Is(err, errNoAnswerYet) {
		m.readable.Put(key, size, time.Now()) // a refusal that comes later deletes this
		return nil
	}
	return err
}

// confirmTime is how long a request waits until upstream has sent all of a blob.
const confirmTime = 20 * time.Second

// confirmBlob reports whether upstream certainly has a blob. Configured registries are trusted. A registry that appears
// only in a ModelReplica could belong to anybody. Such a registry could claim to have a private blob, and nodes would
// give their copies of the blob to that registry's users. So such a registry must have sent the whole blob once. If
// fetch is true, the mirror reads the blob now if necessary, and waits for it up to confirmTime.
func (m *Mirror) confirmBlob(ctx context.Context, repo Repository, d digest.Digest, fetch bool) (bool, error) {
	up, err := m.upstreams.find(repo.Upstream)
	if err != nil {
		return false, err
	}
	if m.isConfirmed(up, d) {
		return true, nil
	}
	if !fetch {
		return false, nil
	}
	blob, err := m.Blob(ctx, repo, d)
	if err != nil {
		return false, err
	}
	defer blob.Close()
	wait, cancel := context.WithTimeout(ctx, confirmTime)
	defer cancel()
	if err := blob.Wait(wait, blob.Size()); err != nil {
		if ctx.Err() == nil && wait.Err() != nil {
			return false, nil
		}
		return false, err
	}
	m.noteSent(ctx, repo.Upstream, d)
	return true, nil
}

// isConfirmed reports whether an upstream is trusted, or has sent the whole blob.
func (m *Mirror) isConfirmed(up *upstream, d digest.Digest) bool {
	if !up.cfg.onlyFromReplicas || m.manifests.hasSentBlob(up.cfg.Name, d) {
		return true
	}
	_, known, _ := m.sentBlobs.Get(up.blobKey(d), time.Now())
	return known
}

// noteSent records that an upstream has sent a whole blob. If the disk is full, the note stays in memory: without it, no
// node would make the model available.
func (m *Mirror) noteSent(ctx context.Context, name string, d digest.Digest) {
	up, err := m.upstreams.find(name)
	if err != nil || !up.cfg.onlyFromReplicas {
		return
	}
	if err := m.manifests.noteSentBlob(name, d); err != nil {
		m.sentBlobs.Put(up.blobKey(d), struct{}{}, time.Now())
		m.log.WarnContext(ctx, "cannot save that a registry has sent a blob; it has to send it again after a restart",
			slog.String("digest", d.String()), slog.Any("error", err))
	}
}
