package e2e

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
)

// servicesLabel marks the nodes on which controller, tracker and mirror may run.
const servicesLabel = "shoal.test/services"

// onServiceNodes returns the values of a component that runs only on nodes with servicesLabel.
func onServiceNodes() map[string]any {
	return map[string]any{"nodeSelector": map[string]string{servicesLabel: "yes"}}
}

func (i *installation) allowServices(n *cluster.Node) {
	i.t.Helper()
	i.run("kubectl", "label", "node", n.Name, servicesLabel+"=yes")
}

// losePower kills a node, and returns when that began.
func losePower(t *testing.T, n *cluster.Node) time.Time {
	t.Helper()
	began := time.Now()
	if err := n.Kill(within(t)); err != nil {
		t.Fatal(err)
	}
	return began
}

// awaitMirrorOn waits until the mirror is ready on a node.
func (i *installation) awaitMirrorOn(n *cluster.Node) {
	i.t.Helper()
	err := until(within(i.t), func(ctx context.Context) error {
		pod, err := i.client.CoreV1().Pods(shoalNS).Get(ctx, "shoal-mirror-0", metav1.GetOptions{})
		if err == nil && (pod.Spec.NodeName != n.Name || !ready(pod)) {
			err = fmt.Errorf("the mirror is %s on the node %q", pod.Status.Phase, pod.Spec.NodeName)
		}
		return err
	})
	if err != nil {
		i.t.Fatalf("%v\n%s", err, i.state())
	}
}

