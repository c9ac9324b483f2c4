package controlplane

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/member"
	"github.com/shoal-project/shoal/internal/kube"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// installation has the objects of the chart on an API server. There are no controllers or kubelets: the test creates
// the Pods.
type installation struct {
	*commands
	kube *kubernetes.Clientset
	dead []string // nodes whose Pods do not change
}

// TestUninstall: "shoal uninstall" with the permissions of the chart's account.
func TestUninstall(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	clients, err := kubernetes.NewForConfig(s.control.Config())
	if err != nil {
		t.Fatal(err)
	}
	i := &installation{commands: &commands{server: s, binary: shoalProgram(t)}, kube: clients, dead: []string{"n3"}}
	s.kubectl(t, "create", "namespace", shoalNS)
	rendered, err := exec.CommandContext(within(t), filepath.Join(tools, "helm"), "template", "shoal", "../../charts/shoal",
		"--namespace", shoalNS, "--set", "crds.enabled=false").Output()
	if err != nil {
		t.Fatal(err)
	}
	manifest := filepath.Join(t.TempDir(), "chart.yaml")
	writeFile(t, manifest, string(rendered))
	s.kubectl(t, "apply", "-n", shoalNS, "-f", manifest)
	s.create(t, theSample(t, "one", func(md *v1alpha1.ModelDistribution) {
		md.Finalizers = []string{"other.dev/keeps", kube.HubFinalizer}
	}))
	replica := fleetReplica()
	replica.APIVersion, replica.Kind, replica.Finalizers = "shoal.dev/v1alpha1", "ModelReplica", []string{kube.MemberFinalizer}
	must(s.replicas().Create(within(t), encode(t, replica), metav1.CreateOptions{}))(t)
	const ready = `"conditions":[{"type":"Ready","status":"True","reason":"Done","message":"","lastTransitionTime":"2026-11-26T12:00:00Z"}]`
	s.says(t, `{"status":{"inMemory":"2/2","nodes":{"wanted":2,"onDisk":2},`+ready+`}}`)
	s.kubectl(t, "patch", "mdist", "one", "--subresource=status", "--type=merge", "-p", `{"status":{"phase":"Ready","observedGeneration":1,
"summary":{"clusters":"2/2","preloaded":"2/2"},"clusters":[{"name":"hub","replica":"default.one","ready":true,"nodes":{"wanted":2}}],`+ready+`}}`)
	d, err := clients.AppsV1().Deployments(shoalNS).Get(within(t), "shoal-controller", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	i.pod(t, "controller", "n1", &d.Spec.Template)
	for _, node := range []string{"n1", "n2", "n3"} {
		i.pod(t, "peer-"+node, node, &i.peers(t).Spec.Template)
	}

	i.refuses(t)
	before := i.peers(t).Spec.Template.Spec
	first := i.uninstall(t, "--timeout", "3s", "--keep-models")
	for _, want := range []string{
		"The controller has ended.\n",
		"ModelDistributions can be deleted without the controller now (1 had its finalizer).\n",
		"ModelReplicas can be deleted without the controller now (1 had its finalizer).\n",
		"Nodes that were restored: 2. On them, containerd's configuration is as it was before Shoal, the models stay in /var/lib/shoal.\n",
		"Nodes that were not restored: 1.\n  n3: its old Pod has not ended\nRun this as root",
		"/shoal peer uninstall --dir=/host/var/lib/shoal --containerd-config=auto --host-root=/host --containerd-socket=/host/run/containerd/containerd.sock --keep-models\n",
		"The claim shoal-system/shoal-registry of the built-in registry stays",
		"What the controller wrote into the namespace shoal-system stays",
		"Shoal's CustomResourceDefinitions stay",
	} {
		if !strings.Contains(first, want) {
			t.Errorf("the first time it does not say %q:\n%s", want, first)
		}
	}
	md, err := s.distributions().Get(within(t), "one", metav1.GetOptions{})
	if err != nil || !slices.Equal(md.GetFinalizers(), []string{"other.dev/keeps"}) {
		t.Errorf("finalizers %v, %v", md.GetFinalizers(), err)
	}
	if table := s.kubectl(t, "get", "mdist,mrep", "--no-headers"); strings.Contains(table, "Ready") || strings.Contains(table, "True") || strings.Contains(table, "2/2") {
		t.Errorf("after the uninstallation:\n%s", table)
	}
	(&surroundings{server: s, binary: i.binary}).explains(t, "one", "Shoal is uninstalled: install it again")
	s.kubectl(t, "delete", "modelreplica", replica.Name) // waits until it is deleted
	pod := i.peers(t).Spec.Template.Spec
	if c, old := pod.Containers[0], before.Containers[0]; len(c.VolumeMounts) != len(old.VolumeMounts) || len(c.Env) != len(old.Env) ||
		len(pod.Volumes) != len(before.Volumes) || len(pod.Tolerations) != len(before.Tolerations) || pod.Volumes[0].EmptyDir == nil {
		t.Errorf("the Pods are other ones: %+v", pod)
	}

	i.dead = nil // the node is back
	if again := i.uninstall(t, "--keep-models"); !strings.Contains(again, "Nodes that were restored: 3.") || strings.Contains(again, "not restored") {
		t.Errorf("the second time:\n%s", again)
	}
	s.kubectl(t, "delete", "-n", shoalNS, "daemonset/shoal-peer", "deployment/shoal-controller", "statefulset/shoal-registry")
	s.kubectl(t, "patch", "modeldistribution", "one", "--type=merge", "-p", `{"metadata":{"finalizers":null}}`)
	s.deleteCRDs(t)
	if nothing := i.uninstall(t, "--keep-crds=false"); nothing != "" {
		t.Errorf("where nothing is, it says:\n%s", nothing)
	}
}

// TestRefusedUninstall: after a refusal, Helm upgrades the release again only if it is rolled back. The command that the
// refusal prints does that, even with the first revision.
func TestRefusedUninstall(t *testing.T) {
	t.Parallel()
	s := newBareServer(t)
	s.chart(t, "")
	s.apply(t, map[string]any{"apiVersion": "v1", "kind": "ServiceAccount", "metadata": map[string]any{"name": "default", "namespace": "default"}})
	s.applyText(t, `{apiVersion: v1, kind: Pod, metadata: {name: vllm, namespace: default},
spec: {nodeName: n1, containers: [{name: c, image: vllm}], volumes: [{name: v, csi: {driver: csi.shoal.dev}}]}}`)
	s.failUninstall(t)
	env := s.get(t, "job", "shoal-uninstall", "-n", shoalNS, "-o", "jsonpath={range .spec.template.spec.containers[0].env[*]}{.name}={.value} {end}")
	hook := exec.CommandContext(within(t), shoalProgram(t), "uninstall", "--kubeconfig", s.kubeconfig, "--namespace", shoalNS)
	hook.Env = append(os.Environ(), strings.Fields(env)...)
	refusal, err := hook.CombinedOutput()
	_, advice, found := strings.Cut(string(refusal), "end that state with: helm ")
	if err == nil || !found {
		t.Fatalf("%v: %s", err, refusal)
	}
	out, err := helm(t, s.kubeconfig, "upgrade", "--install", "shoal", chart, "--namespace", shoalNS, "--dry-run=server")
	t.Logf("an upgrade before the rollback: %v, %.200s", err, out)
	if out, err := helm(t, s.kubeconfig, strings.Fields(advice)...); err != nil {
		t.Fatalf("helm %s: %v, %s", advice, err, out)
	}
	s.chart(t, "")
}

// failUninstall runs helm uninstall, and lets the Job of its hook fail. No Job runs here.
func (s *server) failUninstall(t *testing.T) {
	t.Helper()
	var out strings.Builder
	short := helmCommand(t, s.kubeconfig, "uninstall", "shoal", "--namespace", shoalNS, "--timeout=1h")
	// It runs during three steps, and each of them has its own deadline.
	uninstall := exec.CommandContext(t.Context(), short.Path, short.Args[1:]...)
	uninstall.Env, uninstall.Stdout, uninstall.Stderr = short.Env, &out, &out
	succeed(t, uninstall.Start())
	ended := make(chan error, 1)
	go func() { ended <- uninstall.Wait() }()
	s.awaitObjects(t, "job/shoal-uninstall", "-n", shoalNS)
	s.kubectl(t, "patch", "job/shoal-uninstall", "-n", shoalNS, "--subresource=status", "--type=merge",
		"-p", `{"status":{"startTime":"2026-11-26T12:00:00Z","failed":1,"conditions":[
{"type":"FailureTarget","status":"True","reason":"BackoffLimitExceeded"},
{"type":"Failed","status":"True","reason":"BackoffLimitExceeded"}]}}`)
	err := wait.Receive(t, "the end of helm uninstall", ended)
	if err == nil || !strings.Contains(out.String(), "Job Failed") {
		t.Fatalf("the hook has not failed: %v, %s", err, &out)
	}
}

// refuses checks that nothing is changed while Pods have mounted models.
func (i *installation) refuses(t *testing.T) {
	t.Helper()
	i.server.apply(t, map[string]any{
		"apiVersion": "v1", "kind": "PersistentVolume", "metadata": map[string]any{"name": "model"},
		"spec": map[string]any{
			"capacity": map[string]any{"storage": "1"}, "accessModes": []string{"ReadOnlyMany"}, "csi": map[string]any{"driver": member.Driver, "volumeHandle": "model"},
			"claimRef": map[string]any{"namespace": "default", "name": "model"},
		},
	})
	i.server.apply(t, map[string]any{"apiVersion": "v1", "kind": "ServiceAccount", "metadata": map[string]any{"name": "default", "namespace": "default"}})
	for name, volume := range map[string]map[string]any{
		"claims": {"persistentVolumeClaim": map[string]any{"claimName": "model"}},
		"inline": {"csi": map[string]any{"driver": member.Driver}},
		"other":  {"persistentVolumeClaim": map[string]any{"claimName": "data"}},
	} {
		volume["name"] = "v"
		i.server.apply(t, map[string]any{
			"apiVersion": "v1", "kind": "Pod", "metadata": map[string]any{"name": name, "namespace": "default"},
			"spec": map[string]any{
				"nodeName": "n1", "automountServiceAccountToken": false, "containers": []any{map[string]any{"name": "c", "image": "vllm"}}, "volumes": []any{volume},
			},
		})
	}
	out, err := i.tryUninstall(t)
	if err == nil || !strings.Contains(out, "could not be deleted without Shoal: default/claims, default/inline. Delete them") {
		t.Errorf("while Pods have models mounted: %v, %s", err, out)
	}
	if d, err := i.kube.AppsV1().Deployments(shoalNS).Get(within(t), "shoal-controller", metav1.GetOptions{}); err != nil || *d.Spec.Replicas != 1 {
		t.Errorf("the controller was stopped: %v, %v", d.Spec.Replicas, err)
	}
	i.kubectl(t, "delete", "pods", "--all", "--force", "--grace-period=0")
}

func (i *installation) peers(t *testing.T) *appsv1.DaemonSet {
	t.Helper()
	set, err := i.kube.AppsV1().DaemonSets(shoalNS).Get(within(t), "shoal-peer", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return set
}

// pod creates a Pod from a template. It is running and ready.
func (i *installation) pod(t *testing.T, name, node string, template *corev1.PodTemplateSpec) {
	t.Helper()
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: template.Labels}, Spec: *template.Spec.DeepCopy()}
	p.Spec.NodeName = node
	pods := i.kube.CoreV1().Pods(shoalNS)
	p, err := pods.Create(within(t), p, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	p.Status.Phase = corev1.PodRunning
	p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	if _, err := pods.UpdateStatus(within(t), p, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
}

// uninstall is tryUninstall, which must succeed.
func (i *installation) uninstall(t *testing.T, args ...string) string {
	t.Helper()
	out, err := i.tryUninstall(t, args...)
	if err != nil {
		t.Fatalf("%v: %v\n%s", args, err, out)
	}
	return out
}

// tryUninstall runs the command as the chart's account, and plays the cluster meanwhile. It returns the output.
func (i *installation) tryUninstall(t *testing.T, args ...string) (string, error) {
	t.Helper()
	config, err := clientcmd.LoadFromFile(i.kubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	token := strings.TrimSpace(i.kubectl(t, "create", "token", "-n", shoalNS, "shoal-uninstall"))
	config.AuthInfos = map[string]*clientcmdapi.AuthInfo{"a": {Token: token}}
	config.Contexts[config.CurrentContext].AuthInfo = "a"
	file := filepath.Join(t.TempDir(), "kubeconfig")
	if err := clientcmd.WriteToFile(*config, file); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(within(t), i.binary, append([]string{"uninstall", "--kubeconfig", file, "--namespace", shoalNS}, args...)...)
	cmd.Env = append(os.Environ(), "HOME="+t.TempDir())
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	for {
		select {
		case err := <-ended:
			return out.String(), err
		case <-time.After(100 * time.Millisecond):
			i.follow(t)
		}
	}
}

// follow does the work of the controllers of Deployments and DaemonSets, and of the kubelets.
func (i *installation) follow(t *testing.T) {
	t.Helper()
	ctx := within(t)
	now := metav1.DeleteOptions{GracePeriodSeconds: new(int64)}
	if d, err := i.kube.AppsV1().Deployments(shoalNS).Get(ctx, "shoal-controller", metav1.GetOptions{}); err == nil && *d.Spec.Replicas == 0 {
		if err := i.kube.CoreV1().Pods(shoalNS).Delete(ctx, "controller", now); err != nil && !apierrors.IsNotFound(err) {
			t.Fatal(err)
		}
	}
	set, err := i.kube.AppsV1().DaemonSets(shoalNS).Get(ctx, "shoal-peer", metav1.GetOptions{})
	if err != nil || set.Spec.Template.Spec.Containers[0].Args[1] != "uninstall" {
		return
	}
	pods, err := i.kube.CoreV1().Pods(shoalNS).List(ctx, metav1.ListOptions{LabelSelector: metav1.FormatLabelSelector(set.Spec.Selector)})
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range pods.Items {
		if slices.Contains(i.dead, p.Spec.NodeName) || p.Spec.Containers[0].Args[1] == "uninstall" {
			continue
		}
		if err := i.kube.CoreV1().Pods(shoalNS).Delete(ctx, p.Name, now); err != nil {
			t.Fatal(err)
		}
		i.pod(t, p.Name, p.Spec.NodeName, &set.Spec.Template)
	}
	set.Status.ObservedGeneration, set.Status.DesiredNumberScheduled = set.Generation, 3
	if _, err := i.kube.AppsV1().DaemonSets(shoalNS).UpdateStatus(ctx, set, metav1.UpdateOptions{}); err != nil && !apierrors.IsConflict(err) && ctx.Err() != context.Canceled {
		t.Fatal(err)
	}
}
