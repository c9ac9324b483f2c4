package test

import (
	"os"
	"os/exec"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/patience"
	"github.com/shoal-project/shoal/tracker/wire"
)

// This file is for tests that count copies. Beside a slow node, others fetch pieces again by design.
// So that a busy machine does not change the count, the daemons of these tests get a patience.Slack.

// setSlack applies to the daemons that are created from now on.
func (r *region) setSlack(slack patience.Slack) {
	r.Place.Command = func(args ...string) *exec.Cmd {
		cmd := place(r.t).Command(args...)
		cmd.Env = append(cmd.Env, patience.Variable+"="+slack.String())
		return cmd
	}
}

// newPatientRegion is like newRegion, but nobody is ever taken for slow or dead.
func newPatientRegion(t *testing.T, nodes int, change ...func(*registryserver.Config)) *region {
	t.Helper()
	r := newBareRegion(t, change...)
	r.setSlack(patience.Endless())
	r.startTracker()
	for range nodes {
		r.addNode()
	}
	return r
}

// finishWithout tells a patient tracker that a killed node has left, until the others have the image.
// Once is not enough: the node's last announce may arrive later.
func (r *region) finishWithout(killed *daemon, image *model.Image) {
	r.t.Helper()
	node, err := r.Client(r.t.Context(), "node/"+killed.Name)
	must(r.t, err)
	defer node.Close()
	r.until("the other nodes have the model", func() bool {
		for _, l := range image.Layers {
			left := wire.Announce{Node: killed.Name, Addr: killed.Listen, Size: l.Size, Left: true}
			_, err := node.Announce(wait.Context(r.t), wire.Key{Digest: l.Digest, Root: l.Root}, left)
			must(r.t, err)
		}
		for _, n := range r.Nodes {
			if _, err := os.Stat(tree(n, image)); err != nil && n != killed {
				return false
			}
		}
		return true
	})
}

func (r *region) mirrorSent() int64 {
	r.t.Helper()
	return r.metric(r.Mirror, "shoal_mirror_sent_bytes_total")
}

// checkCopies checks that sent is at most percent of size. Both are in bytes.
func checkCopies(t *testing.T, what string, sent, size, percent int64) {
	t.Helper()
	t.Logf("%s %.3f copies", what, float64(sent)/float64(size))
	if sent > size*percent/100 {
		t.Errorf("%s %d bytes, which is more than %d %% of %d", what, sent, percent, size)
	}
}
