package test

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/tracker/wire"
)

const registryTable = "[plugins.'io.containerd.grpc.v1.cri'.registry]\n"

// nodeWithFiles returns the root of a node that has these files in /etc/containerd.
func nodeWithFiles(t *testing.T, files map[string]string) string {
	t.Helper()
	root := t.TempDir()
	for name, text := range files {
		path := filepath.Join(root, "etc", "containerd", name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

// A peer that cannot configure containerd is ready, gets its models, and says which Helm value helps.
func TestPeerWithoutContainerd(t *testing.T) {
	t.Parallel()
	r := newRegion(t, 0)
	busy, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	const config = "version = 2\n" + registryTable + "config_path = '/etc/containerd/certs.d'\n"
	reasons := map[*daemon]string{}
	for _, c := range []struct {
		files          map[string]string
		listen, reason string
	}{
		{nil, "127.0.0.1:0", "ContainerdConfig"},
		{map[string]string{"config.toml": config, "certs.d": "a file"}, "127.0.0.1:0", "ContainerdHosts"},
		{map[string]string{"config.toml": config}, busy.Addr().String(), "ContainerdHosts"},
	} {
		n := r.addNode("--containerd-config=auto", "--host-root", nodeWithFiles(t, c.files), "--containerd-listen", c.listen)
		reasons[n] = c.reason
	}
	image, files := r.addAnyModel()
	r.setDesired("v1")
	r.awaitFiles(image, files, r.Nodes...)
	for n, reason := range reasons {
		r.until(n.Name+" reports "+reason, func() bool {
			return slices.ContainsFunc(r.status(n).Problems, func(p wire.Problem) bool {
				return p.Reason == reason && strings.Contains(p.Message, "peer.containerd.configure=false")
			})
		})
		r.get(n, "/readyz")
	}
}

func TestPeerCheck(t *testing.T) {
	t.Parallel()
	const twoDirs = "version = 2\n" + registryTable + "config_path = '/etc/containerd/certs.d:/etc/docker/certs.d'\n"
	for name, c := range map[string]struct {
		config, version string
		code            int
		say             string
	}{
		"format 4": {
			config: "version = 4\n[plugins.'io.containerd.cri.v1.images'.registry]\nconfig_path = '/etc/hosts.d'\n", say: "reads /etc/hosts.d",
		},
		"passwords":            {config: twoDirs + "configs.'r.test'.auth.username = 'u'\n", version: "2.3.4", say: "containerd reads"},
		"two folders with 1.7": {config: twoDirs, version: "1.7.28", say: "containerd reads"},
		"two folders with 2.1": {config: twoDirs, version: "2.1.4", code: 1, say: "use_local_image_pull"},
		"an unknown version":   {config: twoDirs, say: "give --containerd-version"},
	} {
		root := nodeWithFiles(t, map[string]string{"config.toml": c.config})
		got := finish(t, shoal(t, "peer", "check", "--host-root", root, "--containerd-version", c.version))
		if got.code != c.code || !strings.Contains(got.stdout+got.stderr, c.say) {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

// The init container of the chart names a file that it cannot restore, and lets the peer start.
func TestUninstallBestEffort(t *testing.T) {
	t.Parallel()
	root := nodeWithFiles(t, map[string]string{
		"certs.d/_default/hosts.toml": "# shoal: this file was not there before; shoal peer uninstall removes it\n",
	})
	for flag, code := range map[string]int{"--best-effort": 0, "--best-effort=false": 1} {
		got := finish(t, shoal(t, "peer", "uninstall", "--host-root", root, flag))
		if got.code != code || !strings.Contains(got.stderr, "_default/hosts.toml") {
			t.Errorf("%s: %+v", flag, got)
		}
	}
}
