package controlplane

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/internal/testkit/ports"
	"github.com/shoal-project/shoal/internal/testkit/scratch"
	"github.com/shoal-project/shoal/internal/testkit/testbed/podvolume"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/test/serviceproxy"
)

// usedRegion is a cluster with a hub, a tracker, a mirror and two peers that mount volumes.
type usedRegion struct {
	*surroundings
	region *regiontest.Region
	hub    *hub
	proxy  serviceproxy.Proxy
}

func newUsedRegion(t *testing.T) *usedRegion {
	t.Helper()
	s := newSurroundings(t)
	region := &regiontest.Region{Shoal: s.binary, Dir: scratch.Dir(t)}
	t.Cleanup(region.Close)
	// regiontest issues certificates without a cluster, but the controller's own has one.
	start := func(d *regiontest.Daemon, role string) {
		certs, err := region.Certs(within(t), "cluster/hub/"+role)
		succeed(t, err)
		d.Args = append(d.Args, "--certs="+certs)
		succeed(t, d.Start(within(t)))
	}
	start(region.NewTracker(), "tracker")
	login := region.Path("pull.json")
	writeFile(t, login, dockerConfig(pushUser, pushPass))
	upstream := fmt.Sprintf("{name: %s, address: 'http://%s', credentials: %s}", hangzhou, s.members[hangzhou].Addr(), login)
	start(region.NewMirror("mirror", "--tracker", region.Tracker.URL(), "--keep-free=8MiB", "--upstream", upstream), "mirror")
	for _, name := range []string{"gpu-10", "gpu-2"} {
		succeed(t, os.MkdirAll(region.Path("k", name, "pods"), 0o755))
		node := region.NewNode(name, regiontest.NoYield, "--keep-free=8MiB", "--kubelet-dir", region.Path("k", name))
		node.Place.Command = withOwnMounts
		start(node, "node/"+name)
		s.server.applyText(t, fmt.Sprintf("{apiVersion: v1, kind: Node, metadata: {name: %s, labels: {nodegroup: dev}}}", name))
		s.server.driver(t, name)
	}
	s.server.kubectl(t, "create", "secret", "tls", "authority", "-n", shoalNS, "--cert", region.Path("ca", "ca.crt"), "--key", region.Path("ca", "ca.key"))
	s.server.chart(t, "crds.enabled=false,certificates.existingCA=authority")
	port, err := ports.Reserve(t.Context(), 1)
	succeed(t, err)
	r, address := &usedRegion{surroundings: s, region: region}, fmt.Sprint("127.0.0.1:", port[0])
	r.proxy, err = serviceproxy.Start(s.server.control.Config(), address)
	succeed(t, err)
	t.Cleanup(r.proxy.Close)
	r.hub = s.start("--tracker", region.Tracker.URL(), "--listen", address, "--certs", t.TempDir(), "--ca-secret=authority", "--region=cn-hangzhou")
	return r
}

// withOwnMounts lets a peer mount without root. Its mounts end with it, as after a reboot.
func withOwnMounts(args ...string) *exec.Cmd {
	cmd := exec.Command(args[0], args[1:]...) // its region ends it
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
	}
	return cmd
}

// seeingNodes returns the same person with a way to the controller.
func (r *usedRegion) seeingNodes(p person) person {
	file := filepath.Join(r.t.TempDir(), "kubeconfig")
	succeed(r.t, r.proxy.WriteKubeconfig(p.kubeconfig, file))
	return person{file, p.shoal}
}

// startPod mounts a model of a namespace on a node.
func (r *usedRegion) startPod(name, node, namespace, model string) podvolume.Volume {
	r.t.Helper()
	v := podvolume.Volume{Kubelet: r.region.Path("k", node), Name: name, Namespace: namespace, Model: namespace + "." + model}
	succeed(r.t, v.Mount(within(r.t)))
	return v
}

