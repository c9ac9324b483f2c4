package peer

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/transfer"
)

// TestFullMirrorIsNotTheNode: the Pod's event names the mirror, and the tracker does not avoid the node.
func TestFullMirrorIsNotTheNode(t *testing.T) {
	t.Parallel()
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
		_, _ = io.WriteString(w, `{"errors":[{"code":"UNKNOWN","message":"no room in the store"}]}`)
	}))
	t.Cleanup(mirror.Close)
	r := newRegion(t)
	r.Desire("v1")
	n := r.newNode(func(c *Config) {
		c.Registries = transfer.Registries{Mirrors: []string{mirror.Listener.Addr().String()}}
	})
	if _, err := n.RequestVolume(wait.Context(t), csi.Volume{Target: "/pods/1", Model: "v1"}); err != nil {
		t.Fatal(err)
	}
	var trouble error
	wait.Until(t, func() error {
		if trouble = n.VolumeProgress("/pods/1").Trouble; trouble == nil {
			return errors.New("the volume has no trouble")
		}
		return nil
	})
	if text := trouble.Error(); !strings.HasPrefix(text, "the region's mirror") || !strings.HasSuffix(text, "no room in the store") {
		t.Errorf("the Pod hears %q", text)
	}
	if m := n.reach("v1", StateFailed); m.NodeFault || !strings.Contains(m.Error, "the mirror says") {
		t.Errorf("the node reports %+v", m)
	}
}
