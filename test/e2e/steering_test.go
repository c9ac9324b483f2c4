package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	gpu = corev1.ResourceName("nvidia.com/gpu")
	// The first four GPU nodes have the model, two of them in memory. Together they have room for all Pods.
	gpusPerNode, holders, gpuPods = 8, 4, 32
)

// TestSteering counts the Pods that the real scheduler puts on nodes with their model. Shoal runs on one real node. The
// nodes with GPUs are only Node objects, for which the test reports to the tracker.
// There are 32 Pods, and 20 or 500 nodes. The status and doctor recommend the strong mode, and Pods start
// while the controller is down.
func TestSteering(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	testSteering(t, platformConfig{})
}

func testSteering(t *testing.T, cfg platformConfig) {
	cfg.nodes, cfg.KeepSilentNodes = 1, true
	p := newPlatform(t, cfg)
	p.install(p.values(map[string]any{"peer": map[string]any{"nodeSelector": map[string]string{"nodegroup": "dev"}}}))
	p.createSecrets()
	p.applyModel(sampleName, "v1", "")
	p.await("Ready", sampleName)
	p.awaitSteering()

	// No node has the model, and nothing preloads it. The node keeps counting after the end of the Pod.
	first := reader("first", "", claim(sampleName))
	first.Labels = map[string]string{"shoal.dev/schedule": "required"}
	p.sample.reads(t, p.client, first)
	if created := p.pod(first.Name); created.Spec.Affinity == nil || created.Spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution == nil {
		t.Error("the Pod has not required its model")
	}
	p.deleteReaders()
	p.steersTo(p.cluster.Nodes...)

	scale := func(replicas string) {
		p.run("kubectl", "--namespace", shoalNS, "scale", "deployment/shoal-controller", "--replicas="+replicas)
	}
	scale("0")
	p.run("kubectl", "--namespace", shoalNS, "wait", "--for=delete", "pod", "--selector=app.kubernetes.io/component=controller", "--timeout=1m")
	p.sample.reads(t, p.client, reader("alone", "", claim(sampleName)))
	p.deleteReaders()
	scale("1")
	// Otherwise, the controller could land on a node that is only an object.
	p.run("kubectl", "--namespace", shoalNS, "rollout", "status", "deployment/shoal-controller", "--timeout=2m")

	p.addGPUNodes(0, 20)
	p.reportForHolders()
	if on, _ := p.landGPUPods("default mode, 20 nodes", gpuPods); on < gpuPods-1 {
		t.Errorf("only %d of %d Pods are on the nodes with the model", on, gpuPods)
	}
	p.addGPUNodes(20, 500)
	p.landGPUPods("default mode, 500 nodes", gpuPods, p.recommendsStrongMode)

	p.upgrade(map[string]any{"steering": map[string]any{"strong": true}})
	p.eventually(func(ctx context.Context) error {
		if admitted, err := p.admit(ctx, gpuPod()); err != nil || len(admitted.Spec.SchedulingGates) == 0 {
			return errors.Join(errors.New("a Pod gets no scheduling gate"), err)
		}
		return nil
	})
	p.withdrawsNomination()
	if on, _ := p.landGPUPods("strong mode, 500 nodes", gpuPods); on != gpuPods {
		t.Errorf("only %d of %d Pods are on the nodes with the model", on, gpuPods)
	}
	if on, elsewhere := p.landGPUPods("strong mode, 500 nodes", gpuPods+8); on != gpuPods || elsewhere != 8 {
		t.Errorf("of %d Pods, %d are on the nodes with the model, and %d elsewhere", gpuPods+8, on, elsewhere)
	}
}

// recommendsStrongMode waits until the status recommends the strong mode, and checks that doctor repeats it.
func (p *platform) recommendsStrongMode() {
	p.t.Helper()
	const advice = "steering.strong=true"
	p.eventually(func(context.Context) error {
		if got := p.replica(sampleName, `.status.conditions[?(@.type=="Healthy")].message`); !strings.Contains(got, advice) {
			return errors.New("the status says: " + got)
		}
		return nil
	})
	problems := p.doctor(false)
	if !slices.ContainsFunc(problems, func(d diagnosis) bool { return strings.Contains(d.Says+d.Do, advice) }) {
		p.t.Errorf("shoal doctor says: %+v", problems)
	}
}

