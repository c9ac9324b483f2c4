package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/test/cluster"
)

// uplink is the link from a laptop to the API server. It counts the bytes that are sent, and can stop.
type uplink struct {
	flag string // of the kubeconfig that uses it
	sent atomic.Int64
	// isReversed makes new connections count and stop the bytes that the laptop receives instead.
	isReversed atomic.Bool

	mu   sync.Mutex
	at   int64
	hit  func()
	gate <-chan struct{}
}

func (i *installation) newUplink(t *testing.T) *uplink {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	link, server := &uplink{}, strings.TrimPrefix(i.cluster.Config().Host, "https://")
	link.flag = "--kubeconfig=" + i.kubeconfig(func(c *clientcmdapi.Cluster, _ *clientcmdapi.AuthInfo) {
		c.Server = "https://" + l.Addr().String()
		c.TLSServerName, _, _ = net.SplitHostPort(server)
	})
	t.Cleanup(func() { l.Close() })
	go func() {
		for from, err := l.Accept(); err == nil; from, err = l.Accept() {
			to, err := new(net.Dialer).DialContext(t.Context(), "tcp", server)
			if err != nil {
				from.Close()
				continue
			}
			var up, down io.Writer = link, io.Discard
			if link.isReversed.Load() {
				up, down = down, up
			}
			go func() { _, _ = io.Copy(from, io.TeeReader(to, down)); from.Close() }()
			go func() { _, _ = io.Copy(to, io.TeeReader(from, up)); to.Close() }()
		}
	}()
	return link
}

// Write counts bytes, and waits while the link is stopped.
func (l *uplink) Write(p []byte) (int, error) {
	l.mu.Lock()
	at, hit, gate := l.at, l.hit, l.gate
	l.mu.Unlock()
	if l.sent.Add(int64(len(p))) > at && gate != nil {
		hit()
		<-gate
	}
	return len(p), nil
}

// stopAt stops the link when it has sent so many bytes.
func (l *uplink) stopAt(sent int64) (stopped <-chan struct{}, resume func()) {
	hit, gate := make(chan struct{}), make(chan struct{})
	l.mu.Lock()
	defer l.mu.Unlock()
	l.at, l.hit, l.gate = sent, sync.OnceFunc(func() { close(hit) }), gate
	return hit, sync.OnceFunc(func() { close(gate) })
}

// start runs a command in the background until something has happened. wait waits for its end, and kill ends it.
func (i *installation) start(happened <-chan struct{}, argv ...string) (wait, kill func()) {
	i.t.Helper()
	var out bytes.Buffer
	cmd := i.command(within(i.t), argv...)
	cmd.Stdout, cmd.Stderr = &out, &out
	must(i.t, cmd.Start())
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	select {
	case <-happened:
	case err := <-ended:
		i.t.Fatalf("%v has ended too early: %v\n%s", argv, err, &out)
	}
	wait = func() {
		i.t.Helper()
		if err := <-ended; err != nil {
			i.t.Fatalf("%v: %v\n%s\n%s", argv, err, &out, i.state())
		}
		i.t.Logf("$ %s\n%s", strings.Join(argv, " "), &out)
	}
	return wait, func() {
		must(i.t, cmd.Process.Kill())
		<-ended
	}
}