// TestLostMirror: the node with mirror, tracker and controller loses power, twice. The first time, no node has the model,
// and all three are replaced. The second time, they have nowhere to go, and the model comes from a neighbour whose Pod has
// ended. No node preloads the model. A private image stays refused.
//
// This cluster notices a dead node after 8 s, and caches DNS answers for 5 s. Most clusters take 50 s and 30 s.
func TestLostMirror(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	w := newWorld(t)
	s := newSample(t, 16<<20, nil)
	c, client := addCluster(t, w, "one", 4)
	first, second, neighbour, cold := c.Nodes[0], c.Nodes[1], c.Nodes[2], c.Nodes[3]
	i := newInstallation(t, c, client)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(i.state())
		}
	})
	i.prepare()
	importReader(t, neighbour, cold)
	s.secrets(i)
	i.allowServices(first)
	mirror := onServiceNodes()
	mirror["reach"] = s.reach
	i.install(map[string]any{
		"cluster": map[string]any{"region": "cn-hangzhou"}, "hub": map[string]any{"reach": s.reach},
		"controller": onServiceNodes(), "tracker": onServiceNodes(), "mirror": mirror,
	})
	i.allowServices(second)
	i.apply(fmt.Sprintf(`{apiVersion: ack.alibabacloud.com/v1alpha1, kind: ModelDistribution, metadata: {name: %s}, spec: {
modelName: qwen3-8b, modelVersion: v1,
modelSource: {oss: {region: cn-hangzhou, bucket: %s, endpoint: %s, path: /%s, secret: access}},
targets: {clusters: {allClusters: true}, registries: [
  {namespace: qwen, secret: push-secret, options: {type: ACR, instanceId: cri-xxxxx, instanceName: model-distribution, region: cn-hangzhou}}]}}}`,
		sampleName, sampleBucket, ossHost, sampleFolder))
	i.run("kubectl", "wait", "--for=condition=Ready", "mdist/"+sampleName, "--timeout=3m")
	private := i.run("kubectl", "get", "modelreplica", "default."+sampleName, "--output=jsonpath={.spec.reference}")

	began := losePower(t, first)
	s.reads(t, client, reader("from-new-mirror", neighbour.Name, claim(sampleName)))
	t.Logf("no node had the model: a Pod has read it %.0f s after the power failure (target: 120 s)", time.Since(began).Seconds())
	i.awaitMirrorOn(second)
	i.run("kubectl", "delete", "pod", "from-new-mirror")

	began = losePower(t, second)
	s.reads(t, client, reader("from-neighbour", cold.Name, claim(sampleName)))
	t.Logf("a neighbour had the model: a Pod has read it %.0f s after the power failure (target: 30 s)", time.Since(began).Seconds())
	server := reader("server", cold.Name, claim(sampleName)) // a node asks the new mirror about the models in use
	server.Spec.Containers[0].Args = []string{"serve"}
	run(t, client, server, false)

	// The image is private, and both nodes have all of it.
	stranger := reader("stranger", cold.Name, inline(private, ""))
	if _, err := client.CoreV1().Pods(stranger.Namespace).Create(within(t), stranger, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	hears(t, client, stranger, "the region's mirror does not answer")
	i.allowServices(neighbour)
	i.awaitMirrorOn(neighbour)
	hears(t, client, stranger, "nodePublishSecretRef")
	if phase := i.run("kubectl", "get", "pod", stranger.Name, "--output=jsonpath={.status.phase}"); phase != "Pending" {
		t.Errorf("the Pod without a login is %s", phase)
	}
	err := wait.PollEvery(within(t), time.Second, func(context.Context) error {
		log := i.run("kubectl", "--namespace", shoalNS, "logs", i.peerOn(cold))
		if !strings.Contains(log, "the registry confirms the image for which a neighbour has vouched") {
			return errors.New("the node has not asked the new mirror:\n" + log)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

// peerOn returns the name of a node's peer, as kubectl takes it.
func (i *installation) peerOn(n *cluster.Node) string {
	i.t.Helper()
	pods := i.run("kubectl", "--namespace", shoalNS, "get", "pods", "--field-selector=spec.nodeName="+n.Name, "--output=name")
	for name := range strings.FieldsSeq(pods) {
		if strings.HasPrefix(name, "pod/shoal-peer-") {
			return name
		}
	}
	i.t.Fatalf("%s has no peer: %s", n.Name, pods)
	return ""
}

// TestLostMirrorWithVolume: the mirror's volume is pinned to the node that loses power. The mirror gets a new one on
// another node.
func TestLostMirrorWithVolume(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	c, client := addCluster(t, newWorld(t), "one", 2)
	first, second := c.Nodes[0], c.Nodes[1]
	i := newInstallation(t, c, client)
	i.prepare()
	i.apply(`{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: local}, provisioner: shoal.test/local, volumeBindingMode: WaitForFirstConsumer}`)
	i.allowServices(first)
	mirror := onServiceNodes()
	mirror["storage"] = map[string]string{"size": "2Gi", "className": "local"}
	i.run("helm", "install", "shoal", "charts/shoal", "--namespace", shoalNS, room, "--values", i.file(map[string]any{"mirror": mirror}))
	i.provisionOn(first)
	i.awaitMirrorOn(first)
	i.allowServices(second)

	began := losePower(t, first)
	i.provisionOn(second)
	i.awaitMirrorOn(second)
	t.Logf("a new mirror is ready %.0f s after the power failure", time.Since(began).Seconds())
}

// provisionOn does the work of a provisioner of local disks: it waits until the scheduler has chosen the node for the
// mirror's claim, and creates a volume there.
func (i *installation) provisionOn(n *cluster.Node) {
	i.t.Helper()
	const name, dir = "models-shoal-mirror-0", "/var/lib/mirror-volume"
	var uid string
	err := until(within(i.t), func(ctx context.Context) error {
		pvc, err := i.client.CoreV1().PersistentVolumeClaims(shoalNS).Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if node := pvc.Annotations["volume.kubernetes.io/selected-node"]; node != n.Name {
			return fmt.Errorf("the claim is for the node %q", node)
		}
		if pvc.Annotations["volume.kubernetes.io/storage-provisioner"] == "" {
			return errors.New("no provisioner was asked for a volume")
		}
		uid = string(pvc.UID)
		return nil
	})
	if err != nil {
		i.t.Fatalf("%v\n%s", err, i.state())
	}
	if out, err := n.Run(within(i.t), "mkdir", "--parents", "--mode=777", dir); err != nil {
		i.t.Fatalf("%v: %s", err, out)
	}
	i.apply(fmt.Sprintf(`{apiVersion: v1, kind: PersistentVolume, metadata: {name: on-%[1]s}, spec: {
capacity: {storage: 2Gi}, accessModes: [ReadWriteOnce], storageClassName: local, hostPath: {path: %[2]s},
claimRef: {namespace: %[3]s, name: %[4]s, uid: %[5]q},
nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [%[1]s]}]}]}}}}`,
		n.Name, dir, shoalNS, name, uid))
}
