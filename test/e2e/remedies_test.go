package e2e

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/util/cert"
	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/charts"
	"github.com/shoal-project/shoal/internal/testkit/remedy"
	"github.com/shoal-project/shoal/test/cluster"
)

// advisee returns a user who follows shoal doctor before the installation.
func (i *installation) advisee(args ...string) *remedy.User {
	return &remedy.User{
		T: i.t, Args: args,
		Doctor: func(args ...string) []byte {
			cmd := i.command(within(i.t), append([]string{"bin/shoal", "doctor", "--json"}, args...)...)
			var stderr bytes.Buffer
			cmd.Stderr = &stderr
			if out, _ := cmd.Output(); len(out) > 0 { // it fails if it finds a problem
				return out
			}
			return stderr.Bytes()
		},
		Shell: func(line string) string { return i.run("/bin/sh", "-ec", "PATH=$PWD/bin:$PATH\n"+line) },
	}
}

// TestRemedies follows those remedies of shoal doctor that need nodes. test/controlplane has the others.
func TestRemedies(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	u := newFirstUser(t, 2)
	u.prepare()
	importReader(t, u.cluster.Nodes...)
	t.Run("Probes", func(t *testing.T) { u.in(t).followProbes(t) })
	t.Run("Installed", func(t *testing.T) { u.in(t).followInstalled(t) })
}

func (u firstUser) followProbes(t *testing.T) {
	wrong := u.file(map[string]any{
		"image": map[string]any{"tag": "missing", "pullPolicy": "Never"},
		"peer": map[string]any{
			"keepFree": "1GiB", "kubeletDir": "/data/kubelet", "containerd": map[string]any{"enabled": false},
		},
	})
	registry, authority, proxy := startRegistryBehindProxy(t)
	taken, err := u.cluster.Nodes[0].Listen(t.Context(), "0.0.0.0:7075")
	must(t, err)
	defer taken.Close()

	user := u.advisee("--values", wrong)
	user.Flags("add --probe", user.Await("add --probe").Says)
	user.Run("peer.kubeletDir to the kubelet's", "peer.kubeletDir=/var/lib/kubelet")
	user.Run("the Helm values under image", "image.tag="+charts.Version())
	user.Args = append(user.Args, "--registry", registry)
	user.Run("the Helm values under peer.gossip", "peer.gossip.apiPort=7085")
	user.Run("set the Helm value proxy.https", "proxy.https="+proxy)
	user.Run("the Helm value certificates.extraCAs", fmt.Sprintf("certificates.extraCAs=%q", authority))
	user.Args = append(user.Args, "--values", u.file(map[string]any{"peer": map[string]any{"dir": "/etc/containerd/config.toml"}}))
	user.Run("correct the Helm value peer.dir", "peer.dir=/var/lib/shoal")
	u.isHealthy(user.Args...)
}

// startRegistryBehindProxy starts a server with an authority of its own, whose address answers only through the proxy.
func startRegistryBehindProxy(t *testing.T) (address string, authority []byte, proxyURL string) {
	authority, key, err := cert.GenerateSelfSignedCertKey(cluster.MachineIP, nil, nil)
	must(t, err)
	pair, err := tls.X509KeyPair(authority, key)
	must(t, err)
	hidden := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	hidden.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	hidden.StartTLS()
	t.Cleanup(hidden.Close)
	serve := func(handler http.HandlerFunc) *httptest.Server {
		web := &httptest.Server{Listener: new(sample).listen(t), Config: &http.Server{Handler: handler}}
		web.Start()
		t.Cleanup(web.Close)
		return web
	}
	firewall := serve(http.NotFound) // it speaks no TLS
	proxy := serve(func(w http.ResponseWriter, r *http.Request) {
		server, err := (&net.Dialer{}).DialContext(r.Context(), "tcp", hidden.Listener.Addr().String())
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		defer server.Close()
		client, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer client.Close()
		_, _ = io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n") // the probe reports any failure
		go func() { _, _ = io.Copy(client, server) }()
		_, _ = io.Copy(server, client)
	})
	return firewall.Listener.Addr().String(), authority, proxy.URL
}

