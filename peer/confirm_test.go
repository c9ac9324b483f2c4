package peer

import (
	"context"
	"errors"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/peer/transfer"
	"github.com/shoal-project/shoal/tracker/wire"
)

// TestManifestProvesNothing: anybody who can push a manifest can list the layers of a private image. A node must not
// make a model of them for a repository that lacks them, whether it has the layers already or could get them from its
// peers.
func TestManifestProvesNothing(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	files := peertest.ModelFiles(1)
	image := r.Push("v1", files)
	layers := map[string]bool{}
	for _, l := range image.Layers {
		layers[l.Digest.String()] = true
	}
	thief := r.Host() + "/models/thief:v1"
	r.PushTo(r.OpenAt(thief), "v1", files)
	// The thief's repository has the manifest and the piece hashes, and none of the layers.
	r.SetFault(func(req *http.Request) registryserver.Fault {
		if strings.Contains(req.URL.Path, "/models/thief/") && layers[peertest.BlobOf(req)] {
			return registryserver.Fault{Status: http.StatusNotFound}
		}
		return registryserver.Fault{}
	})
	r.Desire("v1")
	owner := r.newNode()
	owner.reach("v1", StateReady)

	r.DesireModels(wire.DesiredModel{Name: "stolen", Reference: thief, AllNodes: true})
	other := r.newNode()
	for _, n := range []*node{owner, other} {
		if m := n.reach("stolen", StateFailed); !strings.Contains(m.Error, "the image's registry does not give it") {
			t.Errorf("%s: %q", n.name, m.Error)
		}
		if _, err := os.Stat(n.tree("stolen")); err == nil {
			t.Errorf("%s has made a model of layers that its repository lacks", n.name)
		}
	}
}

// TestConfirmationIsSaved: a model that the registry has confirmed stays available if the registry is down after a
// restart.
func TestConfirmationIsSaved(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", peertest.ModelFiles(1))
	r.Desire("v1")
	n := r.newNode()
	n.reach("v1", StateReady)
	n.stop()
	r.SetFault(peertest.RegistryDown)
	n.start()
	n.reach("v1", StateReady)
}

// TestPodReadsWithItsOwnLogin: the image of an inline volume is read with the Pod's login, although the node has the
// image and may read it itself.
func TestPodReadsWithItsOwnLogin(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	r.Push("v1", peertest.ModelFiles(1))
	r.Desire("v1")
	n := r.newNode()
	n.reach("v1", StateReady)
	r.SetFault(func(req *http.Request) registryserver.Fault {
		if user, password, _ := req.BasicAuth(); user == "pod" && password == "right" {
			return registryserver.Fault{}
		}
		return registryserver.Fault{Status: http.StatusUnauthorized, Header: http.Header{"Www-Authenticate": {`Basic realm="reg"`}}}
	})
	for name, tt := range map[string]struct {
		login transfer.Login
		state string
	}{
		"none":  {transfer.Login{}, StateFailed},
		"wrong": {transfer.Login{Username: "pod", Password: "wrong"}, StateFailed},
		"right": {transfer.Login{Username: "pod", Password: "right"}, StateReady},
	} {
		task := newTask(n.Peer, demand{DesiredModel: wire.DesiredModel{Name: name, Reference: r.Reference("v1")}, login: &tt.login})
		done := make(chan struct{})
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			defer close(done)
			task.run(ctx)
		}()
		wait.Until(t, func() error {
			if m, _ := task.progress(); m.State != tt.state {
				return errors.New(name + " is " + m.State + " " + m.Error)
			}
			return nil
		})
		cancel()
		wait.Receive(t, "the end of the task", done)
	}
}
