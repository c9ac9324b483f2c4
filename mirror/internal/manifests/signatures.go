package manifests

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// Two lists lead to the signatures of an image: its referrers, and the manifest under cosign's tag. Both are stored
// like tags, with two differences. Nodes ask again and again while they wait for a signature, also for Pods. And "there
// is none" has to be remembered: otherwise the form that an image lacks would fail while upstream is down.

const (
	// listFor is how long a list is used without asking upstream, unless Config.TagTTL is shorter.
	listFor  = 5 * time.Second
	maxLists = 1 << 14
	// listWait is how long a request waits for upstream if an earlier list is known.
	listWait = 2 * time.Second
)

// referrersName returns the name under which the referrers of d are stored. No tag has a space.
func referrersName(d digest.Digest) string { return "referrers " + d.String() }

// Referrers returns an index of all manifests that upstream lists as referrers of d. The error is
// registry.ErrTooManyReferrers, or one of Manifest.
func (c *Cache) Referrers(ctx context.Context, repo upstreams.Repository, d digest.Digest) (Manifest, error) {
	list, err := c.referrersList(ctx, repo, d)
	if err == nil && len(list.Content) == 0 {
		return Manifest{}, fmt.Errorf("%s has more than %d referrers, or 4 MiB of them: %w: delete those that nobody needs",
			d, upstreams.MaxReferrers, registry.ErrTooManyReferrers)
	}
	return list, err
}

// noList stands for a tag that is missing, and for referrers that are too many.
func noList() Manifest { return Manifest{Digest: digest.FromBytes(nil)} }

func (c *Cache) referrersList(ctx context.Context, repo upstreams.Repository, d digest.Digest) (Manifest, error) {
	up, err := c.cfg.Upstreams.Find(repo.Upstream)
	if err != nil {
		return Manifest{}, err
	}
	return c.currentList(ctx, repo, referrersName(d), func(ctx context.Context, _ Manifest) (Manifest, error) {
		return up.Quick.Referrers(ctx, repo, d)
	})
}

// signatureTag returns the manifest under cosign's tag.
func (c *Cache) signatureTag(ctx context.Context, repo upstreams.Repository, tag string) (Manifest, error) {
	list, err := c.currentList(ctx, repo, tag, func(ctx context.Context, last Manifest) (Manifest, error) {
		if len(last.Content) == 0 {
			last = Manifest{}
		}
		list, err := c.fetchManifest(ctx, repo, tag, last)
		if upstreams.HasStatus(err, http.StatusNotFound) {
			return noList(), nil
		}
		if upstreams.Refused(err) || upstreams.HasStatus(err, http.StatusBadRequest) { // see registry.MayLackTag
			image, _ := sigformat.SubjectOf(tag)
			if _, err := c.referrersList(ctx, repo, image); err == nil {
				return noList(), nil
			}
		}
		return list, err
	})
	if err == nil && len(list.Content) == 0 {
		return Manifest{}, NotFound(repo, "the tag "+tag)
	}
	return list, err
}

// NotFound returns the error with which upstream would say that it lacks something.
func NotFound(repo upstreams.Repository, what string) error {
	return &upstreams.UpstreamError{
		Upstream: repo.Upstream, Repository: repo.Name, Status: http.StatusNotFound,
		Err: fmt.Errorf("%s does not exist", what),
	}
}

// askList reads a list from upstream. last is the stored one, or empty.
type askList func(ctx context.Context, last Manifest) (Manifest, error)

// currentList returns a list that is at most listFor old, or the stored one while upstream is down.
func (c *Cache) currentList(
	ctx context.Context, repo upstreams.Repository, name string, ask askList,
) (Manifest, error) {
	key := upstreams.ObjectKey{Repo: repo, What: name}
	if d, _, fresh := c.lists.Get(key, time.Now()); fresh {
		if none := noList(); d == none.Digest {
			return none, nil
		}
		if list, err := c.store.readManifest(d); err == nil {
			return list, nil
		}
	}
	last, lastErr := c.storedList(repo, name)
	if lastErr == nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, listWait, upstreams.ErrSlow)
		defer cancel()
	}
	list, err := c.askManifest(ctx, repo, name, func(ctx context.Context) (Manifest, error) {
		return c.refreshList(ctx, key, last, ask)
	})
	if lastErr == nil && isOutage(err) {
		c.cfg.StaleTags.Inc()
		return last, nil
	}
	return list, err
}

func isOutage(err error) bool {
	e, ok := errors.AsType[*upstreams.UpstreamError](err)
	return errors.Is(err, upstreams.ErrSlow) || ok && e.Down() && !errors.Is(err, upstreams.ErrWrongBytes)
}

// refreshList asks upstream for a list. It writes to the disk only if the list has changed.
func (c *Cache) refreshList(
	ctx context.Context, key upstreams.ObjectKey, last Manifest, ask askList,
) (Manifest, error) {
	list, err := ask(ctx, last)
	if errors.Is(err, registry.ErrTooManyReferrers) { // a wrong answer must not replace what is on the disk
		c.lists.Put(key, noList().Digest, time.Now())
		return noList(), nil
	}
	if upstreams.Refused(err) {
		return Manifest{}, errors.Join(err, c.store.deleteTag(key.Repo, key.What))
	}
	if err != nil {
		if last.Digest != "" && isOutage(err) {
			c.cfg.Logger.WarnContext(ctx, "upstream lists no signatures: the last known ones are used",
				slog.String("what", key.What), slog.Any("error", err))
		}
		return Manifest{}, err
	}
	if _, err := c.store.readManifest(list.Digest); errors.Is(err, fs.ErrNotExist) {
		c.store.saveManifest(list)
	}
	if list.Digest != last.Digest {
		err = c.store.SaveTag(KnownTag{Repository: key.Repo, Tag: key.What, Digest: list.Digest, Checked: time.Now()})
	}
	c.lists.Put(key, list.Digest, time.Now())
	return list, err
}

// storedList returns what upstream has last sent to the account. Nothing is stored for Pods.
func (c *Cache) storedList(repo upstreams.Repository, name string) (Manifest, error) {
	known, err := c.store.ReadTag(repo, name)
	if err != nil {
		return Manifest{}, err
	}
	return c.store.readManifest(known.Digest)
}
