package test

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// "shoal peer uninstall --wait", as the DaemonSet of "shoal uninstall" runs it, waits for the end of the peer and restores the node.
func TestUninstallPeer(t *testing.T) {
	t.Parallel()
	r := newRegion(t, 0)
	image, files := r.addAnyModel()
	node := filepath.Join(t.TempDir(), "etc")
	config := filepath.Join(node, "containerd", "certs.d")
	n := r.addNode(append(r.containerdFlags(config), "--containerd-toml", filepath.Join(node, "config.toml"))...)
	r.setDesired("v1")
	r.awaitFiles(image, files, n)
	r.containerdPath(config)
	r.until("a missing config_path is reported", func() bool {
		p := r.status(n).Problems
		return len(p) == 1 && strings.Contains(p[0].Message, `set config_path = "`+config+`"`)
	})

	uninstall, err := r.Place.Start(t.Context(), "admin",
		binary, "peer", "uninstall", "--wait", "--admin", "127.0.0.1:0", "--dir", n.Dir, "--containerd-config", config)
	must(t, err)
	t.Cleanup(uninstall.Kill)
	ready := func() int { return statusOf(t, "http://"+uninstall.Addr()+"/readyz") }
	if code := ready(); code != http.StatusServiceUnavailable {
		t.Errorf("with the peer still running: %d", code)
	}
	r.stop(n)
	r.until("the node is restored", func() bool { return ready() == http.StatusOK })
	for _, dir := range []string{n.Dir, node} {
		if _, err := os.Stat(dir); !os.IsNotExist(err) {
			t.Errorf("%s is still there (%v)", dir, err)
		}
	}
	must(t, uninstall.Stop(wait.Patience))
}
