package e2e

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/testkit/probe"
	"github.com/shoal-project/shoal/test/cluster"
)

// TestGossip: with default values and without a tracker, three idle nodes divide a model among themselves.
func TestGossip(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	w := newWorld(t)
	s := newSample(t, 16<<20, nil)
	second, third := s.otherVersion("v2"), s.otherVersion("v3")
	c, client := addCluster(t, w, "one", 3)
	i := newInstallation(t, c, client)
	i.prepare()
	importReader(t, c.Nodes...)
	s.secrets(i)
	i.run("kubectl", "label", "nodes", "--all", corev1.LabelTopologyZone+"=east")
	i.install(map[string]any{
		"cluster": map[string]any{"region": "cn-hangzhou"},
		"hub":     map[string]any{"reach": s.reach}, "mirror": map[string]any{"reach": s.reach},
	})
	for _, version := range []string{"v1", "v2", "v3"} {
		i.apply(fmt.Sprintf(versioned, version))
	}
	i.run("kubectl", "wait", "--for=condition=Ready", "mdist/qwen-v1", "mdist/qwen-v2", "mdist/qwen-v3", "--timeout=3m")
	i.scale(0, "deployment/shoal-tracker")

	i.divide("v1", s, 0)
	i.divide("v2", second, 1500*time.Millisecond)

	// One node cannot pass its share on in time. The others read it from the idle mirror, but the shares stay apart.
	slow := i.nodeWithoutMirror()
	i.run(slow.Inside("tc", "qdisc", "add", "dev", "eth0", "root", "tbf", "rate", "20mbit", "burst", "128k", "latency", "50ms")...)
	if help := i.divide("v3", third, 1500*time.Millisecond); help == 0 {
		t.Errorf("the Pods have waited for the uplink of %s, although the mirror was idle\n%s", slow.Name, i.state())
	}
	i.run(slow.Inside("tc", "qdisc", "del", "dev", "eth0", "root")...)

	t.Run("Zone", func(t *testing.T) {
		out, err := c.Nodes[0].Run(within(t), "cat", "/var/lib/shoal/certs/"+certs.File)
		must(t, err)
		if got, err := certs.ParseNodeSettings([]byte(out)); err != nil || got.Zone != "east" {
			t.Errorf("the node has saved the zone %q, %v", got.Zone, err)
		}
	})
	t.Run("ClosedPort", func(t *testing.T) {
		closed, other := c.Nodes[0], c.Nodes[1]
		i.scale(1, "deployment/shoal-tracker")
		for _, rule := range []struct{ match, report string }{{"tcp dport 7072", "7072/TCP"}, {"udp dport 7076", "7076/UDP"}} {
			i.run(closed.Inside("nft", "add table inet closed { chain input { type filter hook input priority 0; "+rule.match+" drop; }; }")...)
			i.awaitProblems(other, func(report string) bool {
				return containsAll(report, []string{"PeersUnreachable", rule.report, closed.Name})
			})
			i.run(closed.Inside("nft", "delete table inet closed")...)
			i.awaitProblems(other, func(report string) bool { return !strings.Contains(report, "PeersUnreachable") })
		}
	})
}

