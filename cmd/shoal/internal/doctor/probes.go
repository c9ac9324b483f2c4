package doctor

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/rand"
	"k8s.io/apimachinery/pkg/util/wait"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/shoal-project/shoal/cmd/shoal/internal/nodeprobe"
	"github.com/shoal-project/shoal/controller/scheduling"
	"github.com/shoal-project/shoal/internal/text/words"
)

// probe is a Pod of package nodeprobe.
type probe struct {
	node   corev1.Node
	pod    string
	result nodeprobe.Result
	// failure is why there is no result.
	failure string
}

const (
	// startTime is how long the Pods may take to start, with the pull of their image. resultTime is for their results.
	startTime, resultTime = 2 * time.Minute, 40 * time.Second
	// lastRounds is how many rounds a probe gets after the last Pod has started.
	lastRounds = 3
	// probeLife ends the Pods if this program is killed.
	probeLife  = 5 * time.Minute
	probeLabel = "shoal.dev/doctor"
	// ExtraCAsVariable passes the Helm value certificates.extraCAs to a probe.
	ExtraCAsVariable = "SHOAL_PROBE_CAS"
)

// chooseNodes returns at most limit nodes that are up. It takes them in turns from each zone and kind of node.
func chooseNodes(nodes []corev1.Node, limit int) (chosen []corev1.Node) {
	kinds := map[string][]corev1.Node{}
	for _, n := range nodes {
		if info := n.Status.NodeInfo; scheduling.NodeIsUp(&n) && nodeIP(&n) != "" {
			kind := fmt.Sprint(n.Labels[corev1.LabelTopologyZone], n.Labels[corev1.LabelInstanceTypeStable],
				info.OSImage, info.ContainerRuntimeVersion)
			kinds[kind] = append(kinds[kind], n)
		}
	}
	for turn := range limit {
		for _, kind := range slices.Sorted(maps.Keys(kinds)) {
			if turn < len(kinds[kind]) && len(chosen) < limit {
				chosen = append(chosen, kinds[kind][turn])
			}
		}
	}
	return chosen
}

// nodeIP returns the address that Pods see as status.hostIP.
func nodeIP(n *corev1.Node) string {
	for _, kind := range []corev1.NodeAddressType{corev1.NodeInternalIP, corev1.NodeExternalIP} {
		if i := slices.IndexFunc(n.Status.Addresses, func(a corev1.NodeAddress) bool { return a.Type == kind }); i >= 0 {
			return n.Status.Addresses[i].Address
		}
	}
	return ""
}

// The volumes of a probe for peers that serve only claims.
const modelsVolume, podsVolume = "models", "pods"

// probeMounts returns what a probe can read of its node, and the folder in which it finds that. Links in containerd's
// configuration can lead anywhere, so it gets all files. If peers do without containerd, it gets two of their folders.
func probeMounts(v *Values) (root string, volumes []corev1.Volume, mounts []corev1.VolumeMount) {
	mount := func(name, folder, at string, kind corev1.HostPathType) {
		source := corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: folder, Type: &kind}}
		volumes = append(volumes, corev1.Volume{Name: name, VolumeSource: source})
		mounts = append(mounts, corev1.VolumeMount{Name: name, MountPath: at, ReadOnly: true})
	}
	if v.Peer.Containerd.Enabled {
		mount("host", "/", "/host", corev1.HostPathDirectory)
		return "/host", volumes, mounts
	}
	pods := path.Join(v.Peer.KubeletDir, "pods")
	mount(modelsVolume, v.Peer.Dir, v.Peer.Dir, corev1.HostPathDirectoryOrCreate)
	mount(podsVolume, pods, pods, corev1.HostPathDirectory)
	return "/", volumes, mounts
}