// followInstalled begins with the README's installation, on a node with a small disk and on a control plane.
func (u firstUser) followInstalled(t *testing.T) {
	worker, controlPlane := u.cluster.Nodes[0], u.cluster.Nodes[1]
	u.run("kubectl", "label", "node", controlPlane.Name, "node-role.kubernetes.io/control-plane=")
	u.run("kubectl", "taint", "node", controlPlane.Name, "node-role.kubernetes.io/control-plane:NoSchedule")
	u.run(worker.Inside("/bin/sh", "-ec", "mkdir -p /var/lib/shoal; mount -t tmpfs -o size=1200M models /var/lib/shoal")...)
	user := u.advisee()
	user.Upgrade = func(flags ...string) {
		u.run(append([]string{"helm", "upgrade", "shoal", "charts/shoal", "--namespace", shoalNS, "--reset-then-reuse-values"}, flags...)...)
	}
	user.Shell(remedy.ReadmeInstallation(t, root, "charts/shoal") + " " + room + " --set byName.huggingFaceEndpoint=" + u.hub.HuggingFace)
	first := newModel("first", 1<<20)
	u.hub.Commit("Acme/First", first.files)
	onWorker := func(name, annotation string) *corev1.Pod {
		pod := annotated("default", name, annotation)
		pod.Spec.Tolerations = nil
		return pod
	}
	// modelsWork: the doctor finds no problem, and new Pods get the first model and a new one.
	modelsWork := func(name string) {
		t.Helper()
		u.run("kubectl", "rollout", "status", "--namespace", shoalNS, "daemonset,deployment", "--timeout=5m")
		u.isHealthy()
		model := newModel(name, 1<<10)
		u.hub.Commit("Acme/"+name, model.files)
		first.reads(t, u.client, onWorker("first-"+name, "hf://Acme/First"))
		model.reads(t, u.client, onWorker(name, "hf://Acme/"+name))
	}
	user.Follow("set peer.affinity as the chart's platforms/strict.yaml", "peer.affinity="+strictAffinity(t))
	modelsWork("installed")

	if user.FollowOptional() == 0 {
		t.Error("there is no further advice: the test shows nothing")
	}
	modelsWork("rights")

	user.Args = []string{"--model-size=500MiB"}
	user.Follow("peer.dir to a folder on a larger disk", "peer.dir=/var/lib/larger")
	modelsWork("moved")
	u.isHealthy(user.Args...)

	user.Upgrade("--set=peer.gossip.enabled=false,peer.nodeSelector.nodegroup=wrong")
	user.Follow("peer.nodeSelector, peer.tolerations and peer.affinity", `peer.nodeSelector={"nodegroup":"dev"}`)
	user.Follow("only with the Helm value peer.gossip.enabled=true")

	user.Upgrade("--set=certificates.existingCA=missing")
	u.await(func() error { // the old controller would write the ConfigMap again
		log, _ := u.command(within(t), "kubectl", "logs", "deployment/shoal-controller", "--namespace", shoalNS).Output()
		if !strings.Contains(string(log), "there is no Secret") {
			return fmt.Errorf("the controller logs: %s", log)
		}
		return nil
	})
	u.run("kubectl", "delete", "configmap", "shoal-ca", "--namespace", shoalNS)
	u.expect(user.Run("run kubectl logs"), "create secret tls missing")
	user.Upgrade("--set=certificates.existingCA=")
	modelsWork("repaired")

	server := onWorker("server", "hf://Acme/First")
	server.Spec.Containers[0].Args = []string{"serve"}
	run(t, u.client, server, false)
	u.hub.Commit("Acme/First", newModel("second", 1<<20).files)
	u.run("bin/shoal", "refresh", "hf://Acme/First")
	user.Follow("run shoal refresh --undo")
	modelsWork("undone")
}

// strictAffinity returns peer.affinity of platforms/strict.yaml in JSON.
func strictAffinity(t *testing.T) string {
	text, err := os.ReadFile(filepath.Join(root, "charts/shoal/platforms/strict.yaml"))
	must(t, err)
	var values struct {
		Peer struct{ Affinity json.RawMessage }
	}
	must(t, yaml.Unmarshal(text, &values))
	return string(values.Peer.Affinity)
}