// TestExpiredCertificate: a node mounts a model that it has while everything else is down, its certificate has expired,
// and its peer was restarted. It fetches models again when the controller is back.
func TestExpiredCertificate(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	w := newWorld(t)
	s := newSample(t, 1<<20, nil)
	second := s.otherVersion("v2")
	c, client := addCluster(t, w, "one", 1)
	i, node := newInstallation(t, c, client), c.Nodes[0]
	i.prepare()
	importReader(t, node)
	s.secrets(i)
	i.install(map[string]any{
		"cluster": map[string]any{"region": "cn-hangzhou"}, "certificates": map[string]any{"life": "2m"},
		"hub": map[string]any{"reach": s.reach}, "mirror": map[string]any{"reach": s.reach},
	})
	i.apply(fmt.Sprintf(versioned, "v1") + "---\n" + fmt.Sprintf(versioned, "v2"))
	i.run("kubectl", "wait", "--for=condition=Ready", "mdist/qwen-v1", "mdist/qwen-v2", "--timeout=3m")
	private := inline(hangzhouHost+"/qwen/qwen:v1", "push-secret")
	s.reads(t, client, reader("before", node.Name, claim("qwen-v1")))
	s.reads(t, client, reader("inline-before", node.Name, private))

	others := []string{"deployment/shoal-controller", "deployment/shoal-tracker", "statefulset/shoal-mirror"}
	i.scale(0, others...) // a peer reaches the registry only through the mirror
	must(t, until(within(t), func(ctx context.Context) error {
		page, err := peerPage(ctx, node, "/metrics")
		expiry, missing := probe.Metric(page, "shoal_certificate_expiry_timestamp_seconds")
		if err := errors.Join(err, missing); err != nil || time.Now().Unix() <= int64(expiry) {
			return errors.Join(errors.New("the certificate is still valid"), err)
		}
		return nil
	}))
	i.run("kubectl", "--namespace", shoalNS, "delete", "pods", "--selector=app.kubernetes.io/component=peer")
	i.run("kubectl", "--namespace", shoalNS, "rollout", "status", "daemonset/shoal-peer", "--timeout=2m")
	began := time.Now()
	s.reads(t, client, reader("meanwhile", node.Name, claim("qwen-v1")))
	t.Logf("the Pod had read the model after %.1f s", time.Since(began).Seconds())
	never(t, client, reader("inline-meanwhile", node.Name, private), "qwen/qwen:v1")

	i.scale(1, others...)
	second.reads(t, client, reader("after", node.Name, claim("qwen-v2")))
}

// otherVersion puts a version into the bucket that has no shard in common with the sample. The result has only files.
func (s *sample) otherVersion(version string) *sample {
	other := &sample{files: map[string][]byte{}}
	random := rand.NewChaCha8([32]byte{0: 0xff, 1: version[len(version)-1]})
	for name, content := range s.files {
		if strings.HasSuffix(name, ".safetensors") {
			content = make([]byte, len(content))
			_, _ = random.Read(content) // never fails
		}
		other.files[name] = content
		s.oss.Put(sampleBucket, "qwen3-8b/"+version+"/"+name, osstest.Bytes(content))
	}
	return other
}

// scale sets the number of Pods of some workloads, such as deployment/shoal-tracker. For 0, it waits until they are gone.
func (i *installation) scale(replicas int, workloads ...string) {
	i.t.Helper()
	i.run(append([]string{"kubectl", "--namespace", shoalNS, "scale", fmt.Sprint("--replicas=", replicas)}, workloads...)...)
	must(i.t, until(within(i.t), func(ctx context.Context) error {
		for _, w := range workloads {
			_, component, _ := strings.Cut(w, "/shoal-")
			pods, err := i.client.CoreV1().Pods(shoalNS).List(ctx, metav1.ListOptions{LabelSelector: "app.kubernetes.io/component=" + component})
			if err != nil || len(pods.Items) != replicas {
				return errors.Join(fmt.Errorf("%s does not have %d Pods", w, replicas), err)
			}
		}
		return nil
	}))
}

// divide lets a Pod on each node read a version, and checks that the nodes' shares add up to about one copy. It returns
// how many further copies the nodes have read from the idle mirror. That depends on speed, because their Pods wait.
// TestNoTracker, where no Pod waits, limits all that the mirror sends.
func (i *installation) divide(version string, model *sample, apart time.Duration) (help float64) {
	i.t.Helper()
	sentBefore, helpBefore, began := i.sentByMirror(), i.helpByIdleMirror(), time.Now()
	for _, pod := range i.startReaders(version, apart) {
		model.hasRead(i.t, i, pod)
	}
	size := float64(model.size())
	help = (i.helpByIdleMirror() - helpBefore) / size
	shares := (i.sentByMirror()-sentBefore)/size - help
	i.t.Logf("%s, Pods %v apart: the mirror sent %.3f copies as shares, and %.3f while it was idle; all had read the model after %.1f s",
		version, apart, shares, help, time.Since(began).Seconds())
	if shares < 1 || shares > 1.3 {
		i.t.Errorf("%s: the mirror sent %.3f copies as shares, want 1 to 1.3\n%s", version, shares, i.state())
	}
	return help
}