// probePod returns the Pod for a node. It can read files of the node, and uses its network.
func probePod(cfg *Config, node *corev1.Node, others []string) *corev1.Pod {
	v := &cfg.Values
	shared, loopback := v.ports()
	root, volumes, mounts := probeMounts(v)
	scratch := corev1.Volume{Name: "scratch", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}
	volumes = append(volumes, scratch)
	mounts = append(mounts, corev1.VolumeMount{Name: scratch.Name, MountPath: nodeprobe.ScratchDir})
	args := []string{
		"peer", "probe", "--root=" + root, "--ip=" + nodeIP(node), "--others=" + strings.Join(others, ","),
		"--ports=" + strings.Join(shared, ","), "--loopback-ports=" + strings.Join(loopback, ","),
		"--dir=" + v.Peer.Dir, "--keep-free=" + v.Peer.KeepFree, "--pod-dir=" + path.Join(v.Peer.KubeletDir, "pods", "$(POD_UID)"),
		"--registries=" + strings.Join(cfg.Registries, ","),
	}
	if version, ok := strings.CutPrefix(node.Status.NodeInfo.ContainerRuntimeVersion, "containerd://"); ok && v.configuresContainerd() {
		args = append(args, "--containerd-version="+version, "--containerd-config="+cmp.Or(v.Peer.Containerd.ConfigPath, "auto"))
		if file := v.Peer.Containerd.ConfigFile; file != "" {
			args = append(args, "--containerd-toml="+file)
		}
	}
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{GenerateName: "shoal-doctor-"}, Spec: corev1.PodSpec{
		NodeName: node.Name, HostNetwork: true, RestartPolicy: corev1.RestartPolicyNever, AutomountServiceAccountToken: new(false),
		ActiveDeadlineSeconds: new(int64(probeLife.Seconds())), TerminationGracePeriodSeconds: new(int64(1)),
		Volumes: volumes,
		Containers: []corev1.Container{{
			Name: "probe", Image: v.image(), ImagePullPolicy: v.Image.PullPolicy, Args: args,
			TerminationMessagePolicy: corev1.TerminationMessageFallbackToLogsOnError,
			VolumeMounts:             mounts,
			// A Pod that names its node is rejected if the node lacks room for its requests.
			Resources: corev1.ResourceRequirements{Limits: v.Peer.Resources.Limits, Requests: corev1.ResourceList{
				corev1.ResourceCPU: resource.MustParse("0"), corev1.ResourceMemory: resource.MustParse("0"),
			}},
			Env: []corev1.EnvVar{
				{Name: "POD_UID", ValueFrom: &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.uid"}}},
				{Name: "HTTPS_PROXY", Value: v.Proxy.HTTPS}, {Name: "HTTP_PROXY", Value: v.Proxy.HTTP},
				{Name: "NO_PROXY", Value: strings.Join(v.Proxy.NoProxy, ",")}, {Name: ExtraCAsVariable, Value: v.Certificates.ExtraCAs},
			},
			SecurityContext: &corev1.SecurityContext{
				RunAsUser: new(int64(0)), AllowPrivilegeEscalation: new(false), ReadOnlyRootFilesystem: new(true),
				Capabilities:   &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}, Add: []corev1.Capability{"SYS_CHROOT"}},
				SELinuxOptions: &corev1.SELinuxOptions{Type: "spc_t"}, // other types cannot read the files of the node
			},
		}},
	}}
	for _, taint := range node.Spec.Taints { // a policy may forbid tolerating all
		pod.Spec.Tolerations = append(pod.Spec.Tolerations, corev1.Toleration{Key: taint.Key, Operator: corev1.TolerationOpExists})
	}
	for _, name := range v.Image.PullSecrets {
		pod.Spec.ImagePullSecrets = append(pod.Spec.ImagePullSecrets, corev1.LocalObjectReference{Name: name})
	}
	return pod
}

// runProbes starts Pods on some of the nodes, returns their results, and deletes them.
func runProbes(ctx context.Context, cfg *Config, all []corev1.Node) (probes []probe, err error) {
	nodes := chooseNodes(peerNodes(all, &cfg.Values), cfg.ProbeNodes)
	if len(nodes) == 0 || !cfg.Values.Member.Enabled {
		return nil, errors.New("no node that is ready would run a peer")
	}
	run := "shoal-doctor-" + rand.String(5)
	namespace := run
	if len(cfg.Values.Image.PullSecrets) > 0 {
		namespace = cfg.Namespace // the Secrets are there
	} else if _, err := cfg.Kube.CoreV1().Namespaces().Create(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{
		Name: run, Labels: map[string]string{enforceLabel: "privileged", "pod-security.kubernetes.io/warn": "privileged"},
	}}, metav1.CreateOptions{}); err != nil {
		return nil, err
	}
	defer removeProbes(ctx, cfg, namespace, run)
	fmt.Fprintf(cfg.Progress, "Starting a Pod on %s, in the namespace %s.\n", words.Count(len(nodes), "node", "nodes"), namespace)
	pods := cfg.Kube.CoreV1().Pods(namespace)
	for i, node := range nodes {
		var others []string // the next two in a ring, so that one closed node does not hide another
		for k := 1; k <= min(2, len(nodes)-1); k++ {
			others = append(others, nodeIP(&nodes[(i+k)%len(nodes)]))
		}
		pod := probePod(cfg, &node, others)
		pod.Labels = map[string]string{probeLabel: run}
		if pod, err = createPod(ctx, pods, pod); err != nil {
			return nil, err
		}
		probes = append(probes, probe{node: node, pod: pod.Name})
	}
	if err := awaitStart(ctx, cfg, namespace, run, probes); err != nil {
		return nil, err
	}
	awaitResults(ctx, pods, probes)
	return probes, nil
}

