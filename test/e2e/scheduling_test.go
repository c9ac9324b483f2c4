package e2e

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"golang.org/x/sys/unix"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
)

// landing counts the Pods of a Deployment by node. One node has the model in memory, one has it on disk, and one does
// not have it. Pending Pods have no node.
type landing struct{ memory, disk, without, pending int }

// TestScheduling prints where the Pods of Deployments start while the scheduler also spreads them.
func TestScheduling(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	const pods = 20
	w := newWorld(t)
	s := newSample(t, 4<<20, nil)
	c, client := addCluster(t, w, "one", 3)
	memory, disk, without := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	i := newInstallation(t, c, client)
	i.prepare()
	i.run("kubectl", "label", "node", without.Name, "nodegroup-")
	importReader(t, c.Nodes...)
	s.secrets(i)
	i.install(map[string]any{
		"cluster": map[string]any{"region": "cn-hangzhou"}, "hub": map[string]any{"reach": s.reach}, "mirror": map[string]any{"reach": s.reach},
		"steering": map[string]any{"keepSpreading": true},                              // TestSteering has the default
		"peer":     map[string]any{"nodeSelector": map[string]any{"nodegroup": "dev"}}, // otherwise the third node would download the model for its first Pod
	})
	i.run("kubectl", "apply", "--filename", "examples/modeldistribution.yaml")
	i.run("kubectl", "patch", "mdist", sampleName, "--type=merge", `--patch={"spec":{"targets":{"clusters":{"preloadConfig":{"tier":"Disk"}}}}}`)
	i.run("kubectl", "wait", "--for=condition=Preloaded", "mdist/"+sampleName, "--timeout=3m")
	// The claim is some seconds behind the nodes, and lists a node as "on disk" until it has measured its page cache. So
	// first wait until both nodes have measured. Otherwise, a measurement from before uncache could arrive later.
	defer lockInMemory(t, memory, sampleName)()
	unlock := lockInMemory(t, disk, sampleName)
	i.claimLists(memory.Name+","+disk.Name, "")
	unlock()
	uncache(t, disk, sampleName)
	i.claimLists(memory.Name, disk.Name)

	node, err := client.CoreV1().Nodes().Get(within(t), memory.Name, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	filledBy := func(pods int64) corev1.ResourceList {
		return corev1.ResourceList{corev1.ResourceCPU: *resource.NewMilliQuantity(node.Status.Allocatable.Cpu().MilliValue()/pods, resource.DecimalSI)}
	}
	hostname := func(operator corev1.NodeSelectorOperator, node *cluster.Node) corev1.NodeSelectorTerm {
		return corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: operator, Values: []string{node.Name}}}}
	}
	prefersThird := &corev1.NodeAffinity{PreferredDuringSchedulingIgnoredDuringExecution: []corev1.PreferredSchedulingTerm{
		{Weight: 10, Preference: hostname(corev1.NodeSelectorOpIn, without)},
	}}
	notFirst := &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{
		NodeSelectorTerms: []corev1.NodeSelectorTerm{hostname(corev1.NodeSelectorOpNotIn, memory)},
	}}
	var table strings.Builder
	rows := tabwriter.NewWriter(&table, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintf(rows, "%d Pods\tin memory\ton disk\twithout\tpending\t\n", pods)
	for _, c := range []struct {
		name, schedule string // the label shoal.dev/schedule
		asks           corev1.ResourceList
		own            *corev1.NodeAffinity
		right          func(landing) bool
	}{
		{"switched off", "any", nil, nil, func(l landing) bool { return l.pending == 0 }},
		{"preferred", "", nil, nil, func(l landing) bool { return l.memory > l.disk && l.disk > l.without && l.pending == 0 }},
		{"preferred, 10 fill a node", "", filledBy(10), nil, func(l landing) bool { return l.memory >= l.without && l.without > 0 }},
		{"preferred, but they prefer the third node", "", nil, prefersThird, func(l landing) bool { return l.without > l.memory && l.memory > l.disk }},
		{"required", "required", nil, nil, func(l landing) bool { return l.memory+l.disk == pods }},
		{"required, 8 fill a node", "required", filledBy(8), nil, func(l landing) bool { return min(l.memory, l.disk) >= 5 && l.without == 0 && l.pending >= 4 }},
		{"required, but not on the first node", "required", nil, notFirst, func(l landing) bool { return l.disk == pods }},
	} {
		pod := reader("", "", claim(sampleName))
		pod.Labels = map[string]string{"app": "server", "shoal.dev/schedule": c.schedule}
		pod.Spec.Affinity, pod.Spec.Containers[0].Resources.Requests = &corev1.Affinity{NodeAffinity: c.own}, c.asks
		var l landing
		err := wait.PollEvery(within(t), 200*time.Millisecond, i.deploys(pod, pods, func(on map[string]int) error {
			l = landing{on[memory.Name], on[disk.Name], on[without.Name], on[""]}
			if !c.right(l) { // a Pod that was pending may get a node later
				return fmt.Errorf("%s: %+v", c.name, l)
			}
			return nil
		}))
		if err != nil {
			t.Error(err)
		}
		fmt.Fprintf(rows, "%s\t%d\t%d\t%d\t%d\t\n", c.name, l.memory, l.disk, l.without, l.pending)
		i.run("kubectl", "delete", "deployment/server", "--cascade=foreground", "--timeout=2m")
	}
	_ = rows.Flush() // a strings.Builder does not fail
	t.Logf("\n%s", &table)
	if share := cached(t, disk, sampleName); share > 0.5 {
		t.Errorf("%s has %.0f %% of the model in memory, although no Pod has read it there", disk.Name, 100*share)
	}

	i.run("kubectl", "--namespace", shoalNS, "scale", "deployment/shoal-controller", "--replicas=0")
	i.run("kubectl", "--namespace", shoalNS, "wait", "--for=delete", "pod", "--selector=app.kubernetes.io/component=controller", "--timeout=1m")
	// Nothing steers this Pod, and the third node has no peer that could mount its model.
	alone := reader("alone", "", claim(sampleName))
	alone.Spec.NodeSelector = map[string]string{"nodegroup": "dev"}
	s.reads(t, client, alone)
}