// startReaders creates a reader of a version on each node, one after the other.
func (i *installation) startReaders(version string, apart time.Duration) (pods []*corev1.Pod) {
	i.t.Helper()
	tick := time.NewTicker(max(apart, time.Millisecond))
	defer tick.Stop()
	for k, n := range i.cluster.Nodes {
		if k > 0 {
			<-tick.C
		}
		pod := reader(version+"-"+n.Name, n.Name, claim("qwen-"+version))
		_, err := i.client.CoreV1().Pods(pod.Namespace).Create(within(i.t), pod, metav1.CreateOptions{})
		must(i.t, err)
		pods = append(pods, pod)
	}
	return pods
}

// hasRead waits until a reader has ended, and checks that it has found every file.
func (s *sample) hasRead(t testing.TB, i *installation, pod *corev1.Pod) {
	t.Helper()
	i.run("kubectl", "wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/"+pod.Name, "--timeout=3m")
	found := logs(t, i.client, pod)
	for name, content := range s.files {
		if !strings.Contains(found, fmt.Sprintf("%x %s\n", sha256.Sum256(content), name)) {
			t.Errorf("the Pod %s does not read %s as it is; it reads:\n%s", pod.Name, name, found)
		}
	}
}

// sentByMirror returns how many bytes of blobs the mirror has sent.
func (i *installation) sentByMirror() float64 { return i.mirrorMetric("shoal_mirror_sent_bytes_total") }

// helpByIdleMirror returns how many of these bytes the nodes have received although their neighbours had them.
func (i *installation) helpByIdleMirror() (sum float64) {
	i.t.Helper()
	for _, n := range i.cluster.Nodes {
		page, err := peerPage(within(i.t), n, "/metrics")
		must(i.t, err)
		value, err := probe.Metric(page, "shoal_peer_idle_mirror_bytes_total")
		must(i.t, err)
		sum += value
	}
	return sum
}

func (i *installation) mirrorPod() *corev1.Pod {
	i.t.Helper()
	pod, err := i.client.CoreV1().Pods(shoalNS).Get(within(i.t), "shoal-mirror-0", metav1.GetOptions{})
	must(i.t, err)
	return pod
}

func (i *installation) nodeWithoutMirror() *cluster.Node {
	i.t.Helper()
	if first := i.cluster.Nodes[0]; first.Name != i.mirrorPod().Spec.NodeName {
		return first
	}
	return i.cluster.Nodes[1]
}

func (i *installation) mirrorMetric(name string) float64 {
	i.t.Helper()
	pod := i.mirrorPod()
	for _, n := range i.cluster.Nodes {
		if n.Name == pod.Spec.NodeName {
			page, err := pageOnNode(within(i.t), n, pod.Status.PodIP, "/metrics")
			must(i.t, err)
			value, err := probe.Metric(page, name)
			must(i.t, err)
			return value
		}
	}
	i.t.Fatalf("the mirror is on the node %q", pod.Spec.NodeName)
	return 0
}

// awaitProblems waits until ok accepts the problems that a node's peer reports, in JSON.
func (i *installation) awaitProblems(n *cluster.Node, ok func(report string) bool) {
	i.t.Helper()
	began := time.Now()
	var status struct{ Problems json.RawMessage }
	must(i.t, until(within(i.t), func(ctx context.Context) error {
		page, err := peerPage(ctx, n, "/status")
		status.Problems = nil
		if err := errors.Join(err, json.Unmarshal([]byte(page), &status)); err != nil || !ok(string(status.Problems)) {
			return errors.Join(fmt.Errorf("%s reports %s", n.Name, status.Problems), err)
		}
		return nil
	}))
	i.t.Logf("after %.0f s, %s reports the problems [%s]", time.Since(began).Seconds(), n.Name, status.Problems)
}

func peerPage(ctx context.Context, n *cluster.Node, path string) (string, error) {
	return pageOnNode(ctx, n, "127.0.0.1", path)
}

// pageOnNode reads a page of the admin port at an address that a node can reach.
func pageOnNode(ctx context.Context, n *cluster.Node, ip, path string) (string, error) {
	const script = `exec 3<>"/dev/tcp/$1/7079"; printf 'GET %s HTTP/1.0\r\n\r\n' "$2" >&3; cat <&3`
	answer, err := n.Run(ctx, "bash", "-ec", script, "get", ip, path)
	_, page, _ := strings.Cut(answer, "\r\n\r\n")
	return page, err
}
