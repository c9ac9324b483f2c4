package publish

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// forgetful keeps a blob for an hour after it was sent or mounted.
type forgetful struct {
	Registry
	since sync.Map
}

func (*forgetful) Name() string { return "registry.invalid/team/m" }

func (r *forgetful) Exists(_ context.Context, desc ocispec.Descriptor) (bool, error) {
	since, ok := r.since.Load(desc.Digest)
	return ok && time.Since(since.(time.Time)) < time.Hour, nil
}

func (r *forgetful) MountBlob(ctx context.Context, d digest.Digest, from string) (bool, error) {
	there, _ := r.Exists(ctx, ocispec.Descriptor{Digest: d})
	if there && from == "team/m" {
		r.since.Store(d, time.Now())
	}
	return there, nil
}

func TestLongPushRenewsItsLayers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to, sent := new(forgetful), 0
		dest := newDestination(to, slog.New(slog.DiscardHandler), nil)
		dest.setUploads(nil, 1, false)
		err := dest.writeImage(t.Context(), imageParts{
			count: 10,
			send: func(_ context.Context, i int) ([]ocispec.Descriptor, error) {
				time.Sleep(time.Hour)
				sent++
				d := digest.FromString(fmt.Sprint(i))
				to.since.Store(d, time.Now())
				return []ocispec.Descriptor{{Digest: d}}, nil
			},
			finish: func(context.Context) error { return nil },
		})
		if err != nil || sent != 10 {
			t.Errorf("%d uploads for 10 layers: %v", sent, err)
		}
	})
}
