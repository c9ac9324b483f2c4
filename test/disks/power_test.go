package disks

import (
	"bytes"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/testkit/disktest"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

// A loss starts a Pod with the model next, and cuts the power of a host before its disk has the model.
type loss func(*region, host)

func (r *region) loseEverything(h host) {
	must(r.t, h.disk.IgnoreFlushes())
	r.mountAndNameNext()
	r.cutPower(h)
}

// loseWeights is the worst case: names, sizes, times and Shoal's own files are on the disk.
func (r *region) loseWeights(h host) {
	must(r.t, h.disk.Hold(weights))
	r.mountAndNameNext()
	must(r.t, r.node.AwaitChecked(r.t.Context()))
	wait.Until(r.t, func() error { // temporary files vanish meanwhile
		return walk(h.Dir, func(path string, content []byte) error {
			if bytes.Contains(content, []byte(weights)) {
				return nil
			}
			return syncPath(path)
		})
	})
	r.cutPower(h)
	var hasEmptyShard bool
	must(r.t, walk(h.Dir, func(_ string, content []byte) error {
		hasEmptyShard = hasEmptyShard || len(content) >= shardSize && !bytes.Contains(content, []byte(weights))
		return nil
	}))
	if !hasEmptyShard {
		r.t.Fatal("the power cut has left no file without its content, so the test would prove nothing")
	}
}

// walk visits the folders and regular files below dir.
func walk(dir string, visit func(path string, content []byte) error) error {
	return filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir():
			return visit(path, nil)
		case !d.Type().IsRegular():
			return nil
		}
		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return visit(path, content)
	})
}

// afterEachLoss runs a test with the program that starts after the power cut.
func afterEachLoss(t *testing.T, test func(t *testing.T, r *region, lose loss, shoal string)) {
	t.Parallel()
	for name, tc := range map[string]struct {
		lose    loss
		program string
	}{
		"nothing flushed":              {(*region).loseEverything, shoalVariable},
		"nothing flushed and rollback": {(*region).loseEverything, releaseVariable},
		"only metadata":                {(*region).loseWeights, shoalVariable},
		"only metadata and rollback":   {(*region).loseWeights, releaseVariable},
	} {
		t.Run(name, func(t *testing.T) {
			onEachFileSystem(t, func(t *testing.T, kind disktest.FileSystem) {
				test(t, newRegion(t, kind), tc.lose, programIn(t, tc.program))
			})
		})
	}
}

func TestNodeLosesPower(t *testing.T) {
	afterEachLoss(t, func(t *testing.T, r *region, lose loss, shoal string) {
		lose(r, r.node)
		r.mirror.Kill() // so that no repair hides what the node believes
		r.node.Command = []string{shoal}
		r.start(r.node)
		if r.isNextAvailable() {
			t.Error("the lost model is available")
		}
		// The folder stays until the peer has seen that no Pod has it mounted any more.
		wait.For(t, "the lost model's folder is gone", func() bool { return !exists(r.node.tree(r.next)) })

		r.start(r.mirror)
		r.mount(r.node, r.next)
		r.mount(r.node, r.old)
		if n := r.metric(r.node, receivedBytes); n < shardSize || n >= 2*shardSize {
			t.Errorf("the node has fetched %d bytes, want one of its two shards of %d", n, shardSize)
		}
		// A neighbour verifies each piece, so it gets the model only if this node serves all of it right.
		r.leaveLayersToNodes()
		r.mount(r.addNode(), r.next)
	})
}

func TestMirrorLosesPower(t *testing.T) {
	afterEachLoss(t, func(t *testing.T, r *region, lose loss, shoal string) {
		r.readFromMirror(r.old)
		must(t, r.mirror.Stop(wait.Patience)) // which syncs the old model
		r.start(r.mirror)
		lose(r, r.mirror)
		synced := r.old.Layers[0].Digest
		before := r.registry.Sent(synced)
		r.mirror.Command = []string{shoal}
		r.start(r.mirror)
		r.readFromMirror(r.next)
		if n := r.registry.Sent(synced) - before; n > 0 {
			t.Errorf("%d bytes of a synced layer were fetched again", n)
		}
		r.node.Kill()
		r.mount(r.addNode(), r.next)
	})
}

// readFromMirror checks the mirror's first answer for each layer. A node would ask again after a wrong one.
func (r *region) readFromMirror(m image) {
	r.t.Helper()
	bundle, err := r.Bundle(r.t.Context(), "node/reader")
	must(r.t, err)
	client := http.Client{Timeout: wait.Patience, Transport: &http.Transport{TLSClientConfig: bundle.Client(certs.Mirror)}}
	defer client.CloseIdleConnections()
	expect := func(kind string, want digest.Digest) {
		resp, err := client.Get(fmt.Sprintf("%s/v2/model/%s/%s?ns=%s", r.mirror.URL(), kind, want, r.registry.Addr()))
		must(r.t, err)
		defer resp.Body.Close()
		if got, err := digest.FromReader(resp.Body); got != want {
			r.t.Fatalf("the mirror sends %s for %s: %s, %v", got, want, resp.Status, err)
		}
	}
	expect("manifests", m.Manifest.Digest)
	for _, l := range m.Layers {
		expect("blobs", l.Digest)
	}
}

// TestVisibleFilesSurvive: without a kubelet, programs read the folder while no peer runs.
func TestVisibleFilesSurvive(t *testing.T) {
	onEachFileSystem(t, func(t *testing.T, kind disktest.FileSystem) {
		r := newRegion(t, kind)
		n := r.withDisk(r.NewNode("plain", regiontest.NoYield))
		r.start(n)
		named := wire.DesiredModel{Name: "next", Reference: r.next.reference, Nodes: []string{n.Name}}
		must(t, r.Control.SetDesired(t.Context(), wire.Desired{Models: []wire.DesiredModel{named}}))
		wait.For(t, "the node reports the model as ready", func() bool {
			status, err := n.Status(t.Context())
			return err == nil && len(status.Models) == 1 && status.Models[0].State == "Ready"
		})
		r.cutPower(n)
		must(t, r.next.compare(n.ModelDir("next")))
	})
}