func (p *platform) pod(name string) *corev1.Pod {
	p.t.Helper()
	pod, err := p.client.CoreV1().Pods("default").Get(within(p.t), name, metav1.GetOptions{})
	must(p.t, err)
	return pod
}

// admit returns a Pod as the API server would store it.
func (p *platform) admit(ctx context.Context, pod *corev1.Pod) (*corev1.Pod, error) {
	return p.client.CoreV1().Pods("default").Create(ctx, pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
}

// awaitSteering waits until the API server uses Shoal's policies or webhook.
func (p *platform) awaitSteering() {
	p.t.Helper()
	pod := reader("probe", "", claim(sampleName))
	pod.Labels = map[string]string{"shoal.dev/schedule": "required"}
	p.eventually(func(ctx context.Context) error {
		if admitted, err := p.admit(ctx, pod); err != nil || admitted.Spec.Affinity == nil {
			return errors.Join(errors.New("a Pod is not steered"), err)
		}
		return nil
	})
}

// steersTo waits until a new Pod with the sample's claim prefers exactly these nodes.
func (p *platform) steersTo(nodes ...*cluster.Node) {
	p.t.Helper()
	var names []string
	for _, n := range nodes {
		names = append(names, n.Name)
	}
	p.prefers(claim(sampleName), names...)
}

// prefers waits until a new Pod with this volume prefers exactly these nodes, whose names are sorted.
func (p *platform) prefers(volume corev1.VolumeSource, nodes ...string) {
	p.t.Helper()
	p.eventually(func(ctx context.Context) error {
		pod, err := p.admit(ctx, reader("probe", "", volume))
		if err != nil || pod.Spec.Affinity == nil {
			return errors.Join(errors.New("a Pod prefers no node"), err)
		}
		var preferred []string
		for _, term := range pod.Spec.Affinity.NodeAffinity.PreferredDuringSchedulingIgnoredDuringExecution {
			preferred = append(preferred, term.Preference.MatchExpressions[0].Values...)
		}
		if slices.Sort(preferred); !slices.Equal(preferred, nodes) {
			return fmt.Errorf("a Pod prefers %q instead of %q", preferred, nodes)
		}
		return nil
	})
}

func gpuNode(number int) string { return fmt.Sprintf("gpu-%03d", number) }

// addGPUNodes creates Node objects in three zones.
func (p *platform) addGPUNodes(from, to int) {
	p.t.Helper()
	nodes := p.client.CoreV1().Nodes()
	room := corev1.ResourceList{
		corev1.ResourceCPU: resource.MustParse("96"), corev1.ResourceMemory: resource.MustParse("1Ti"),
		corev1.ResourcePods: resource.MustParse("110"), gpu: *resource.NewQuantity(gpusPerNode, resource.DecimalSI),
	}
	for i := from; i < to; i++ {
		_, err := nodes.Create(within(p.t), &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: gpuNode(i), Labels: map[string]string{
				corev1.LabelHostname: gpuNode(i), corev1.LabelOSStable: "linux", corev1.LabelTopologyZone: fmt.Sprint("zone-", i%3),
			}},
			Status: corev1.NodeStatus{Capacity: room, Allocatable: room, Conditions: []corev1.NodeCondition{
				{Type: corev1.NodeReady, Status: corev1.ConditionTrue, LastHeartbeatTime: metav1.Now()},
			}},
		}, metav1.CreateOptions{})
		must(p.t, err)
		// The API server has tainted the node as not ready. The controller would need minutes for 500 of them.
		_, err = nodes.Patch(within(p.t), gpuNode(i), types.MergePatchType,
			fmt.Appendf(nil, `{"spec":{"taints":[{"key":%q,"effect":"NoSchedule"}]}}`, gpu), metav1.PatchOptions{})
		must(p.t, err)
	}
}

