package memory

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const (
	gib = 1 << 30
	// spanTime is how long the simulated kernel needs to deactivate deactivateSize bytes, whether they are active or not.
	// This is the time on a busy virtual machine.
	spanTime = 16 * time.Millisecond
)

// largeNode simulates the memory of a node with 1 TiB, for a Keeper in a synctest bubble. Its files are sparse, and count
// as completely in memory. Pages that are not active stand for both cold and mapped ones: deactivating them gains nothing.
type largeNode struct {
	spans []filePart // of all files, in the order of their creation

	mu            sync.Mutex
	active        map[filePart]int64 // bytes
	spare, lowest int64
	walked        int64 // bytes that the Keeper has tried to deactivate
}

type filePart struct {
	path string
	span
}

func newLargeNode(spare int64) *largeNode {
	return &largeNode{active: map[filePart]int64{}, spare: spare, lowest: spare}
}

// addModel returns a folder with files of the same size.
func (n *largeNode) addModel(t *testing.T, files int, size int64) Tree {
	t.Helper()
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for i := range files {
		path := filepath.Join(dir, fmt.Sprintf("%04d.safetensors", i))
		if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Truncate(path, size)); err != nil {
			t.Fatal(err)
		}
		for off := int64(0); off < size; off += deactivateSize {
			n.spans = append(n.spans, filePart{path, span{off, min(deactivateSize, size-off)}})
		}
	}
	return Tree{Dir: dir}
}

// activate makes the spans active, and leaves the spare memory as it is.
func (n *largeNode) activate(spans []filePart) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, s := range spans {
		n.active[s] = s.n
	}
}

// take lets Pods take memory at once.
func (n *largeNode) take(bytes int64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.spare -= bytes
	n.lowest = min(n.lowest, n.spare)
}

// allocate lets Pods take memory at 5 GiB/s.
func (n *largeNode) allocate(bytes int64) {
	const step = 5 * gib / 1000
	for ; bytes > 0; bytes -= step {
		n.take(step)
		time.Sleep(time.Millisecond)
	}
}

func (n *largeNode) read(field *int64) int64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return *field
}

func (n *largeNode) deactivate(f *os.File, off, size int64) error {
	time.Sleep(spanTime * time.Duration(size) / deactivateSize)
	n.mu.Lock()
	defer n.mu.Unlock()
	part := filePart{f.Name(), span{off, size}}
	n.spare += n.active[part]
	n.walked += size
	delete(n.active, part)
	return nil
}

// run runs a Keeper until the test ends.
func (n *largeNode) run(t *testing.T, cfg KeeperConfig, trees ...Tree) {
	t.Helper()
	cfg.Interval = time.Hour // measuring is not simulated
	cfg.Trees = func() []Tree { return trees }
	cfg.Thresholds = func() Thresholds { return Thresholds{Complete: true} }
	k, err := NewKeeper(cfg)
	if err != nil {
		t.Fatal(err)
	}
	k.limits = func() (limits, error) { return limits{{free: n.read(&n.spare), size: 1024 * gib}}, nil }
	k.deactivate = n.deactivate
	var running sync.WaitGroup
	running.Go(func() { _ = k.Run(t.Context()) })
	t.Cleanup(running.Wait)
	synctest.Wait()
}

// eachLargeModel runs a test in a bubble for each shape of a large model.
func eachLargeModel(t *testing.T, spare int64, test func(t *testing.T, n *largeNode, model Tree)) {
	t.Helper()
	for name, shape := range map[string]struct {
		files int
		size  int64
	}{
		"700 GB in 160 shards": {160, 4_375_000_000},
		"140 GB in 560 files":  {560, 250_000_000},
		"140 GB in one file":   {1, 140_000_000_000},
	} {
		t.Run(name, func(t *testing.T) {
			n := newLargeNode(spare)
			model := n.addModel(t, shape.files, shape.size)
			synctest.Test(t, func(t *testing.T) { test(t, n, model) })
		})
	}
}

// TestGuardKeepsAhead: Pods take nearly all the memory of an active model, at 5 GiB/s. The kubelet never sees pressure.
func TestGuardKeepsAhead(t *testing.T) {
	eachLargeModel(t, 100*gib, func(t *testing.T, n *largeNode, model Tree) {
		n.activate(n.spans)
		n.run(t, KeeperConfig{}, model)
		n.allocate(90*gib + int64(len(n.spans))*n.spans[0].n*9/10)
		if lowest := n.read(&n.lowest); lowest < 0 {
			t.Errorf("the node was %d GiB below the kubelet's threshold", -lowest/gib)
		}
	})
}

