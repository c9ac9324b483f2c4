package engineimages

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"
	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/text/problem"
	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// checkEvery is how often the node checks that it still has an image. The kubelet checks its
	// disk as often.
	checkEvery = 10 * time.Second
	// findEvery is how often the tag of a stored image is looked up again, as for models.
	findEvery = 10 * time.Minute
	// pullMargin is about a second of a fast pull. There is always room for so much more, so that
	// a pull ends before the disk is too full for preloaded models.
	pullMargin = 256 << 20

	loginAdvice = "name it in preloadConfig.images, with a login in preloadConfig.imagePullSecret"
)

var (
	errNoSocket = problem.New("the peer has no socket of containerd").
			Advise(problem.Helm, "set peer.containerd.enabled")
	errDiskFull = problem.New("the disk became too full, and models come first").
			Advise(problem.Nodes, "free some space")
	errCollected = problem.New("it was removed from containerd").
			Advise(problem.Nodes, "free some disk space, or raise the kubelet's imageMaximumGCAge")
	errBypassed = problem.New("it is private, and containerd does not pull from its registry through Shoal").
			Advise(problem.Helm, "check peer.containerd.configure, peer.containerd.registries and the node's Events")
)

// attempt gets an image, and returns when the node does not have it. nil asks for a new attempt.
func (k *Keeper) attempt(ctx context.Context, j *job) error {
	if k.cfg.Runtime == nil {
		return errNoSocket
	}
	has, err := k.cfg.Runtime.HasImage(ctx, j.reference)
	if err != nil {
		return err
	}
	state := wire.ImagePresent
	if !has {
		if pulled, err := k.fetch(ctx, j); !pulled {
			return err
		}
		state = wire.ImagePulled
	}
	k.setState(j, state, nil)
	for wasAwaited := j.awaited.Load(); j.sleep(ctx, checkEvery); wasAwaited = j.awaited.Load() {
		switch has, err := k.cfg.Runtime.HasImage(ctx, j.reference); {
		case has:
		case err != nil, j.awaited.Load() && !wasAwaited: // a new Pod waits for no pause
			k.setState(j, wire.ImageQueued, nil)
			return err
		default:
			return errCollected
		}
	}
	return ctx.Err()
}

// fetch pulls a public image. It stores a private one, and returns when that is no longer useful.
func (k *Keeper) fetch(ctx context.Context, j *job) (pulled bool, err error) {
	freeSlot, err := k.takeSlot(ctx, j)
	if err != nil {
		return false, err
	}
	defer freeSlot()
	image := k.cfg.Source.Find(ctx, j.reference)
	host, _, _ := strings.Cut(j.reference, "/")
	through, private := k.cfg.PullsThrough(host), image.Access == ByToken
	switch {
	case private && registry.Refused(image.Err): // the mirror's own advice is for models
		return false, problem.New("it does not exist, or the mirror has no valid login").
			Advise(problem.Models, loginAdvice)
	case private && image.Err != nil:
		return false, image.Err
	case private && !through:
		return false, errBypassed
	}
	image.Layers = slices.DeleteFunc(image.Layers, func(l store.Spec) bool {
		has := k.cfg.Runtime.HasBlob(ctx, l.Digest) // such as the base of an earlier version
		if has {
			image.shared = append(image.shared, l.Digest)
		}
		return has
	})
	var forContainerd int64
	if !private {
		forContainerd = k.pulling.Add(image.size()) + pullMargin
		defer k.pulling.Add(-image.size())
	}
	if err := k.checkRoom(ctx, image.Layers, forContainerd); err != nil {
		return false, err
	}
	ctx, stop := context.WithCancelCause(ctx)
	use := &diskUse{image.size(), stop, make(chan struct{})}
	j.use.Store(use)
	defer func() {
		err = cmp.Or(context.Cause(ctx), err)
		stop(nil)
		j.use.Store(nil)
		close(use.ended)
	}()
	// A try that will probably fail again does not hide the last failure.
	readable := image.Err == nil && image.Access != Unknown
	if readable || j.progress.Load().State != wire.ImageFailed {
		k.setState(j, wire.ImageFetching, nil)
	}
	// A pull of containerd never yields to Pods, so a preload goes into the store first.
	if private || readable && through && !j.awaited.Load() {
		held, err := k.cfg.Source.Fill(ctx, image, j.awaited.Load)
		if err != nil {
			return false, err
		}
		defer held.Close()
		if private {
			freeSlot()
			return false, k.hold(ctx, j, image, held)
		}
	}
	return k.pull(ctx, image, stop)
}

// hold returns when containerd has the image, a layer is damaged, or the tag has moved.
func (k *Keeper) hold(ctx context.Context, j *job, image Found, held Held) error {
	k.setState(j, wire.ImageStored, nil)
	for foundAt := time.Now(); j.sleep(ctx, checkEvery); {
		has, err := k.cfg.Runtime.HasImage(ctx, j.reference)
		if has {
			return nil
		}
		isGone := func(d digest.Digest) bool { return !k.cfg.Runtime.HasBlob(ctx, d) }
		if err == nil && slices.ContainsFunc(image.shared, isGone) {
			return errors.New("containerd has removed a layer, which is fetched now")
		}
		if !held.Complete() {
			return errors.New("a layer was damaged on the disk, and is fetched again")
		}
		if time.Since(foundAt) > findEvery {
			foundAt = time.Now()
			if now := k.cfg.Source.Find(ctx, j.reference); now.Err == nil && now.Digest != image.Digest {
				k.setState(j, wire.ImageQueued, nil)
				return nil
			}
		}
	}
	return ctx.Err()
}

// pull lets containerd pull an image. Its size may be unknown, so pull watches the disk.
func (k *Keeper) pull(ctx context.Context, image Found, stop context.CancelCauseFunc) (bool, error) {
	// The kubelet may have been faster, and a pull would move its tag.
	if has, err := k.cfg.Runtime.HasImage(ctx, image.Reference); has || err != nil {
		return false, err
	}
	done := make(chan error)
	go func() { done <- k.cfg.Runtime.PullAnonymously(ctx, image.Reference) }()
	for {
		select {
		case err := <-done:
			return err == nil, explainPull(image, err)
		case <-time.After(time.Second):
			if errors.Is(k.checkRoom(ctx, nil, pullMargin), errNoRoom) {
				stop(errDiskFull)
			}
		}
	}
}

func explainPull(image Found, err error) error {
	switch {
	case err == nil || image.Access == Public:
		return err
	case image.Err == nil:
		return fmt.Errorf("it is private, and its registry has no bearer tokens, "+
			"so only the kubelet can pull it: %w", err)
	}
	return fmt.Errorf("a pull without a login failed. If the image is private, %s: %w", loginAdvice, err)
}

var errNoRoom = errors.New("the disk has no room for it")

func (k *Keeper) checkRoom(ctx context.Context, layers []store.Spec, pulled int64) error {
	folder, err := k.cfg.Runtime.ImageFolder(ctx)
	if err != nil {
		return err
	}
	missing, err := k.cfg.Missing(folder, layers, pulled)
	if err == nil && missing > 0 {
		return fmt.Errorf("%w: free %s more", errNoRoom, units.BytesSize(float64(missing)))
	}
	return err
}