// testFaults: the command and the registry are killed during uploads, and the registry loses its disk.
func (u firstUser) testFaults(t *testing.T, forFolder string) {
	if !full {
		t.Skip("run make e2e-full")
	}
	server := reader("server", "", claim(firstModel))
	server.Spec.Containers[0].Args = []string{"reread", "/model"}
	server = run(t, u.client, server, false)
	u.checkMemory(t, "100 MiB")

	const size = 160 << 20
	model, link := newModel("interrupted", size), u.newUplink(t)
	// The registry stores equal files once. With the same files, its size would not show the packer's progress.
	onHub := newModel("interrupted on the hub", size)
	u.hub.Commit("team/interrupted", onHub.files)
	upload := []string{"bin/shoal", "distribute", model.folder(t, "laptop"), "--deletion-policy=Delete", link.flag}
	stopped, resume := link.stopAt(size / 2)
	_, killCommand := u.start(stopped, upload...)
	killCommand()
	resume()
	u.awaitCondition("laptop-v1", "Ready", "False", "being uploaded", "shoal distribute FOLDER")
	stopped, resume = link.stopAt(link.sent.Load() + size/8)
	wait, _ := u.start(stopped, upload...)
	kill(t, u.world, "registry")
	resume()
	wait()
	copies := float64(link.sent.Load()) / size
	t.Logf("with two kills, the command has sent %.2f copies", copies)
	if copies > 1.5 { // from the beginning, it would be 1.625
		t.Error("the upload has not continued where it had stopped")
	}

	held, gate := make(chan struct{}), make(chan struct{})
	hold := sync.OnceFunc(func() { close(held) })
	u.hubFault.Store(new(func(r *http.Request) faults.Fault {
		if r.URL.Query().Get("filename") != "weights-1.bin" {
			return faults.Fault{}
		}
		hold()
		return faults.Fault{Wait: gate, At: 1}
	}))
	wait, _ = u.start(held, "bin/shoal", "distribute", "hf://team/interrupted")
	u.awaitStored(firstSize+size+size/4, 1<<40)
	kill(t, u.world, "registry")
	close(gate)
	wait()
	u.hubFault.Store(nil)
	digests := map[string]string{}
	for _, name := range []string{firstModel, "laptop-v1", "interrupted-v1"} {
		digests[name] = u.field(name, "digest")
	}

	u.hub.Commit("team/interrupted", newModel("a later commit", 1<<10).files)
	node := u.registryNode()
	u.run(node.Inside("mv", registryDir, registryDir+"/../../lost")...)
	kill(t, u.world, "registry")
	u.run(node.Inside("rm", "-r", "/var/lib/shoal/built-in-registry/lost")...)
	for _, name := range []string{firstModel, "laptop-v1"} {
		u.awaitCondition(name, "Ready", "False", "upload the same files again", "--name "+name)
	}
	u.run(upload...)
	u.run("/bin/sh", "-c", forFolder)
	u.awaitStored(firstSize+2*size, 1<<40)
	for name, digest := range digests {
		u.awaitCondition(name, "Ready", "True")
		u.expect(u.field(name, "registries[0].digest"), digest)
	}
	onHub.reads(t, u.client, reader("packed-again", "", claim("interrupted-v1")))
	u.checkMemory(t, "160 MiB")

	state := u.run("kubectl", "get", "pod", server.Name, "--output=jsonpath={.metadata.uid} {.status.phase} {.status.containerStatuses[0].restartCount}")
	u.expect(state, string(server.UID)+" "+string(corev1.PodRunning)+" 0") // it ends at the first error
	u.run("kubectl", "delete", "pod/server", "pod/packed-again", "mdist/laptop-v1", "mdist/interrupted-v1", "--grace-period=1")
	u.deleteRetained()
	u.awaitStored(firstSize, firstSize+2<<20)
}

// checkMemory checks the most memory that the registry has used since its start.
func (u firstUser) checkMemory(t *testing.T, after string) {
	t.Helper()
	for _, pid := range processesOf(t, u.world, "registry") {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		must(t, err)
		peak, err := strconv.Atoi(string(regexp.MustCompile(`VmHWM:\s+(\d+)`).FindSubmatch(status)[1]))
		must(t, err)
		t.Logf("after a model of %s, the registry has used at most %d MiB of memory", after, peak>>10)
		if peak>>10 >= 200 {
			t.Error("that is not below 200 MiB")
		}
	}
}