// reportForHolders tells the tracker until the end of the test that the first GPU nodes have the sample, as their peers would.
func (p *platform) reportForHolders() {
	t := p.t
	t.Helper()
	secret, err := p.client.CoreV1().Secrets(shoalNS).Get(within(t), "shoal-ca", metav1.GetOptions{})
	must(t, err)
	ca := t.TempDir()
	must(t, os.WriteFile(filepath.Join(ca, "ca.crt"), secret.Data["tls.crt"], 0o600))
	must(t, os.WriteFile(filepath.Join(ca, "ca.key"), secret.Data["tls.key"], 0o600))
	address := p.run("kubectl", "--namespace", shoalNS, "get", "pods", "--selector=app.kubernetes.io/component=tracker", "--output=jsonpath={..podIP}")
	var reporting sync.WaitGroup
	t.Cleanup(reporting.Wait)
	for i := range holders {
		dir := t.TempDir()
		must(t, certs.Issue(ca, dir, certs.Identity{Role: certs.Node, Name: gpuNode(i), Cluster: "hub"}))
		bundle, err := certs.Load(dir)
		must(t, err)
		tracker, err := client.New(client.Config{URL: "https://" + address + ":7070", TLS: bundle.Client(certs.Tracker)})
		must(t, err)
		model := wire.ModelProgress{Name: "default." + sampleName, Reference: p.replica(sampleName, ".spec.reference"), State: "Ready", Bytes: 1, Total: 1}
		if i < holders/2 {
			model.InMemoryBytes = model.Total
		}
		report := wire.Progress{Node: gpuNode(i), Models: []wire.ModelProgress{model}}
		must(t, tracker.Report(within(t), report))
		reporting.Go(func() {
			defer tracker.Close()
			for retry.SleepAbout(t.Context(), 10*time.Second) {
				_ = tracker.Report(t.Context(), report) // the next one follows
			}
		})
	}
	p.prefers(claim(sampleName), gpuNode(0), gpuNode(1), gpuNode(2), gpuNode(3), p.cluster.Nodes[0].Name)
}

func gpuPod() *corev1.Pod {
	pod := reader("gpu", "", claim(sampleName))
	pod.Labels, pod.Spec.TerminationGracePeriodSeconds = map[string]string{"app": "server"}, new(int64(0)) // no kubelet confirms the end
	pod.Spec.Tolerations = []corev1.Toleration{{Key: string(gpu), Operator: corev1.TolerationOpExists}}
	pod.Spec.Containers[0].Resources.Limits = corev1.ResourceList{gpu: resource.MustParse("1")}
	return pod
}

// landGPUPods creates a Deployment, and deletes it when all of its Pods have a node and the checks have run. It returns how
// many were on nodes with the model, and how many elsewhere.
func (p *platform) landGPUPods(name string, pods int, checks ...func()) (with, without int) {
	p.t.Helper()
	pod := gpuPod()
	pod.Name = ""
	must(p.t, wait.PollEvery(within(p.t), 200*time.Millisecond, p.deploys(pod, pods, func(on map[string]int) error {
		if on[""] > 0 {
			return fmt.Errorf("%d Pods have no node", on[""])
		}
		for i := range holders {
			with += on[gpuNode(i)]
		}
		return nil
	})))
	p.t.Logf("%s: %d of %d Pods are on the nodes with the model", name, with, pods)
	for _, check := range checks {
		check()
	}
	p.run("kubectl", "delete", "deployment/server", "--cascade=foreground", "--timeout=2m")
	return with, pods - with
}

// withdrawsNomination checks that a Pod that the scheduler cannot place loses its nomination. Cluster Autoscaler would
// otherwise add no node for it.
func (p *platform) withdrawsNomination() {
	p.t.Helper()
	pod := gpuPod()
	pod.Labels = nil
	pod.Spec.Affinity = &corev1.Affinity{PodAffinity: &corev1.PodAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{
		TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "missing"}},
	}}}}
	pods := p.client.CoreV1().Pods(pod.Namespace)
	created, err := pods.Create(within(p.t), pod, metav1.CreateOptions{})
	must(p.t, err)
	changes, err := pods.Watch(within(p.t), metav1.ListOptions{FieldSelector: "metadata.name=" + pod.Name, ResourceVersion: created.ResourceVersion})
	must(p.t, err)
	defer changes.Stop()
	var wasNominated bool
	for change := range changes.ResultChan() {
		now, ok := change.Object.(*corev1.Pod)
		if !ok {
			break
		}
		if wasNominated = wasNominated || now.Status.NominatedNodeName != ""; wasNominated && now.Status.NominatedNodeName == "" {
			p.run("kubectl", "delete", "pod", pod.Name)
			return
		}
	}
	p.t.Fatalf("the Pod was nominated: %t. It is now: %+v", wasNominated, p.pod(pod.Name).Status)
}
