package manifests

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/shoal-project/shoal/mirror/upstreams"
)

// recheckTime is how long a request waits for upstream to confirm that an account still has read access. After that,
// the previous answer applies until the new one arrives: a registry that hangs must not delay what is on the mirror's
// disk.
const recheckTime = 5 * time.Second

// errNoAnswerYet means that upstream has not answered within recheckTime.
var errNoAnswerYet = errors.New("upstream has not answered yet")

// NoteReadable remembers that upstream lets an account read a manifest, or a blob of size bytes.
func (c *Cache) NoteReadable(key upstreams.ObjectKey, size int64) {
	c.readable.Put(key, size, time.Now())
	if err := c.store.noteReadable(key, size); err != nil {
		c.cfg.Logger.Warn("cannot save who may read what; the registry is asked again after a restart", slog.String("what", key.What), slog.Any("error", err))
	}
}

// ForgetReadable forgets that an account may read a manifest or a blob.
func (c *Cache) ForgetReadable(key upstreams.ObjectKey) {
	c.readable.Delete(key)
	if err := c.store.forgetReadable(key); err != nil {
		c.cfg.Logger.Error("cannot delete a revoked permission; after a restart, it applies while the registry is down", slog.String("what", key.What), slog.Any("error", err))
	}
}

// RecheckReadable asks upstream again whether an account may read something that is on the mirror's disk, and that
// the account has read before. ask sends the request. The error is upstream's refusal. If upstream does not answer,
// its previous answer still applies.
func (c *Cache) RecheckReadable(ctx context.Context, key upstreams.ObjectKey, size int64, ask func(context.Context) error) error {
	wait, cancel := context.WithTimeoutCause(ctx, recheckTime, errNoAnswerYet)
	defer cancel()
	_, err := c.cfg.Runner.Share(wait, "readable "+key.Repo.String()+" "+key.What, func(ctx context.Context) (any, error) {
		err := ask(ctx)
		e, upstream := errors.AsType[*upstreams.UpstreamError](err)
		switch {
		case err == nil:
			c.NoteReadable(key, size)
		case upstream && !e.Down():
			c.ForgetReadable(key)
			err = c.cfg.Failures.Add(key, err, time.Now())
		case upstream:
			c.readable.Put(key, size, time.Now())
			c.cfg.Logger.WarnContext(ctx, "upstream does not answer: its last answer counts", slog.String("upstream", key.Repo.Upstream), slog.Any("error", err))
			return nil, nil //nolint:nilnil // there is only an error to return
		}
		return nil, err
	})
	if errors.Is(err, errNoAnswerYet) {
		c.readable.Put(key, size, time.Now()) // a refusal that comes later deletes this
		return nil
	}
	return err
}

const (
	// readableFor is how long the mirror remembers that upstream let an account read a blob or a manifest. Then it
	// asks again. The mirror has one copy for all repositories. Without asking, a client could read a blob through a
	// repository that does not have it, or an image that was made private.
	readableFor = time.Minute
	maxReadable = 1 << 16
)

// LastAnswer returns the size of a blob or manifest that upstream has let an account read since the mirror started.
// fresh is false if upstream has to be asked again.
func (c *Cache) LastAnswer(key upstreams.ObjectKey) (size int64, known, fresh bool) {
	return c.readable.Get(key, time.Now())
}

// ExpireAnswers makes the mirror ask upstream again who may read what, as it does after readableFor.
func (c *Cache) ExpireAnswers() {
	c.readable.Clear()
	c.lists.Clear()
}
