package e2e

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/shoal-project/shoal/test/cluster"
)

// readerImage is the image of Pods that read models. importReader imports it on the nodes.
const readerImage = "shoal.test/testapp:1"

// importReader imports readerImage on nodes.
func importReader(t testing.TB, nodes ...*cluster.Node) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "testapp.tar")
	f, err := os.Create(file)
	if err != nil {
		t.Fatal(err)
	}
	image := cluster.Image{Entrypoint: []string{"/testapp"}, Layers: []cluster.Files{{"testapp": buildProgram(t, "./testapp")}}}
	if err := errors.Join(image.WriteTar(f, readerImage), f.Close()); err != nil {
		t.Fatal(err)
	}
	for _, n := range nodes {
		if err := n.Import(within(t), file); err != nil {
			t.Fatal(err)
		}
	}
}

// importPrograms imports an image with programs of this machine, and with the libraries that they and others need.
func importPrograms(t testing.TB, reference string, programs cluster.Files, others []string, nodes ...*cluster.Node) {
	t.Helper()
	files := maps.Clone(programs)
	for _, program := range slices.AppendSeq(slices.Clone(others), maps.Values(programs)) {
		listing, err := exec.CommandContext(within(t), "ldd", program).Output()
		must(t, err)
		for word := range strings.FieldsSeq(string(listing)) {
			switch {
			case strings.HasPrefix(word, "/lib"), strings.HasPrefix(word, "/usr/lib"):
				files[word] = word
			case strings.HasPrefix(word, "/") && !slices.Contains(others, program): // others bring their own folders
				files["/usr/lib/"+filepath.Base(word)] = word // the image has no ld.so.cache that names other folders
			}
		}
	}
	archive, err := os.Create(filepath.Join(t.TempDir(), "programs.tar"))
	must(t, err)
	defer archive.Close()
	must(t, cluster.Image{Entrypoint: []string{"/bin/sh"}, Layers: []cluster.Files{files}}.WriteTar(archive, reference))
	for _, n := range nodes {
		must(t, n.Import(within(t), archive.Name()))
	}
}

// reader returns a Pod that prints the digests of all files in a volume.
func reader(name, node string, volume corev1.VolumeSource) *corev1.Pod {
	pod := appPod(name, readerImage, node, "digests", "/model")
	pod.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "model", MountPath: "/model", ReadOnly: true}}
	pod.Spec.Volumes = []corev1.Volume{{Name: "model", VolumeSource: volume}}
	return pod
}

func claim(name string) corev1.VolumeSource {
	return corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name, ReadOnly: true}}
}

func inline(image, secret string) corev1.VolumeSource {
	readOnly := true
	v := &corev1.CSIVolumeSource{Driver: "csi.shoal.dev", ReadOnly: &readOnly, VolumeAttributes: map[string]string{"image": image}}
	if secret != "" {
		v.NodePublishSecretRef = &corev1.LocalObjectReference{Name: secret}
	}
	return corev1.VolumeSource{CSI: v}
}

// reads runs a reader, and checks that it finds every file of the example's model.
func (s *sample) reads(t testing.TB, client kubernetes.Interface, pod *corev1.Pod) {
	t.Helper()
	create(t, client, pod)
	s.awaitReader(t, client, pod)
}

// awaitReader is like reads, for a reader that exists.
func (s *sample) awaitReader(t testing.TB, client kubernetes.Interface, pod *corev1.Pod) {
	t.Helper()
	if ended := awaitPod(t, client, pod, true); ended.Status.Phase != corev1.PodSucceeded {
		t.Fatalf("the Pod ended as %s\n%s", ended.Status.Phase, describe(client, pod))
	}
	s.isIn(t, pod, logs(t, client, pod))
}

// isIn checks what a Pod has printed about its files.
func (s *sample) isIn(t testing.TB, pod *corev1.Pod, found string) {
	t.Helper()
	for name, content := range s.files {
		if line := fmt.Sprintf("%x %s\n", sha256.Sum256(content), name); !strings.Contains(found, line) {
			t.Errorf("the Pod %s does not read %s as it is; it reads:\n%s", pod.Name, name, found)
		}
	}
}