// shows repeats a command until it prints lines that begin with these patterns. One space stands for several.
func (p person) shows(t *testing.T, line string, patterns ...string) (out string) {
	t.Helper()
	await(t, func() string {
		raw, _ := p.command(t, line).CombinedOutput()
		out = string(raw)
		for _, pattern := range patterns {
			if !regexp.MustCompile("(?m)^" + strings.ReplaceAll(pattern, " ", " +")).MatchString(out) {
				return fmt.Sprintf("%s: want %q in:\n%s", line, pattern, out)
			}
		}
		return ""
	})
	t.Logf("$ %s\n%s", line, out)
	return out
}

// TestWhatIsThere: two teams have models with one image. shoal status shows their Pods, nodes and last use to those who may
// see them, also after restarts, and says what it does not know.
func TestWhatIsThere(t *testing.T) {
	tier.Slow(t)
	r := newUsedRegion(t)
	s := r.server
	s.aggregateRoles(t)
	r.put(folder, modelFiles(1, 256<<10))
	r.put("other", modelFiles(2, 512<<10))
	operator := r.seeingNodes(person{s.kubeconfig, r.binary})
	for _, team := range []string{"team-a", "team-b"} {
		s.kubectl(t, "create", "namespace", team)
		s.kubectl(t, "create", "secret", "generic", "access", "-n", team, "--from-literal=akId="+accessKey, "--from-literal=akSecret="+accessPass)
		s.kubectl(t, "create", "secret", "docker-registry", "push-secret", "-n", team,
			"--docker-server="+hangzhou, "--docker-username="+pushUser, "--docker-password="+pushPass)
	}
	for _, m := range []struct{ team, name, version, path string }{
		{"team-a", "chat", "v1", folder}, {"team-b", "chat", "v2", folder}, {"team-b", "twin", "v3", folder}, {"team-a", "spare", "v4", "other"},
	} {
		md := theSample(t, m.name)
		md.Namespace, md.Spec.ModelVersion, md.Spec.ModelSource.OSS.Path = m.team, v1alpha1.ModelVersion(m.version), v1alpha1.Path(m.path)
		md.Spec.Targets.Registries = md.Spec.Targets.Registries[:1]
		if md.Spec.Targets.Clusters.PreloadConfig.Tier = v1alpha1.TierDisk; m.name != "spare" {
			md.Spec.Targets.Clusters.PreloadConfig = nil
		}
		raw, err := json.Marshal(md)
		succeed(t, err)
		operator.runs(t, "shoal apply --wait -f "+saved(t, string(raw)))
	}
	const (
		source          = "oss://" + bucket + "/" + folder
		chatA, chatB    = `team-a chat qwen3-8b:v1 Ready 1\.\d+MiB `, `team-b chat qwen3-8b:v2 Ready 1\.\d+MiB `
		spare, recently = `team-a spare qwen3-8b:v4 Ready 2\.\d+MiB `, `\d+[sm] ago`
	)
	operator.shows(t, "shoal status -A", chatA+"0 0 - ", spare+"0 2 - ")

	r.startPod("a1", "gpu-2", "team-a", "chat")
	r.startPod("a2", "gpu-2", "team-a", "chat")
	r.startPod("a3", "gpu-10", "team-a", "chat")
	short := r.startPod("b1", "gpu-2", "team-b", "chat")
	operator.shows(t, "shoal status -A", chatA+"3 2 now", chatB+"1 2 now", spare+"0 2 - ")
	succeed(t, short.Unmount(within(t)))
	settled := []string{chatA + "3 2 now", chatB + "0 2 " + recently, `team-b twin \S+ Ready \S+ 0 2 - `, spare + "0 2 - "}
	operator.shows(t, "shoal status -A", settled...)
	operator.shows(t, "shoal status spare -n team-a", "Pods: 0$", "Nodes: 2$", "Last used: -$", `Received: [\d.]+MiB from the registry, \S+ from peers`)
	var item struct {
		Kind string
		Use  nodeview.Use
	}
	succeed(t, json.Unmarshal([]byte(operator.runs(t, "shoal status chat -n team-b --json")), &item))
	if u := item.Use; item.Kind != "ModelDistribution" || u.Bytes < 1<<20 || u.Nodes != 2 || u.LastUsed.IsZero() || len(u.Gaps) > 0 {
		t.Errorf("%+v", item)
	}

	t.Run("Sources", func(t *testing.T) {
		if out := operator.shows(t, "shoal status -A "+source, settled[:3]...); strings.Contains(out, "spare") {
			t.Error("a model of another source is listed")
		}
		operator.shows(t, "shoal status -n team-a "+source, "Name: team-a/chat", "Pods: 3$")
		operator.shows(t, "shoal status -A --nodes "+source, `team-a/chat:\nNODE.*\ngpu-2 .*\ngpu-10 `, "team-b/chat:", "team-b/twin:")
		operator.runs(t, "shoal explain -n team-b "+source, "team-b/chat:\n", "team-b/twin:\n")
		operator.runs(t, "shoal explain -n team-b --json "+source, `{"items":[{"namespace":"team-b","name":"chat"`)
		operator.fails(t, "shoal pin -n team-b "+source, "stands for 2 ModelDistributions", "chat, twin")
		operator.fails(t, "shoal pin -n team-a "+source, "chat cannot be pinned")
		operator.fails(t, "shoal status -A hf://no/such", "there is no ModelDistribution for hf://no/such in any namespace")
	})

	t.Run("Nodes", func(t *testing.T) {
		operator.shows(t, "shoal status -A --nodes", `gpu-2 hub 4 3\.\d+MiB \S+ of .*\ngpu-10 hub 4 3\.\d+MiB `)
		for _, command := range []string{"status", "explain"} {
			operator.shows(t, "shoal "+command+" node/gpu-2", `Free: \S+ of `,
				`team-a chat (on disk|in memory) 1\.\d+MiB 2 now`, `team-a spare .* 0 -$`, `team-b chat (on disk|in memory) 1\.\d+MiB 0 `+recently)
		}
		operator.fails(t, "shoal status node/gpu-1", `no peer reports for a node "gpu-1"`)
	})

	s.kubectl(t, "create", "clusterrolebinding", "olga", "--clusterrole=shoal-viewer", "--user=olga")
	viewer := r.seeingNodes(person{s.impersonate(t, "olga"), r.binary})
	viewer.shows(t, "shoal status -A", settled...)
	viewer.shows(t, "shoal status node/gpu-10", `team-a chat .* 1 now`)
	tenant := r.seeingNodes(r.personWith("vera", "view", "team-b", "modeldistributions"))
	tenant.shows(t, "shoal status -n team-b "+source, `chat qwen3-8b:v2 Ready 1\.\d+MiB \? \? \? `, "Pods and nodes are not known: .*shoal-viewer")
	tenant.fails(t, "shoal status node/gpu-2", "shoal-viewer")

	r.region.Tracker.Kill()
	operator.shows(t, "shoal status -n team-b", `chat \S+ \S+ \S+ \? \? \? `, "Nodes of cluster hub may be missing: the region's tracker")
	rebooted := r.region.Nodes[1]
	rebooted.Kill()
	succeed(t, r.region.Tracker.Start(within(t)))
	succeed(t, rebooted.Start(within(t)))
	operator.shows(t, "shoal status -A", chatA+"1 2 now", settled[1], settled[2], settled[3])

	succeed(t, r.hub.Process.Signal(syscall.SIGSTOP))
	operator.runs(t, "shoal status -A", "team-b", "Pods and nodes are not known: the controller has not listed the nodes within")
	r.hub.end(syscall.SIGKILL)
	operator.runs(t, "shoal status -A", "team-b", "Pods and nodes are not known: the controller does not answer")
}
