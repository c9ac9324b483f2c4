package permission

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/transfer"
)

func imageWithLayers(n int) *image.Image {
	img := &image.Image{Model: &model.Image{}}
	for i := range n {
		img.Model.Layers = append(img.Model.Layers, model.Layer{Digest: digest.FromString(strconv.Itoa(i)), Size: 1})
	}
	return img
}

func confirmAt(ctx context.Context, t *testing.T, mirror *httptest.Server, img *image.Image, fetch Fetch) error {
	t.Helper()
	registries := &transfer.Registries{Mirrors: []string{mirror.Listener.Addr().String()}}
	registries.Connect()
	defer registries.Disconnect()
	repos, _, err := registries.Open("registry.invalid/model:v1", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer repos.Close()
	gate := NewGate(Config{Registries: registries, Login: &transfer.Login{}, Log: slog.New(slog.DiscardHandler)})
	return gate.ConfirmDuring(ctx, repos, img, fetch)
}

// TestProofFollowsEachLayer: the proof of a layer is asked for after its download, and before the next one ends.
func TestProofFollowsEachLayer(t *testing.T) {
	img := imageWithLayers(3)
	asked := make(chan string, 3)
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Length", "1")
		w.Header().Set(pullapi.ConfirmHeader, "0")
		if r.Header.Get(pullapi.ConfirmHeader) != "" {
			w.Header().Set(pullapi.ConfirmHeader, pullapi.Confirmed)
			asked <- r.URL.Path
		}
	}))
	defer mirror.Close()
	err := confirmAt(wait.Context(t), t, mirror, img, func(ctx context.Context, img *image.Image, fetched func(store.Spec)) error {
		for _, spec := range slices.Backward(img.Specs()) {
			fetched(spec)
			select {
			case path := <-asked:
				if !strings.HasSuffix(path, spec.Digest.String()) {
					t.Errorf("the node has fetched %s, and asks for %s", spec.Digest, path)
				}
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestEachLayerIsProven: the node has all layers, and the mirror none. The registry sends proveAtOnce of them at a time.
// A single layer that it only claims keeps the model from the node.
func TestEachLayerIsProven(t *testing.T) {
	img := imageWithLayers(2 * proveAtOnce)
	for name, onlyClaimed := range map[string]string{"all are sent": "none", "one is not": img.Model.Layers[7].Digest.String()} {
		t.Run(name, func(t *testing.T) {
			ctx, giveUp := context.WithCancel(wait.Context(t))
			defer giveUp()
			var reading, askedAgain atomic.Int64
			together := make(chan struct{})
			mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Content-Length", "1")
				w.Header().Set(pullapi.ConfirmHeader, "0")
				if r.Header.Get(pullapi.ConfirmHeader) == "" {
					return
				}
				if reading.Add(1) == proveAtOnce {
					close(together)
				}
				select {
				case <-together:
				case <-r.Context().Done():
				}
				if !strings.HasSuffix(r.URL.Path, onlyClaimed) {
					w.Header().Set(pullapi.ConfirmHeader, pullapi.Confirmed)
				} else if askedAgain.Add(1) == 2 {
					giveUp()
				}
			}))
			defer mirror.Close()
			err := confirmAt(ctx, t, mirror, img, func(context.Context, *image.Image, func(store.Spec)) error { return nil })
			if isProven := onlyClaimed == "none"; isProven && err != nil || !isProven && !errors.Is(err, context.Canceled) {
				t.Errorf("after %d requests for a proof: %v", reading.Load(), err)
			}
		})
	}
}
