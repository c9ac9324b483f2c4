package packing

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/scratch"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// twoShards has the files a and b. Opening b waits for the result of last.
type twoShards struct{ last <-chan error }

func (twoShards) List(context.Context) ([]model.File, error) {
	return []model.File{{Path: "a", Size: minTableLayer}, {Path: "b", Size: minTableLayer + 1}}, nil
}

func (s twoShards) Open(ctx context.Context, path string, offset int64, _ readahead.Caller) (io.ReadCloser, error) {
	if path == "a" {
		return io.NopCloser(bytes.NewReader(make([]byte, minTableLayer-offset))), nil
	}
	select {
	case err := <-s.last:
		return io.NopCloser(bytes.NewReader(make([]byte, minTableLayer+1-offset))), err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// watchedRegistry counts the manifests that it gets, and holds back its answers about one blob.
type watchedRegistry struct {
	registries.Location
	manifests atomic.Int64
	held      atomic.Pointer[string]
	asked     atomic.Int64 // for that blob
	release   chan struct{}
	refuses   atomic.Pointer[func(*http.Request) bool]
	refused   atomic.Bool
}

func newWatchedRegistry(t *testing.T) *watchedRegistry {
	r := &watchedRegistry{release: make(chan struct{})}
	server, err := registryserver.New(registryserver.Config{Dir: scratch.Dir(t), Faults: func(req *http.Request) registryserver.Fault {
		if req.Method == http.MethodPut && strings.Contains(req.URL.Path, "/manifests/") {
			r.manifests.Add(1)
		}
		if refuses := r.refuses.Load(); refuses != nil && (*refuses)(req) {
			return faults.Fault{Status: http.StatusForbidden}
		}
		if held := r.held.Load(); held != nil && strings.HasSuffix(req.URL.Path, *held) {
			r.asked.Add(1)
			return faults.Fault{Wait: r.release}
		}
		return faults.Fault{}
	}})
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() { server.Run(t.Context()) })
	t.Cleanup(running.Wait)
	r.Location = registries.Location{Host: server.Addr().String(), Repository: "m", Tag: "v1", Insecure: true}
	return r
}

// lastProgress keeps the last report.
type lastProgress struct{ atomic.Pointer[Progress] }

func (l *lastProgress) report(p Progress) { l.Store(&p) }

// awaitFirstShard waits for a table, and checks that the registry has what it lists, and no manifest.
func (l *lastProgress) awaitFirstShard(t *testing.T, p *Packer, r *watchedRegistry) {
	t.Helper()
	ctx := wait.Context(t)
	err := wait.Poll(ctx, func(context.Context) error {
		if last := l.Load(); last == nil || last.Table == "" {
			return fmt.Errorf("no table in %+v", last)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	repo, err := p.Registries.Open(ctx, "", r.Location)
	if err != nil {
		t.Fatal(err)
	}
	defer repo.Close()
	layers, err := model.FetchUnfinishedTable(ctx, repo, l.Load().Table)
	if err != nil || len(layers) != 1 || layers[0].Files[0].Path != "a" {
		t.Fatalf("the table has %+v: %v", layers, err)
	}
	_, errHashes := model.FetchHashLayer(ctx, repo, layers[0])
	_, errLayer := repo.StatBlob(ctx, layers[0].Digest, nil)
	if err := errors.Join(errHashes, errLayer); err != nil || r.manifests.Load() > 0 {
		t.Errorf("%d manifests: %v", r.manifests.Load(), err)
	}
}

func packerOf(t *testing.T, source publish.Source) *Packer {
	p := &Packer{Registries: registries.NewClient(nil, nil)}
	p.OpenSource = func(context.Context, *v1alpha1.ModelSource, sources.Scope) (publish.Source, error) {
		return source, nil
	}
	t.Cleanup(p.Registries.Close)
	return p
}

// TestTablesOfAPacking: both registries list the first shard while the second one is read. Its failure leaves no manifest.
func TestTablesOfAPacking(t *testing.T) {
	last := make(chan error, 1)
	p, first, second := packerOf(t, twoShards{last}), newWatchedRegistry(t), newWatchedRegistry(t)
	var packed, copied lastProgress
	packed.report(Progress{})
	var hasEnded atomic.Bool
	var packErr, copyErr error
	var working sync.WaitGroup
	working.Go(func() {
		defer hasEnded.Store(true)
		_, packErr = p.Pack(t.Context(), Task{Source: &v1alpha1.ModelSource{AllowIncomplete: true}, To: first.Location}, packed.report)
	})
	working.Go(func() {
		packing := func() (Progress, bool) { return *packed.Load(), !hasEnded.Load() }
		copyErr = p.CopyAhead(t.Context(), CopyTask{To: second.Location, From: []registries.Location{first.Location}}, packing, copied.report)
	})
	packed.awaitFirstShard(t, p, first)
	copied.awaitFirstShard(t, p, second)
	last <- io.ErrUnexpectedEOF
	working.Wait()
	if manifests := first.manifests.Load() + second.manifests.Load(); packErr == nil || copyErr != nil || manifests > 0 {
		t.Errorf("%d manifests after the errors %v and %v", manifests, packErr, copyErr)
	}
}

// TestTableAfterAFailure: the registry refuses the first table, and the next try lists its layer.
func TestTableAfterAFailure(t *testing.T) {
	last := make(chan error, 1)
	p, r := packerOf(t, twoShards{last}), newWatchedRegistry(t)
	var packed lastProgress
	refuse := func(req *http.Request) bool {
		isFinished := packed.Load() != nil && packed.Load().Layers != ""
		return isFinished && req.Method == http.MethodPost && r.refused.CompareAndSwap(false, true)
	}
	r.refuses.Store(&refuse)
	var working sync.WaitGroup
	working.Go(func() {
		_, _ = p.Pack(t.Context(), Task{Source: &v1alpha1.ModelSource{AllowIncomplete: true}, To: r.Location}, packed.report)
	})
	packed.awaitFirstShard(t, p, r)
	last <- io.ErrUnexpectedEOF
	working.Wait()
	if !r.refused.Load() {
		t.Error("no table was refused")
	}
}

// TestTablesOfACopy: the second registry lists the first shard while the second one is copied. A copy that has begun
// during the packing goes on with that after the packing's end.
func TestTablesOfACopy(t *testing.T) {
	last := make(chan error)
	close(last)
	p, first := packerOf(t, twoShards{last}), newWatchedRegistry(t)
	var packed lastProgress
	image, err := p.Pack(t.Context(), Task{Source: &v1alpha1.ModelSource{AllowIncomplete: true}, To: first.Location}, packed.report)
	if err != nil {
		t.Fatal(err)
	}
	// The shards are packed side by side. The held one comes last here, so a copy that asks for it has begun the other.
	layers := packed.Load().FinishedLayers()
	slices.SortFunc(layers, func(a, b ocispec.Descriptor) int { return cmp.Compare(a.Size, b.Size) })
	smaller, larger := layers[0], layers[1]
	finished := Progress{Layers: fmt.Sprintf("%s %d\n%s %d\n", smaller.Digest, smaller.Size, larger.Digest, larger.Size)}
	first.held.Store(new(larger.Digest.String()))
	ending := func() (Progress, bool) { return finished, first.asked.Load() < 2 } // until both copies have begun both layers
	var copying errgroup.Group
	for _, copyImage := range []func(CopyTask, func(Progress)) error{
		func(task CopyTask, report func(Progress)) error {
			_, err := p.EnsureImage(t.Context(), task, report)
			return err
		},
		func(task CopyTask, report func(Progress)) error {
			return p.CopyAhead(t.Context(), task, ending, report)
		},
	} {
		second, copied := newWatchedRegistry(t), new(lastProgress)
		task := CopyTask{Digest: image.Digest, To: second.Location, From: []registries.Location{first.Location}}
		copying.Go(func() error { return copyImage(task, copied.report) })
		copied.awaitFirstShard(t, p, second)
	}
	close(first.release)
	if err := copying.Wait(); err != nil {
		t.Error(err)
	}
}