// deploys creates Deployments. It returns a function that waits until the scheduler has handled all Pods, and then
// calls look with their number by node.
func (i *installation) deploys(pod *corev1.Pod, pods int, look func(on map[string]int) error) func(context.Context) error {
	i.t.Helper()
	pod.Spec.RestartPolicy = corev1.RestartPolicyAlways
	// The containers never start, because the kubelet waits for this volume. The test needs only the scheduler.
	pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: "missing", VolumeSource: corev1.VolumeSource{
		ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: "missing"}},
	}})
	pod.Spec.Containers[0].VolumeMounts = append(pod.Spec.Containers[0].VolumeMounts, corev1.VolumeMount{Name: "missing", MountPath: "/missing"})
	app := map[string]string{"app": pod.Labels["app"]}
	deployment := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: app["app"]}, Spec: appsv1.DeploymentSpec{
		Replicas: new(int32(pods)), Selector: &metav1.LabelSelector{MatchLabels: app}, Template: corev1.PodTemplateSpec{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec},
	}}
	if _, err := i.client.AppsV1().Deployments("default").Create(within(i.t), deployment, metav1.CreateOptions{}); err != nil {
		i.t.Fatal(err)
	}
	return func(ctx context.Context) error {
		all, err := i.client.CoreV1().Pods("default").List(ctx, metav1.ListOptions{LabelSelector: "app=" + app["app"]})
		if err != nil {
			return err
		}
		on, decided := map[string]int{}, 0
		for _, p := range all.Items {
			for _, c := range p.Status.Conditions {
				if c.Type == corev1.PodScheduled && (c.Status == corev1.ConditionTrue || c.Reason == corev1.PodReasonUnschedulable) {
					on[p.Spec.NodeName]++
					decided++
				}
			}
		}
		if decided < pods {
			return fmt.Errorf("the scheduler has decided on %d of %d Pods", decided, pods)
		}
		return look(on)
	}
}

// lockInMemory keeps a model in the page cache of a node until unlock is called. Some machines evict unused pages
// within seconds, even if much memory is free.
func lockInMemory(t *testing.T, n *cluster.Node, model string) (unlock func()) {
	t.Helper()
	var mappings [][]byte
	modelFiles(t, n, model, func(f *os.File) error {
		info, err := f.Stat()
		if err != nil || info.Size() == 0 {
			return err
		}
		m, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_SHARED)
		if err != nil {
			return err
		}
		mappings = append(mappings, m)
		return unix.Mlock(m)
	})
	return func() {
		for _, m := range mappings {
			if err := unix.Munmap(m); err != nil {
				t.Error(err)
			}
		}
	}
}

// claimLists waits until the annotations of the model's claim list exactly these nodes.
func (i *installation) claimLists(inMemory, onDisk string) {
	i.t.Helper()
	err := until(within(i.t), func(ctx context.Context) error {
		pvc, err := i.client.CoreV1().PersistentVolumeClaims("default").Get(ctx, sampleName, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if a := pvc.Annotations; a["shoal.dev/in-memory"] != inMemory || a["shoal.dev/on-disk"] != onDisk {
			return fmt.Errorf("the claim has the annotations %v, want %q in memory and %q on disk", a, inMemory, onDisk)
		}
		return nil
	})
	if err != nil {
		i.t.Fatalf("%v\n%s", err, i.state())
	}
}
