package pulls

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/testkit/disktest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

const (
	// largeLayer has eight segments. It is followed by more small layers than containerd fetches at once.
	largeLayer, smallLayer = 31 << 20, 100 << 10
	// longestStall is what the manual promises.
	longestStall = 45 * time.Second
)

// A part is something that fails.
type part string

const (
	mirror        part = "mirror"
	mirrorOfSwarm part = "mirror of a swarm"
	tracker       part = "tracker"
	peer          part = "peer"
	neighbour     part = "neighbour"
	mirrorsDisk   part = "disk of the mirror"
	peersDisk     part = "disk of the peer"
)

// A moment is when it fails.
type moment string

const (
	beforePull  moment = "before the pull"
	beforeLayer moment = "before a layer"
	withinLayer moment = "within a layer"
)

// TestPullsSurvive: whichever part of Shoal fails, containerd gets the right image.
func TestPullsSurvive(t *testing.T) {
	eachContainerd(t, func(t *testing.T, program, _ string) {
		for _, failing := range []part{mirror, mirrorOfSwarm, tracker, peer, neighbour, mirrorsDisk, peersDisk} {
			for how, isSilent := range map[string]bool{"ends": false, "is silent": true} {
				for _, when := range []moment{beforePull, beforeLayer, withinLayer} {
					if failing == peer && isSilent && when != beforePull {
						continue // it cannot close its connections. On a cluster, its liveness probe ends it
					}
					t.Run(fmt.Sprint(failing, " ", how, " ", when), func(t *testing.T) {
						t.Parallel()
						survive(newRegion(t, program), failing, isSilent, when)
					})
				}
			}
		}
	})
}

// TestRangesSurvive: containerd 2 can be set to read a layer in several ranges at once. If a host refuses one
// of the later ranges, it asks no other host.
func TestRangesSurvive(t *testing.T) {
	const inRanges = "[plugins.'io.containerd.transfer.v1.local']\nconcurrent_layer_fetch_buffer = 1048576\n"
	eachContainerd(t, func(t *testing.T, program, version string) {
		if strings.HasPrefix(version, "1.") {
			return
		}
		for _, failing := range []part{mirror, mirrorOfSwarm, peer} {
			t.Run(string(failing), func(t *testing.T) {
				t.Parallel()
				survive(newRegion(t, program, inRanges), failing, false, withinLayer)
			})
		}
	})
}

func survive(r *region, failing part, isSilent bool, when moment) {
	t := r.t
	pushed := r.push(largeLayer, smallLayer, smallLayer, smallLayer, smallLayer, smallLayer)
	layer, heldAt := pushed.layers[0].Digest, int64(0)
	if when == withinLayer {
		heldAt = largeLayer / 2
	}
	release := r.hold(layer, heldAt)
	fail := r.startWith(failing, isSilent, layer)
	if when == beforePull {
		fail()
		release()
	}
	pulled := make(chan error, 1)
	go func() { pulled <- r.pull(pushed) }()
	if when != beforePull {
		wait.For(t, "containerd to wait for the large layer", func() bool { return r.received() > 5*smallLayer+heldAt/4 })
		fail()
		release()
	}
	stall, err := r.await(pulled)
	t.Logf("the longest stall had %v, and containerd asked the registry for %d blobs", stall.Round(time.Second), r.directBlobs.Load())
	if err != nil || stall > longestStall {
		t.Errorf("the pull has stalled for %v: %v", stall, err)
	}
}

// hold keeps the bytes of a blob from the offset `at` away from the mirror, until release is called.
func (r *region) hold(blob digest.Digest, at int64) (release func()) {
	gate := make(chan struct{})
	r.forMirror.Store(new(func(req *http.Request) registryserver.Fault {
		if req.Method != http.MethodGet || !strings.HasSuffix(req.URL.Path, blob.String()) {
			return registryserver.Fault{}
		}
		var from int64
		_, _ = fmt.Sscanf(req.Header.Get("Range"), "bytes=%d-", &from) // without a range, it is 0
		return registryserver.Fault{At: max(0, at-from), Wait: gate}
	}))
	release = sync.OnceFunc(func() { close(gate) })
	r.t.Cleanup(release)
	return release
}

// startWith starts a region in which a part matters for a blob, and returns what makes that part fail.
func (r *region) startWith(failing part, isSilent bool, blob digest.Digest) (fail func()) {
	if name, isDisk := strings.CutPrefix(string(failing), "disk of the "); isDisk {
		disk := r.addDisk(name)
		r.start()
		if isSilent {
			return func() { must(r.t, disk.Hold(disktest.All)) }
		}
		return func() { must(r.t, disk.Fail(disktest.All)) }
	}
	r.start()
	daemons := map[part]*regiontest.Daemon{mirror: r.Mirror, mirrorOfSwarm: r.Mirror, tracker: r.Tracker, peer: r.peer}
	if failing != mirror && failing != peer {
		daemons[neighbour] = r.addNeighbour(blob)
	}
	signal := syscall.SIGKILL
	if isSilent {
		signal = syscall.SIGSTOP
	}
	return func() { must(r.t, daemons[failing].Signal(signal)) }
}

// await returns the result of a pull, and the longest time in which containerd has received nothing.
func (r *region) await(pulled <-chan error) (stall time.Duration, err error) {
	size, since := r.received(), time.Now()
	ended := wait.PollEvery(r.t.Context(), 100*time.Millisecond, func(context.Context) error {
		stall = max(stall, time.Since(since))
		if now := r.received(); now != size {
			size, since = now, time.Now()
		}
		select {
		case err = <-pulled:
			return nil
		default:
			return errors.New("the pull has not ended")
		}
	})
	return stall, errors.Join(ended, err)
}

// TestSlowRegistryIsNoFailure: nodes that share a layer get nothing before the mirror has its first
// segment. Here that takes 40 seconds, which is longer than containerd waits for an answer.
func TestSlowRegistryIsNoFailure(t *testing.T) {
	eachContainerd(t, func(t *testing.T, program, _ string) {
		t.Parallel()
		r := newRegion(t, program)
		pushed := r.push(4 << 20)
		config := r.Path("mirror.yaml")
		text := fmt.Sprintf("upstream: [{name: %s, address: 'http://%s', rate: 100KiB}]", registryName, r.registry.Addr())
		must(t, os.WriteFile(config, []byte(text), 0o644))
		r.run(r.NewMirror("mirror", "--config", config, "--keep-free=0"))
		r.peer = r.addPeer("peer", r.containerd.root)
		r.addNeighbour(pushed.layers[0].Digest)
		if err := r.pull(pushed); err != nil || r.directBlobs.Load() > 0 {
			t.Errorf("containerd has asked the registry for %d blobs: %v", r.directBlobs.Load(), err)
		}
	})
}

// TestMovedTag: containerd gets the new image at once, also while only the mirror cannot reach the registry.
func TestMovedTag(t *testing.T) {
	eachContainerd(t, func(t *testing.T, program, _ string) {
		t.Parallel()
		r := newRegion(t, program)
		r.start()
		for range 2 {
			must(t, r.pull(r.push(smallLayer)))
		}
		if n := r.directBlobs.Load(); n > 0 {
			t.Errorf("containerd has asked the registry for %d blobs", n)
		}
		r.forMirror.Store(new(func(*http.Request) registryserver.Fault {
			return registryserver.Fault{Status: http.StatusBadGateway}
		}))
		must(t, r.pull(r.push(smallLayer)))
	})
}