// TestRegistryStorage: the default StorageClass makes no volume, models are packed in Jobs, and the registry's node is
// removed. Then it gets a volume of another class.
func TestRegistryStorage(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	u := newFirstUser(t, 3)
	u.prepare()
	importReader(t, u.cluster.Nodes...)
	u.apply(brokenClass)
	services, spare := u.cluster.Nodes[0], u.cluster.Nodes[1:]
	u.allowServices(services)
	for _, n := range spare {
		u.run("kubectl", "label", "node", n.Name, "disk=large")
	}
	u.install(map[string]any{
		"hub": map[string]any{"packer": "job"}, "controller": onServiceNodes(), "tracker": onServiceNodes(), "mirror": onServiceNodes(),
		"jobs": onServiceNodes(), "registry": map[string]any{"nodeSelector": map[string]string{"disk": "large"}},
	})
	model := newModel("by a Job", 40<<20)
	u.hub.Commit("team/job", model.files)
	t.Log(u.run("bin/shoal", "distribute", "hf://team/job"))
	u.expect(u.condition("job-v1", "Durable"), "False", "StorageClass broken made no volume")
	digest := u.field("job-v1", "digest")

	large := newModel("large", 2).folder(t, "large")
	must(t, os.Truncate(filepath.Join(large, "weights-0.bin"), 3<<30))
	began := time.Now()
	u.run("bin/shoal", "distribute", large, "--deletion-policy=Delete")
	t.Logf("3 GiB were uploaded through the API server at %.0f MiB/s", 3<<10/time.Since(began).Seconds())
	u.checkMemory(t, "3 GiB")

	first := u.registryNode()
	u.upgrade(map[string]any{"registry": map[string]any{"extraArgs": []string{"--verbose"}}})
	u.await(func() error {
		pod := u.run("kubectl", "get", "pod", "shoal-registry-0", "-n", shoalNS, "--ignore-not-found", "--output=jsonpath={.spec.nodeName} {..args} {.status.phase}")
		if !containsAll(pod, []string{first.Name, "--verbose", "Running"}) {
			return fmt.Errorf("the registry was not replaced on its node: %s", pod)
		}
		return nil
	})
	u.awaitStored(3<<30, 1<<40)
	u.run("kubectl", "delete", "mdist", "large-v1")
	u.awaitStored(40<<20, 42<<20)

	losePower(t, first)
	u.run("kubectl", "delete", "node", first.Name)
	second := u.awaitRegistryLeaves(first)
	u.awaitStored(40<<20, 42<<20)
	u.awaitCondition("job-v1", "Ready", "True")
	u.expect(u.field("job-v1", "registries[0].digest"), digest)
	model.reads(t, u.client, reader("reader", second.Name, claim("job-v1")))

	const dir = "/var/lib/registry-volume"
	u.run(second.Inside("mkdir", "--mode=777", dir)...)
	u.apply(`{apiVersion: v1, kind: PersistentVolume, metadata: {name: fast}, spec: {storageClassName: fast, capacity: {storage: 270Gi},
accessModes: [ReadWriteOnce], hostPath: {path: ` + dir + `}}}`)
	u.upgrade(map[string]any{"registry": map[string]any{"storage": map[string]any{"className": "fast"}}})
	u.awaitCondition("job-v1", "Healthy", "False", "kubectl delete pvc shoal-registry")
	u.run("kubectl", "delete", "pvc", "shoal-registry", "--namespace", shoalNS)
	u.await(func() error {
		_, err := second.Run(within(t), "test", "-d", dir+"/registry/docker/registry/v2/repositories/default/job/_manifests/tags/v1")
		return err
	})
	u.awaitCondition("job-v1", "Healthy", "True")
	u.awaitCondition("job-v1", "Ready", "True")
}

// brokenClass is a default StorageClass whose driver is not installed.
const brokenClass = `{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: shoal.test/missing, volumeBindingMode: WaitForFirstConsumer,
metadata: {name: broken, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}`

// TestBuiltInRegistryInFleet: a cluster with mirrors of its own is told to name a registry.
func TestBuiltInRegistryInFleet(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	u := newFirstUser(t, 1)
	c, client := addCluster(t, u.world, "far", 1)
	far := newInstallation(t, c, client)
	u.prepare()
	far.prepare()
	u.install(nil)
	far.install(map[string]any{"hub": map[string]any{"enabled": false}, "cluster": map[string]any{"name": "far"}})
	contexts := joinContexts(t, map[string]*cluster.Cluster{"one": u.cluster, "far": c})
	u.run("env", "KUBECONFIG="+contexts, "bin/shoal", "cluster", "add", "far", "--context", "far", "--hub-context", "one")
	u.hub.Commit("Qwen/Qwen3-0.6B", newModel("in a fleet", 1<<10).files)
	u.run("kubectl", "apply", "--filename", u.printed("hf://Qwen/Qwen3-0.6B"))
	u.awaitCondition(firstModel, "Ready", "False", "cluster far", "name a registry in spec.targets.registries")
	u.expect(u.run("bin/shoal", "explain", firstModel), "name a registry")
	u.expect(u.run("bin/shoal", "plan", "--file", u.printed("hf://Qwen/Qwen3-0.6B", "--version=v2")), "the built-in registry was not asked")
	u.run("bin/shoal", "distribute", "hf://Qwen/Qwen3-0.6B", "--name=near", "--clusters=hub")

	u.upgrade(map[string]any{"registry": map[string]any{"enabled": false}})
	u.awaitCondition("near", "Ready", "False", "registry.enabled")
	u.expect(u.fails("bin/shoal", "distribute", newModel("off", 2).folder(t, "off")), "turned off", "deleted")
	u.run("kubectl", "delete", "mdist", "--all", "--timeout=1m")
}

// printed returns a file with the ModelDistribution that shoal distribute prints.
func (u firstUser) printed(args ...string) string {
	u.t.Helper()
	file := filepath.Join(u.t.TempDir(), "printed.yaml")
	must(u.t, os.WriteFile(file, []byte(u.run(append([]string{"bin/shoal", "distribute", "--print"}, args...)...)), 0o600))
	return file
}
