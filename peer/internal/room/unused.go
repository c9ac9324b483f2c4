package room

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/internal/state"
	"github.com/shoal-project/shoal/tracker/client"
)

// These times determine when the node asks the tracker whether the cluster still has a model that is not in use on this
// node. retry.Jitter spreads all of them. With 50,000 nodes that have one such model each, the tracker gets 800
// requests a second.
const (
	// The node asks for the first time when the model has not been in use for firstQuestion. The cluster keeps a deleted
	// model until its Pods are gone.
	firstQuestion = 20 * time.Second
	// NextQuestion is the pause after the answer that the cluster has the model.
	NextQuestion = time.Minute
	// If it answers that the cluster does not have it, the node asks again after secondQuestion. The model can be deleted
	// and created again at once, so it is removed only after a second such answer.
	secondQuestion = 30 * time.Second
)

// UnusedModels are the models on the disk that no Pod uses, and that the node need not have. A model that the cluster
// still has stays until its space is needed. A model is removed if the cluster has deleted it, or if its name belongs
// to another image now.
type UnusedModels struct {
	Store    *store.Store
	Tracker  *client.Client
	Saved    state.Folder
	Verdicts *state.Verdicts
	Log      *slog.Logger

	next map[digest.Digest]question
}

// question is the next scheduled request to the tracker about a model.
type question struct {
	at      time.Time
	deleted bool // the last answer said that the model is deleted
}

// Run removes deleted models until ctx ends.
func (u *UnusedModels) Run(ctx context.Context) error {
	for retry.SleepAbout(ctx, diskInterval) {
		if err := u.RemoveDeleted(ctx, time.Now()); err != nil && ctx.Err() == nil {
			u.Log.Debug("cannot find out whether the cluster still has a model", "error", err)
		}
	}
	return ctx.Err()
}

// RemoveDeleted asks the questions that are due, and removes the models that the cluster has deleted. After the first
// error, it asks no more questions in this call.
func (u *UnusedModels) RemoveDeleted(ctx context.Context, now time.Time) error {
	before := u.next
	u.next = map[digest.Digest]question{}
	var failed error
	for _, m := range u.Store.Models() {
		if len(m.Owners) > 0 {
			continue
		}
		q, known := before[m.Digest]
		switch {
		case !known:
			q.at = now.Add(retry.Jitter(firstQuestion))
		case failed == nil && !now.Before(q.at):
			var exists bool
			if exists, failed = u.clusterHas(ctx, m.Digest); failed != nil || exists {
				q = question{at: now.Add(retry.Jitter(NextQuestion))}
			} else if !q.deleted {
				q = question{at: now.Add(retry.Jitter(secondQuestion)), deleted: true}
			} else {
				failed = u.removeModel(m.Digest)
			}
		}
		u.next[m.Digest] = q
	}
	return failed
}

// clusterHas reports whether the cluster has a model with this image. It returns true for an image that only Pods have
// named: like the images of containers, it stays until its space is needed. Without an explicit answer about each name,
// it returns an error.
func (u *UnusedModels) clusterHas(ctx context.Context, manifest digest.Digest) (bool, error) {
	if u.Verdicts.HasDraft(manifest) {
		return true, nil
	}
	names, err := u.Store.ModelNames(manifest)
	if err != nil || len(names) == 0 {
		return true, err
	}
	for _, name := range names {
		m, err := u.Tracker.Model(ctx, name)
		if client.IsNoModel(err) { // the tracker says explicitly that this name is deleted
			continue
		}
		if err != nil {
			return false, err
		}
		if hasOtherImage := u.Saved.NamesOther(m.Reference, manifest); !hasOtherImage {
			return true, nil
		}
	}
	return false, nil
}

// removeModel removes a model from the disk, unless it is in use again.
func (u *UnusedModels) removeModel(manifest digest.Digest) error {
	err := u.Store.RemoveModel(manifest)
	if errors.Is(err, store.ErrInUse) || errors.Is(err, store.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	u.Log.Info("a model is removed, because the cluster does not have it any more", "digest", manifest)
	return errors.Join(u.Saved.RemoveImage(manifest), u.Verdicts.ForgetManifest(manifest))
}