// hears waits for an Event of a Pod that contains all of the words, and returns it.
func hears(t testing.TB, client kubernetes.Interface, pod *corev1.Pod, words ...string) (message string) {
	t.Helper()
	err := until(within(t), func(ctx context.Context) error {
		events, err := client.CoreV1().Events(pod.Namespace).List(ctx, metav1.ListOptions{FieldSelector: "involvedObject.name=" + pod.Name})
		if err != nil {
			return err
		}
		for _, e := range events.Items {
			if message = e.Message; containsAll(message, words) {
				return nil
			}
		}
		return fmt.Errorf("no event of %s has the words %q", pod.Name, words)
	})
	if err != nil {
		t.Fatalf("%v\n%s", err, describe(client, pod))
	}
	t.Logf("%s: %s", pod.Name, message)
	return message
}

func containsAll(text string, words []string) bool {
	for _, w := range words {
		if !strings.Contains(text, w) {
			return false
		}
	}
	return true
}

// never starts a Pod that must not run. It waits for an Event with the words, and deletes the Pod.
func never(t *testing.T, client kubernetes.Interface, pod *corev1.Pod, words ...string) {
	t.Helper()
	pods := client.CoreV1().Pods(pod.Namespace)
	if _, err := pods.Create(within(t), pod, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	hears(t, client, pod, words...)
	now, err := pods.Get(within(t), pod.Name, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if now.Status.Phase != corev1.PodPending {
		t.Errorf("the Pod %s is %s", pod.Name, now.Status.Phase)
	}
	if err := pods.Delete(within(t), pod.Name, metav1.DeleteOptions{}); err != nil {
		t.Error(err)
	}
}

// taken returns the disk space of a folder on the node in bytes.
func taken(t *testing.T, n *cluster.Node, folder string) (bytes int64) {
	t.Helper()
	err := until(within(t), func(ctx context.Context) error { // du fails if a file is renamed while it runs
		out, err := n.Run(ctx, "du", "--summarize", "--block-size=1", folder)
		if err == nil {
			_, err = fmt.Sscan(out, &bytes)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return bytes
}

// TestModel: the model of the example goes from its bucket through two private registries to two clusters, each in its
// own region, and Pods read it. One node has the model before its Pod. Another one gets it because of its Pod, and the
// disk of a third one is too small.
func TestModel(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlapFirst(t)
	w := newWorld(t)
	const shard = 16 << 20
	s := newSample(t, shard, nil)
	c1, client1 := addCluster(t, w, "one", 2)
	c2, client2 := addCluster(t, w, "two", 2)
	one, two := newInstallation(t, c1, client1), newInstallation(t, c2, client2)
	contexts := joinContexts(t, map[string]*cluster.Cluster{"one": c1, "two": c2})
	preloaded, small, empty, later := c1.Nodes[0], c1.Nodes[1], c2.Nodes[0], c2.Nodes[1]
	if out, err := small.Run(within(t), "/bin/sh", "-ec", "mkdir -p /var/lib/shoal; mount -t tmpfs -o size=40m tmpfs /var/lib/shoal"); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, i := range []*installation{one, two} {
		i.prepare()
	}
	for n, i := range map[*cluster.Node]*installation{small: one, empty: two, later: two} {
		i.run("kubectl", "label", "node", n.Name, "nodegroup-")
	}
	importReader(t, preloaded, small, empty, later)
	s.secrets(one)
	cloudKeys(two)
	one.install(map[string]any{
		"cluster": map[string]any{"name": "one", "region": "cn-hangzhou"},
		"hub":     map[string]any{"reach": s.reach}, "mirror": map[string]any{"reach": s.reach},
	})
	two.install(map[string]any{
		"cluster": map[string]any{"name": "two"}, "hub": map[string]any{"enabled": false},
		"mirror": map[string]any{"reach": s.reach},
	})
	one.run("env", "KUBECONFIG="+contexts, "bin/shoal", "cluster", "add", "two", "--context", "two", "--hub-context", "one", "--region", "cn-beijing")

	// Only a Pod that has waited for a while gets an Event. So the download must not end before that.
	release := s.holdBlobs(beijingHost, shard)
	defer release()
	one.run("kubectl", "apply", "--filename", "examples/modeldistribution.yaml")
	one.run("kubectl", "wait", "--for=condition=Ready", "mdist/"+sampleName, "--timeout=3m")
	t.Logf("%s", one.run("kubectl", "get", "mdist"))

	waiting := reader("empty", empty.Name, claim(sampleName))
	create(t, client2, waiting)
	s.reads(t, client1, reader("preloaded", preloaded.Name, claim(sampleName)))
	hears(t, client2, waiting, "is on its way to this node", "%")
	release()
	s.awaitReader(t, client2, waiting)
	for name, r := range map[string]struct {
		sent   int64
		copies float64
	}{
		"of hangzhou": {s.hangzhou.SentTotal(), 2}, // to its region, and to the registry of beijing
		"of beijing":  {s.beijing.SentTotal(), 1},
	} {
		copies := float64(r.sent) / float64(s.size())
		t.Logf("the registry %s sent %.3f copies", name, copies)
		if copies > r.copies*1.02 {
			t.Errorf("the registry %s sent %.3f copies, want %.0f", name, copies, r.copies)
		}
	}
	for _, n := range []*cluster.Node{preloaded, empty} {
		copies := float64(taken(t, n, "/var/lib/shoal")) / float64(s.size())
		t.Logf("%s has %.3f copies on its disk", n.Name, copies)
		if copies > 1.01 {
			t.Errorf("%s has more than one copy", n.Name)
		}
	}

	t.Run("InMemory", func(t *testing.T) {
		two.run("kubectl", "label", "node", later.Name, "nodegroup=dev") // from now on, it is one of those to preload
		two.run("kubectl", "wait", "--for=jsonpath={.status.inMemory}=1/1", "modelreplica/default."+sampleName, "--timeout=2m")
		s.staysInMemory(t, client1, preloaded, nil)
		s.staysInMemory(t, client2, later, empty)
	})
	s.stays(t, two, client2, empty)

	s.needsLogin(t, client1, preloaded)
	never(t, client1, reader("small", small.Name, claim(sampleName)), "disk")

	one.apply(`
{apiVersion: v1, kind: PersistentVolume, metadata: {name: unknown}, spec: {
  capacity: {storage: 1Gi}, accessModes: [ReadOnlyMany], storageClassName: "", claimRef: {namespace: default, name: unknown},
  csi: {driver: csi.shoal.dev, volumeHandle: unknown, readOnly: true, volumeAttributes: {model: default.unknown}}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: unknown}, spec: {
  accessModes: [ReadOnlyMany], storageClassName: "", volumeName: unknown, resources: {requests: {storage: 1Gi}}}}`)
	never(t, client1, reader("unknown", preloaded.Name, claim("unknown")), "no model default.unknown", "kubectl")

	t.Run("WrongLogin", func(t *testing.T) { wrongLogin(t, one) })
	t.Run("Namespace", func(t *testing.T) { s.recreates(t, one, client1, preloaded) })
}

// needsLogin: a Pod without a claim gets the private model only with a login, although its node has it.
func (s *sample) needsLogin(t *testing.T, client kubernetes.Interface, n *cluster.Node) {
	t.Helper()
	private := hangzhouHost + "/qwen/qwen3-8b:v1"
	never(t, client, reader("stranger", n.Name, inline(private, "")), hangzhouHost, "nodePublishSecretRef")
	s.reads(t, client, reader("acquainted", n.Name, inline(private, "push-secret")))
}

// stays: the model of a Pod is read-only. It stays mounted while the peer restarts, and is unmounted when the Pod is
// deleted.
func (s *sample) stays(t *testing.T, i *installation, client kubernetes.Interface, n *cluster.Node) {
	t.Helper()
	pod := reader("server", n.Name, claim(sampleName))
	pod.Spec.Containers[0].Args = []string{"serve"}
	run(t, client, pod, false)
	mounts := func() string {
		out, err := n.Run(within(t), "/bin/sh", "-c", "grep kubernetes.io~csi /proc/self/mountinfo | cut -d' ' -f6")
		if err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(out)
	}
	if flags := mounts(); !strings.HasPrefix(flags, "ro,") {
		t.Errorf("the model is mounted with %q", flags)
	}
	i.run("kubectl", "--namespace", shoalNS, "rollout", "restart", "daemonset/shoal-peer")
	i.run("kubectl", "--namespace", shoalNS, "rollout", "status", "daemonset/shoal-peer", "--timeout=2m")
	found := i.run("kubectl", "exec", pod.Name, "--", "/testapp", "digests", "/model")
	for name, content := range s.files {
		if !strings.Contains(found, fmt.Sprintf("%x %s\n", sha256.Sum256(content), name)) {
			t.Errorf("after a restart of the peer, the Pod does not read %s as it is; it reads:\n%s", name, found)
		}
	}
	i.run("kubectl", "delete", "pod", pod.Name, "--timeout=1m")
	if left := mounts(); left != "" {
		t.Errorf("the model is still mounted: %s", left)
	}
}

// wrongLogin: the status says if a registry refuses the pullSecret.
func wrongLogin(t *testing.T, i *installation) {
	i.run("kubectl", "create", "secret", "docker-registry", "wrong", "--docker-server="+hangzhouHost, "--docker-username="+pushUser, "--docker-password=guess")
	i.apply(fmt.Sprintf(`{apiVersion: ack.alibabacloud.com/v1alpha1, kind: ModelDistribution, metadata: {name: wrong}, spec: {modelName: wrong, modelVersion: v1,
modelSource: {oss: {region: cn-hangzhou, bucket: %s, endpoint: %s, path: /%s, secret: access}, include: [config.json]},
targets: {registries: [{namespace: qwen, secret: push-secret, pullSecret: wrong, options: {type: ACR, instanceId: cri-xxxxx, instanceName: model-distribution, region: cn-hangzhou}}],
clusters: {names: [one]}}}}`, sampleBucket, ossHost, sampleFolder))
	var says string
	err := until(within(t), func(context.Context) error {
		says = i.run("kubectl", "get", "mdist", "wrong", `--output=jsonpath={.status.conditions[?(@.type=="Ready")].message}`)
		if !containsAll(says, []string{hangzhouHost, "pullSecret"}) {
			return errors.New("the status does not say that the pullSecret is wrong: " + says)
		}
		return nil
	})
	if err != nil {
		t.Fatalf("%v\n%s", err, i.state())
	}
	t.Log(says)
}

// recreates adds another namespace for the model, deletes this namespace, and creates it again.
func (s *sample) recreates(t *testing.T, i *installation, client kubernetes.Interface, n *cluster.Node) {
	i.run("kubectl", "patch", "mdist", sampleName, "--type=merge", `--patch={"spec":{"targets":{"clusters":{"namespaces":["serving"]}}}}`)
	for range 2 {
		i.apply(`{apiVersion: v1, kind: Namespace, metadata: {name: serving, labels: {shoal.dev/models: "true"}}}`)
		i.run("kubectl", "--namespace=serving", "wait", "--for=create", "persistentvolumeclaim/"+sampleName, "--timeout=2m")
		i.run("kubectl", "--namespace=serving", "wait", "--for=jsonpath={.status.phase}=Bound", "persistentvolumeclaim/"+sampleName, "--timeout=2m")
		pod := reader("again", n.Name, claim(sampleName))
		pod.Namespace = "serving"
		s.reads(t, client, pod)
		i.run("kubectl", "delete", "namespace", "serving", "--timeout=2m")
	}
}
