package test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

// region is a registry in this process, and a mirror, a tracker and nodes as separate processes with mutual TLS.
type region struct {
	*regiontest.Region
	t        *testing.T
	upstream *upstream
}

type daemon = regiontest.Daemon

// newEmptyRegion starts only the registry. change changes its configuration.
func newEmptyRegion(t *testing.T, change ...func(*registryserver.Config)) *region {
	t.Helper()
	r := &region{t: t, upstream: newUpstream(t, nil, change...)}
	r.Region = &regiontest.Region{Shoal: binary, Dir: removeAtEnd(t, t.TempDir()), Place: *place(t)}
	t.Cleanup(r.Close)
	return r
}

// removeAtEnd returns dir, and removes it after the test. The folders of models are read-only, so t.TempDir can do
// that only for root.
func removeAtEnd(t *testing.T, dir string) string {
	t.Cleanup(func() {
		if err := disk.RemoveTree(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// newBareRegion also starts a mirror.
func newBareRegion(t *testing.T, change ...func(*registryserver.Config)) *region {
	t.Helper()
	r := newEmptyRegion(t, change...)
	r.startMirror("mirror")
	return r
}

// newRegion also starts a tracker and nodes.
func newRegion(t *testing.T, nodes int, change ...func(*registryserver.Config)) *region {
	t.Helper()
	r := newBareRegion(t, change...)
	r.startTracker()
	for range nodes {
		r.addNode()
	}
	return r
}

func (r *region) startTracker() {
	r.t.Helper()
	must(r.t, r.StartTracker(r.t.Context()))
	r.logOnFailure(r.Tracker)
}

func (r *region) startMirror(name string, flags ...string) *daemon {
	r.t.Helper()
	return r.start(r.NewMirror(name, append(flags, regiontest.Upstream(r.upstream.host))...))
}

// newNode prepares another node.
func (r *region) newNode(flags ...string) *daemon {
	return r.NewNode(fmt.Sprint("n", len(r.Nodes)+1), append([]string{regiontest.NoYield}, flags...)...)
}

// addNode starts another node.
func (r *region) addNode(flags ...string) *daemon {
	r.t.Helper()
	return r.start(r.newNode(flags...))
}

// start starts a daemon, at the address of its last run if it had one.
func (r *region) start(d *daemon, flags ...string) *daemon {
	r.t.Helper()
	must(r.t, d.Start(r.t.Context(), flags...))
	r.logOnFailure(d)
	return d
}

func (r *region) logOnFailure(d *daemon) {
	thisRun := d.Program
	r.t.Cleanup(func() {
		if thisRun.Kill(); r.t.Failed() {
			r.t.Logf("%s:\n%s", d.Name, thisRun.Log())
		}
	})
}

// kill kills daemons, which must still be running.
func (r *region) kill(daemons ...*daemon) {
	r.t.Helper()
	for _, d := range daemons {
		must(r.t, d.Signal(syscall.SIGKILL))
		wait.Receive(r.t, "the end of "+d.Name, d.Done())
	}
}

// stop sends SIGTERM, after which the daemon must end with exit code 0.
func (r *region) stop(d *daemon) {
	r.t.Helper()
	must(r.t, d.Stop(wait.Patience))
}

// issue returns the folder with the certificate of an identity.
func (r *region) issue(identity string) string {
	r.t.Helper()
	dir, err := r.Certs(r.t.Context(), identity)
	must(r.t, err)
	return dir
}

// get returns the answer for a path of the admin address.
func (r *region) get(d *daemon, path string) string {
	r.t.Helper()
	text, err := d.Get(r.t.Context(), path)
	must(r.t, err)
	return string(text)
}

func (r *region) status(node *daemon) wire.Progress {
	r.t.Helper()
	p, err := node.Status(r.t.Context())
	must(r.t, err)
	return p
}

func (r *region) metric(d *daemon, name string) int64 {
	r.t.Helper()
	v, err := d.Metric(r.t.Context(), name)
	must(r.t, err)
	return v
}

// push pushes the files of dir as a tag, and returns the image.
func (r *region) push(dir, tag string, flags ...string) *model.Image {
	r.t.Helper()
	ref := r.reference(tag)
	r.upstream.Uncounted(func() {
		succeed(r.t, append([]string{"push", dir, ref, "--plain-http", "--state", r.Path("state")}, flags...)...)
	})
	return r.resolve(tag)
}

func (r *region) resolve(tag string) *model.Image {
	r.t.Helper()
	image, err := model.Resolve(wait.Context(r.t), openRepository(r.t, r.reference(tag)), tag)
	must(r.t, err)
	return image
}

// setDesired sets the images that all nodes should have.
func (r *region) setDesired(tags ...string) {
	r.t.Helper()
	var d wire.Desired
	for _, tag := range tags {
		d.Models = append(d.Models, wire.DesiredModel{Name: tag, Reference: r.reference(tag), AllNodes: true})
	}
	if err := r.Control.SetDesired(r.t.Context(), d); err != nil {
		r.t.Fatal(err)
	}
}

// until waits until ok returns true. The test fails if a node ends unexpectedly, or if its time is up.
func (r *region) until(what string, ok func() bool) {
	r.t.Helper()
	// Most checks are requests, which take CPU time from the daemons.
	must(r.t, wait.PollEvery(wait.Within(r.t, hangTime), 100*time.Millisecond, func(context.Context) error {
		if ok() {
			return nil
		}
		if i := slices.IndexFunc(r.Nodes, (*daemon).Crashed); i >= 0 {
			return wait.Final(fmt.Errorf("%s: not reached, because %s has ended", what, r.Nodes[i].Name))
		}
		return errors.New(what + ": not reached")
	}))
}

// reference returns the reference of the image that push has pushed as tag.
func (r *region) reference(tag string) string { return r.upstream.host + "/models/m:" + tag }

// report returns the last report of a node on an image, or the zero value if there is none.
func (r *region) report(node *daemon, tag string) wire.ModelProgress {
	all, err := r.Control.Progress(r.t.Context())
	if err != nil {
		return wire.ModelProgress{} // the tracker may be down
	}
	for _, p := range all {
		for _, m := range p.Models {
			if p.Node == node.Name && m.Name == tag {
				return m
			}
		}
	}
	return wire.ModelProgress{}
}

// tree returns the folder in which the node makes the files of an image available.
func tree(d *daemon, image *model.Image) string {
	return filepath.Join(d.Dir, "models", image.Manifest.Digest.Encoded())
}

// awaitFiles waits until the image is available on the nodes, and compares every file.
func (r *region) awaitFiles(image *model.Image, files map[string][]byte, nodes ...*daemon) {
	r.t.Helper()
	for _, n := range nodes {
		r.until(n.Name+" has the model", func() bool {
			_, err := os.Stat(tree(n, image))
			return err == nil
		})
		checkTree(r.t, tree(n, image), files)
	}
}

// awaitReady waits until the node reports the image as ready.
func (r *region) awaitReady(node *daemon, tag string) wire.ModelProgress {
	r.t.Helper()
	var m wire.ModelProgress
	r.until(node.Name+" reports "+tag+" as ready", func() bool {
		m = r.report(node, tag)
		return m.State == "Ready"
	})
	return m
}

// held is a layer of which the registry sends only the first heldFrom bytes until release.
type held struct {
	layer   model.Layer
	release func()
}

// heldFrom is the beginning of the mirror's second range request.
const heldFrom = 8 << 20

// holdLargestLayer stops the registry in the middle of the largest layer.
func (r *region) holdLargestLayer(image *model.Image) held {
	var h held
	for _, l := range image.Layers {
		if l.Size > h.layer.Size {
			h.layer = l
		}
	}
	gate := make(chan struct{})
	h.release = sync.OnceFunc(func() { close(gate) })
	r.t.Cleanup(h.release)
	r.upstream.set(func(req *http.Request) registryserver.Fault {
		var from int64
		_, err := fmt.Sscanf(req.Header.Get("Range"), "bytes=%d-", &from)
		if err == nil && from >= heldFrom && strings.HasSuffix(req.URL.Path, h.layer.Digest.String()) {
			return registryserver.Fault{Wait: gate}
		}
		return registryserver.Fault{}
	})
	return h
}

// before returns how many bytes of the image nodes can have before release.
func (h held) before(image *model.Image) int64 {
	piece := model.PieceLength(h.layer.Size)
	return imageSize(image) - h.layer.Size + heldFrom/piece*piece
}

// awaitHeldPart waits until the nodes have everything that the registry sends before release, and returns the number of bytes.
func (r *region) awaitHeldPart(image *model.Image, h held, tag string, nodes ...*daemon) int64 {
	r.t.Helper()
	want := h.before(image)
	for _, n := range nodes {
		r.until(fmt.Sprintf("%s has %d bytes", n.Name, want), func() bool { return r.report(n, tag).Bytes >= want })
	}
	return want
}

func imageSize(image *model.Image) (sum int64) {
	for _, l := range image.Layers {
		sum += l.Size
	}
	return sum
}