// TestGuardFindsActivePages: only a small part of a model is active, and each time another. The guard finds it within
// five simulated seconds, and walks less than a fifth of the model for that.
func TestGuardFindsActivePages(t *testing.T) {
	eachLargeModel(t, 100*gib, func(t *testing.T, n *largeNode, model Tree) {
		n.run(t, KeeperConfig{}, model)
		const spans = 64 // about 15 GiB
		last := len(n.spans) - spans
		for _, first := range []int{last, last, 0, last / 2, last/2 - spans} {
			n.activate(n.spans[first : first+spans])
			n.take(n.read(&n.spare) + gib)
			before, deadline := n.read(&n.walked), time.Now().Add(5*time.Second)
			for n.read(&n.spare) < DefaultReserve {
				if time.Now().After(deadline) {
					t.Fatalf("span %d: no relief after the guard has walked %d GiB", first, (n.read(&n.walked)-before)/gib)
				}
				time.Sleep(spanTime)
			}
			if walked := n.read(&n.walked) - before; walked > int64(len(n.spans))*n.spans[0].n/5 {
				t.Errorf("span %d: the guard has walked %d GiB", first, walked/gib)
			}
			time.Sleep(time.Minute) // the guard finds nothing more, and rests
		}
	})
}

// TestGuardMissesNothing: single active spans are too small for the first round to find them all.
func TestGuardMissesNothing(t *testing.T) {
	eachLargeModel(t, 0, func(t *testing.T, n *largeNode, model Tree) {
		var want int64
		for i := 3; i < len(n.spans); i += 37 {
			n.activate(n.spans[i : i+1])
			want += n.spans[i].n
		}
		n.take(want)
		n.run(t, KeeperConfig{}, model)
		time.Sleep(time.Minute)
		if spare := n.read(&n.spare); spare != 0 {
			t.Errorf("%d MiB are still active", -spare/mib)
		}
	})
}

// TestGuardCost: the guard does nothing without pressure. It takes a twentieth of a CPU if it cannot relieve the pressure,
// also while the Pods' memory changes a little.
func TestGuardCost(t *testing.T) {
	eachLargeModel(t, 100*gib, func(t *testing.T, n *largeNode, model Tree) {
		n.run(t, KeeperConfig{}, model)
		time.Sleep(time.Hour)
		if walked := n.read(&n.walked); walked > 0 {
			t.Errorf("the guard has walked %d bytes without pressure", walked)
		}
		n.take(99*gib + 100*mib)
		const period = time.Hour
		for range period / (6 * time.Second) {
			for _, change := range []int64{50 * mib, -50 * mib} {
				n.take(change)
				time.Sleep(3 * time.Second)
			}
		}
		busy := time.Duration(n.read(&n.walked)/deactivateSize) * spanTime
		if busy == 0 || busy > period/16 { // the period ends during a rest
			t.Errorf("the guard has worked for %v in %v", busy, period)
		}
	})
}

// TestGuardSparesImportantModels: pressure comes several times, and the less important model is enough to relieve it.
func TestGuardSparesImportantModels(t *testing.T) {
	n := newLargeNode(100 * gib)
	important := n.addModel(t, 40, 5_000_000_000)
	spared := n.spans
	other := n.addModel(t, 100, 5_000_000_000)
	synctest.Test(t, func(t *testing.T) {
		n.activate(n.spans)
		n.run(t, KeeperConfig{}, important, other)
		n.allocate(400 * gib)
		n.mu.Lock()
		defer n.mu.Unlock()
		for _, s := range spared {
			if n.active[s] == 0 {
				t.Fatalf("%v is not active any more", s)
			}
		}
	})
}

// TestGuardWhileLoading: a load that waits for its limiter does not delay the guard.
func TestGuardWhileLoading(t *testing.T) {
	n := newLargeNode(100 * gib)
	model := n.addModel(t, 160, 4_375_000_000)
	model.Keep = true
	synctest.Test(t, func(t *testing.T) {
		var loading atomic.Bool
		n.activate(n.spans)
		n.run(t, KeeperConfig{Reserve: mib, Wait: func(ctx context.Context, _ int) error {
			loading.Store(true)
			<-ctx.Done()
			return ctx.Err()
		}}, model)
		n.allocate(200 * gib)
		if lowest := n.read(&n.lowest); lowest < 0 || !loading.Load() {
			t.Errorf("only %d GiB were spare; loading: %t", lowest/gib, loading.Load())
		}
	})
}