// createPod waits for the ServiceAccount of a new namespace.
func createPod(ctx context.Context, pods typedcorev1.PodInterface, pod *corev1.Pod) (created *corev1.Pod, err error) {
	_ = wait.PollUntilContextTimeout(ctx, 200*time.Millisecond, 20*time.Second, true, func(context.Context) (bool, error) {
		created, err = pods.Create(ctx, pod, metav1.CreateOptions{})
		return !lacksAccount(err), nil
	}) // err has the last answer
	return created, err
}

// awaitStart waits until each Pod runs or has failed, and notes the failures.
func awaitStart(ctx context.Context, cfg *Config, namespace, run string, probes []probe) error {
	pods := cfg.Kube.CoreV1().Pods(namespace)
	err := wait.PollUntilContextTimeout(ctx, 500*time.Millisecond, startTime, true, func(context.Context) (done bool, err error) {
		list, err := pods.List(ctx, metav1.ListOptions{LabelSelector: probeLabel + "=" + run})
		if err != nil {
			return false, err
		}
		unmounted := failedMounts(ctx, cfg, namespace)
		done = true
		for i := range probes {
			at := slices.IndexFunc(list.Items, func(p corev1.Pod) bool { return p.Name == probes[i].pod })
			if probes[i].failure = "it was deleted"; at < 0 {
				continue
			}
			p := &list.Items[at]
			if probes[i].failure = whyNotReady(p); p.Status.Phase == corev1.PodRunning {
				probes[i].failure = ""
			}
			isStuck := strings.HasPrefix(probes[i].failure, "Err") || strings.Contains(probes[i].failure, "BackOff")
			if why := unmounted[p.Name]; why != "" && p.Status.Phase == corev1.PodPending {
				probes[i].failure, isStuck = why, true
			}
			done = done && (p.Status.Phase != corev1.PodPending || isStuck)
		}
		return done, nil
	})
	if wait.Interrupted(err) {
		return ctx.Err() // after startTime, the failures say what the Pods wait for
	}
	return err
}

// failedMounts returns why Pods cannot mount a folder of their node, by the names of the Pods. Only events say so.
func failedMounts(ctx context.Context, cfg *Config, namespace string) map[string]string {
	list, err := cfg.Kube.CoreV1().Events(namespace).List(ctx, metav1.ListOptions{FieldSelector: "reason=FailedMount"})
	if err != nil {
		return nil // such a Pod fails after startTime, without its reason
	}
	why := map[string]string{}
	for _, e := range list.Items {
		why[e.InvolvedObject.Name] = e.Message
	}
	return why
}

// awaitResults reads the logs until each probe has reached the others, or has tried lastRounds more times.
func awaitResults(ctx context.Context, pods typedcorev1.PodInterface, probes []probe) {
	first, pending := map[int]int{}, map[int]error{}
	for i := range probes {
		if probes[i].failure == "" {
			pending[i] = errors.New("it has not finished")
		}
	}
	_ = wait.PollUntilContextTimeout(ctx, 500*time.Millisecond, resultTime, true, func(context.Context) (bool, error) {
		for i := range pending {
			line, err := pods.GetLogs(probes[i].pod, &corev1.PodLogOptions{TailLines: new(int64(1))}).DoRaw(ctx)
			var result nodeprobe.Result
			if err == nil && json.Unmarshal(line, &result) != nil {
				err = fmt.Errorf("its log ends with %.300q", line)
			}
			if err != nil {
				pending[i] = err
				continue
			}
			probes[i].result, first[i] = result, cmp.Or(first[i], result.Round)
			if len(result.Unreached) == 0 || result.Round >= first[i]+lastRounds {
				delete(pending, i)
			}
		}
		return len(pending) == 0, nil
	}) // pending has the errors
	for i, err := range pending {
		probes[i].failure = err.Error()
	}
}

// removeProbes waits until the Pods are gone, because peers need their ports. It also works after ^C.
func removeProbes(ctx context.Context, cfg *Config, namespace, run string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second)
	defer cancel()
	pods, ours := cfg.Kube.CoreV1().Pods(namespace), metav1.ListOptions{LabelSelector: probeLabel + "=" + run}
	err := pods.DeleteCollection(ctx, metav1.DeleteOptions{}, ours)
	if namespace == run {
		err = errors.Join(err, cfg.Kube.CoreV1().Namespaces().Delete(ctx, run, metav1.DeleteOptions{}))
	}
	err = errors.Join(err, wait.PollUntilContextCancel(ctx, 200*time.Millisecond, true, func(ctx context.Context) (bool, error) {
		list, err := pods.List(ctx, ours)
		return err == nil && len(list.Items) == 0, err
	}))
	if err != nil {
		fmt.Fprintf(cfg.Progress, "The Pods with the label %s in the namespace %s may remain: %v\n", ours.LabelSelector, namespace, err)
	}
}
