package engineimages

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/tracker/wire"
)

const engine = "r.test/engine:v1"

// node stands in for containerd and the mirrors. A download takes a minute.
type node struct {
	*Keeper
	found                 Found
	pullErr               error
	bypassed              bool
	images                sync.Map
	pulls, fills, missing atomic.Int64
}

func (n *node) HasImage(_ context.Context, reference string) (bool, error) {
	_, has := n.images.Load(reference)
	return has, nil
}

func (n *node) HasBlob(_ context.Context, d digest.Digest) bool {
	_, has := n.images.Load(d.String())
	return has
}

func download(ctx context.Context) error {
	select {
	case <-time.After(time.Minute):
	case <-ctx.Done():
	}
	return ctx.Err()
}

func (n *node) PullAnonymously(ctx context.Context, reference string) error {
	n.pulls.Add(1)
	err := errors.Join(download(ctx), n.pullErr)
	if err == nil {
		n.images.Store(reference, true)
	}
	return err
}

func (n *node) ImageFolder(context.Context) (string, error) { return "", nil }

func (n *node) Find(_ context.Context, reference string) Found {
	return Found{Reference: reference, Access: n.found.Access, Err: n.found.Err, Layers: []store.Spec{{Digest: "base", Size: 100}}}
}

func (n *node) Fill(ctx context.Context, _ Found, _ func() bool) (Held, error) {
	n.fills.Add(1)
	return nil, download(ctx)
}

func scenario(t *testing.T, name string, access Access, test func(*testing.T, *node)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			n := &node{found: Found{Access: access}}
			n.Keeper = New(Config{
				Runtime: n, Source: n, PullsThrough: func(string) bool { return !n.bypassed },
				Missing: func(string, []store.Spec, int64) (int64, error) { return n.missing.Load(), nil },
				Changed: func() {}, Log: slog.New(slog.DiscardHandler),
			})
			t.Cleanup(n.Wait)
			test(t, n)
		})
	})
}

func pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func (n *node) is(t *testing.T, state wire.ImageState, words string, pulls, fills int64) {
	t.Helper()
	synctest.Wait()
	got := n.Progress()[0]
	if got.State != state || !strings.Contains(got.Message, words) || n.pulls.Load() != pulls || n.fills.Load() != fills {
		t.Fatalf("%+v after %d pulls and %d fills, want %s %q after %d and %d",
			got, n.pulls.Load(), n.fills.Load(), state, words, pulls, fills)
	}
}

func TestWaysOfAnImage(t *testing.T) {
	no := &registry.Error{Status: 403, Err: errors.New("refused")}
	for _, c := range []struct {
		name         string
		access       Access
		prepare      func(*node)
		state        wire.ImageState
		words        string
		pulls, fills int64
	}{
		{"public", Public, func(*node) {}, wire.ImagePulled, "", 1, 0},
		{"without a mirror", Unknown, func(n *node) { n.found.Err = no }, wire.ImagePulled, "", 1, 0},
		{"already there", Public, func(n *node) { n.images.Store(engine, true) }, wire.ImagePresent, "", 0, 0},
		{"private", ByToken, func(*node) {}, wire.ImageStored, "", 0, 1},
		{"no login", ByToken, func(n *node) { n.found.Err = no }, wire.ImageFailed, "imagePullSecret", 0, 0},
		{"bypassed", ByToken, func(n *node) { n.bypassed = true }, wire.ImageFailed, "containerd.configure", 0, 0},
		{"passwords", Unknown, func(n *node) { n.pullErr = no }, wire.ImageFailed, "no bearer tokens", 1, 0},
		{"no room", Public, func(n *node) { n.missing.Store(1024) }, wire.ImageFailed, "free 1KiB", 0, 0},
		{"claims only", Public, func(n *node) { n.cfg.Runtime = nil }, wire.ImageFailed, "containerd.enabled", 0, 0},
	} {
		scenario(t, c.name, c.access, func(t *testing.T, n *node) {
			c.prepare(n)
			n.Want(t.Context(), []string{engine, engine}, nil)
			pass(time.Minute)
			n.is(t, c.state, c.words, c.pulls, c.fills)
		})
	}
}

func TestChangesMeanwhile(t *testing.T) {
	one := []string{engine}
	scenario(t, "the Pod is deleted", Public, func(t *testing.T, n *node) {
		n.Want(t.Context(), one, nil)
		n.is(t, wire.ImageFetching, "", 1, 0)
		n.Want(t.Context(), nil, nil)
		n.Wait()
		if _, has := n.images.Load(engine); has || len(n.Progress()) > 0 {
			t.Error("the pull has continued")
		}
	})
	for _, access := range []Access{Public, ByToken} {
		scenario(t, "the kubelet is faster", access, func(t *testing.T, n *node) {
			n.Want(t.Context(), nil, one)
			n.is(t, wire.ImageFetching, "", 0, 1)
			n.images.Store(engine, true)
			pass(time.Hour)
			n.is(t, wire.ImagePresent, "", 0, 1)
		})
	}
	scenario(t, "the kubelet collects it all day", Public, func(t *testing.T, n *node) {
		n.Want(t.Context(), nil, one)
		for range 24 * 12 {
			pass(5 * time.Minute)
			n.images.Clear()
		}
		n.is(t, wire.ImageFailed, "removed from containerd", 5, 5)
		n.Want(t.Context(), one, one)
		n.is(t, wire.ImageFetching, "", 6, 5)
	})
	scenario(t, "a model needs the room", ByToken, func(t *testing.T, n *node) {
		n.Want(t.Context(), nil, one)
		pass(time.Hour)
		n.GiveUp(101)
		n.is(t, wire.ImageStored, "", 0, 1)
		n.GiveUp(100)
		n.is(t, wire.ImageFailed, "models come first", 0, 1)
	})
	scenario(t, "containerd loses a shared layer", ByToken, func(t *testing.T, n *node) {
		n.images.Store("base", true)
		n.Want(t.Context(), nil, one)
		pass(time.Hour)
		n.GiveUp(1) // it holds nothing
		n.is(t, wire.ImageStored, "", 0, 1)
		n.images.Clear()
		pass(time.Hour)
		n.is(t, wire.ImageStored, "", 0, 2)
	})
	scenario(t, "the pull fills the disk", Unknown, func(t *testing.T, n *node) {
		n.Want(t.Context(), one, nil)
		n.is(t, wire.ImageFetching, "", 1, 0)
		n.missing.Store(1)
		pass(time.Second)
		n.is(t, wire.ImageFailed, "too full", 1, 0)
	})
	scenario(t, "Pods pass many preloads", Public, func(t *testing.T, n *node) {
		var many []string
		for i := range 100 {
			many = append(many, fmt.Sprint(engine, i))
		}
		n.Want(t.Context(), nil, many)
		synctest.Wait()
		n.Want(t.Context(), many[:10], many)
		synctest.Wait()
		if n.pulls.Load() != 2 || n.fills.Load() != 1 || len(n.Progress()) != wire.MaxImages {
			t.Errorf("%d pulls, %d fills, %d images", n.pulls.Load(), n.fills.Load(), len(n.Progress()))
		}
	})
}
