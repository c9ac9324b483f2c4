package doctor

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/internal/kube"
	"github.com/shoal-project/shoal/internal/text/words"
)

const (
	controllerName, peerName = "shoal-controller", "shoal-peer"
	standbyName, mirrorName  = "shoal-standby", "shoal-mirror"
	forwarderName            = "shoal-forwarder"
	componentLabel           = "app.kubernetes.io/component"
)

// workload is a Deployment, StatefulSet or DaemonSet of the chart.
type workload struct {
	name          string
	wanted, ready int32
	args          []string
	ports         map[string]int32 // of its containers, by name
	// refusal is the last reason why a Pod could not be created, or "".
	refusal string
}

func listWorkloads(ctx context.Context, cfg *Config) ([]workload, error) {
	apps, ours := cfg.Kube.AppsV1(), metav1.ListOptions{LabelSelector: partOfShoal}
	deployments, err := apps.Deployments(cfg.Namespace).List(ctx, ours)
	if err != nil {
		return nil, err
	}
	statefulSets, err := apps.StatefulSets(cfg.Namespace).List(ctx, ours)
	if err != nil {
		return nil, err
	}
	daemonSets, err := apps.DaemonSets(cfg.Namespace).List(ctx, ours)
	if err != nil {
		return nil, err
	}
	var refusals []corev1.Event
	failed := metav1.ListOptions{FieldSelector: "reason=FailedCreate"}
	if list, err := cfg.Kube.CoreV1().Events(cfg.Namespace).List(ctx, failed); err == nil {
		refusals = list.Items // without them, the finding only lacks its reason
	}
	slices.SortFunc(refusals, func(a, b corev1.Event) int { return a.LastTimestamp.Compare(b.LastTimestamp.Time) })
	var all []workload
	add := func(name string, wanted, ready int32, pod corev1.PodSpec) {
		w := workload{name: name, wanted: wanted, ready: ready, ports: map[string]int32{}}
		for _, c := range pod.Containers {
			w.args = append(w.args, c.Args...)
			for _, port := range c.Ports {
				w.ports[port.Name] = port.ContainerPort
			}
		}
		for _, e := range refusals {
			if strings.HasPrefix(e.InvolvedObject.Name, name) { // that of a Deployment is about its ReplicaSet
				w.refusal = e.Message
			}
		}
		all = append(all, w)
	}
	for _, d := range deployments.Items {
		add(d.Name, *d.Spec.Replicas, d.Status.ReadyReplicas, d.Spec.Template.Spec)
	}
	for _, s := range statefulSets.Items {
		add(s.Name, *s.Spec.Replicas, s.Status.ReadyReplicas, s.Spec.Template.Spec)
	}
	for _, s := range daemonSets.Items {
		add(s.Name, s.Status.DesiredNumberScheduled, s.Status.NumberReady, s.Spec.Template.Spec)
	}
	return all, nil
}

// flag returns the value of a workload's flag, "true" for one without a value, and "" if it has none.
func (f *facts) flag(workloadName, name string) (value string) {
	for _, w := range f.workloads {
		for _, arg := range w.args {
			if flag, given, _ := strings.Cut(arg, "="); w.name == workloadName && flag == "--"+name {
				value = cmp.Or(given, "true")
			}
		}
	}
	return value
}

func (f *facts) controllerFlag(name string) string { return f.flag(controllerName, name) }

// controllerList returns the items of a flag that separates them by commas.
func (f *facts) controllerList(name string) []string {
	for _, arg := range slices.Backward(f.workload(controllerName).args) {
		if list, ok := strings.CutPrefix(arg, "--"+name+"="); ok {
			return splitList(list)
		}
	}
	return nil
}

func splitList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

// workload returns the zero value if there is none with this name.
func (f *facts) workload(name string) workload {
	if i := slices.IndexFunc(f.workloads, func(w workload) bool { return w.name == name }); i >= 0 {
		return f.workloads[i]
	}
	return workload{}
}

// hasPeers reports whether the cluster gets models, or will get them.
func (f *facts) hasPeers(cfg *Config) bool {
	if f.isInstalled() {
		return f.controllerFlag("tracker") != ""
	}
	return cfg.Values.Member.Enabled
}

// servesOnlyClaims reports whether the peers do without containerd, or will.
func (f *facts) servesOnlyClaims(cfg *Config) bool {
	if f.isInstalled() {
		return f.flag(peerName, "containerd-socket") == ""
	}
	return !cfg.Values.Peer.Containerd.Enabled
}

// expectedWorkloads returns those that the controller's flags rely on.
func (f *facts) expectedWorkloads() []string {
	names := []string{controllerName}
	if f.controllerFlag("tracker") != "" {
		names = append(names, peerName)
	}
	if f.controllerFlag("mirror-pod") != "" {
		names = append(names, "shoal-tracker", mirrorName)
	}
	if f.controllerFlag("by-name-namespaces") != "" {
		names = append(names, standbyName)
	}
	if f.controllerFlag("built-in-registry") != "" {
		names = append(names, "shoal-registry")
	}
	return names
}

const (
	// helmAgain is the fix for an object of the chart that is missing.
	helmAgain = "run helm upgrade with your values again"
	// helmOverrides is the fix for one that was changed. Helm 4 refuses to change what kubectl has set, and Helm 3 does
	// not know the flag.
	helmOverrides = helmAgain + "; if Helm 4 reports a conflict, run helm upgrade with --force-conflicts"
)

func judgeComponents(r *Report, cfg *Config, f *facts) {
	for _, name := range f.expectedWorkloads() {
		if !slices.ContainsFunc(f.workloads, func(w workload) bool { return w.name == name }) {
			r.add(checkComponents, Error, name+" is missing", helmAgain)
		}
	}
	var ready int
	for _, w := range f.workloads {
		ready += int(w.ready)
		switch {
		case w.wanted == 0 && w.name == peerName:
			r.add(checkComponents, Error, "no node runs a peer",
				"correct the Helm values peer.nodeSelector, peer.tolerations and peer.affinity")
		case w.wanted == 0:
			r.add(checkComponents, Error, w.name+" is scaled to 0", helmOverrides)
		case w.ready < w.wanted:
			component := strings.TrimPrefix(w.name, "shoal-")
			says := fmt.Sprintf("%s has %d of %d Pods ready", w.name, w.ready, w.wanted)
			if why := cmp.Or(firstNotReady(f.pods.value, component), w.refusal); why != "" {
				says += ": " + why
			}
			r.add(checkComponents, Error, says,
				fmt.Sprintf("run kubectl describe pods -n %s -l %s=%s", cfg.Namespace, componentLabel, component))
		}
	}
	for _, kind := range []string{"modeldistributions", "modelreplicas", "modeldeliveries", "retainedimages"} {
		needed := f.hasPeers(cfg)
		switch kind {
		case "modeldistributions":
			needed = f.hasDistributions()
		case "retainedimages":
			needed = f.controllerFlag("built-in-registry") != ""
		}
		if f.kinds.err == nil && needed && !f.kinds.value[kind] {
			r.add(checkComponents, Error, "the cluster lacks the CustomResourceDefinition of "+kind,
				helmAgain+"; if Helm does not manage the definitions, run kubectl apply --server-side -f charts/shoal/files/crds")
		}
	}
	r.fine(checkComponents, words.Count(ready, "Pod is", "Pods are")+" ready in "+cfg.Namespace)
}

// firstNotReady returns a Pod of a component that is not ready with its reason, or "".
func firstNotReady(pods []corev1.Pod, component string) string {
	for i := range pods {
		if p := &pods[i]; p.Labels[componentLabel] == component && readySince(p) == nil {
			name := p.Name
			if p.Spec.NodeName != "" {
				name += " on " + p.Spec.NodeName
			}
			return name + ": " + whyNotReady(p)
		}
	}
	return ""
}

// readySince returns nil if a Pod is not ready.
func readySince(p *corev1.Pod) *metav1.Time {
	if c := kube.PodCondition(p, corev1.PodReady); c.Status == corev1.ConditionTrue {
		return &c.LastTransitionTime
	}
	return nil
}

func whyNotReady(p *corev1.Pod) string {
	if c := kube.PodCondition(p, corev1.PodScheduled); c.Status == corev1.ConditionFalse {
		return c.Message
	}
	for _, c := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		if ended := cmp.Or(c.State.Terminated, c.LastTerminationState.Terminated); ended != nil && ended.ExitCode != 0 && !c.Ready {
			lines := strings.Split(strings.TrimSpace(ended.Message), "\n") // the end of its log
			return "it has ended: " + cmp.Or(lines[len(lines)-1], ended.Reason)
		}
		if w := c.State.Waiting; w != nil {
			return strings.TrimSuffix(w.Reason+": "+w.Message, ": ")
		}
	}
	return cmp.Or(p.Status.Message, "it is not ready")
}

func judgeVersions(r *Report, cfg *Config, f *facts) {
	images := groups{}
	for _, p := range f.pods.value {
		if p.Labels[componentLabel] == "placeholder" { // no rollout replaces it
			continue
		}
		// Other containers are sidecars. Jobs that have ended may be of an earlier release.
		for _, c := range p.Spec.Containers {
			if c.Name == p.Labels[componentLabel] && p.Status.Phase != corev1.PodSucceeded && p.Status.Phase != corev1.PodFailed {
				images.add(c.Image, p.Name)
			}
		}
	}
	if len(images) > 1 {
		r.add(checkVersions, Warning, "the Pods run different images: "+images.String(), "wait for the rollout, or "+helmOverrides)
	}
	if r.skips(cmp.Or(f.pods.err, f.fleet.err), checkVersions) {
		return
	}
	releases := groups{}
	add := func(version, name string) { releases.add(cmp.Or(version, "an earlier release"), name) }
	add(f.fleet.value.Version, "the controller")
	for i := range f.fleet.value.Clusters {
		c := &f.fleet.value.Clusters[i]
		if c.Error != "" {
			continue
		}
		if !c.Own {
			add(c.ControllerVersion, inCluster(c, "the controller"))
		}
		add(c.Version, inCluster(c, "the tracker"))
		for _, n := range slices.Concat(c.Mirrors, c.Nodes) {
			if !n.Silent {
				add(n.Version, inCluster(c, n.Name))
			}
		}
	}
	if len(releases) > 1 {
		r.add(checkVersions, Warning, "the components are of different releases: "+releases.String(),
			"finish the upgrade in the order of docs/upgrade.md")
	} else if releases[cfg.Version] == nil {
		says := fmt.Sprintf("this program is %s, and the cluster runs %s", cfg.Version, f.fleet.value.Version)
		r.add(checkVersions, Warning, says, "use the program of the cluster's release")
	}
	r.fine(checkVersions, "all components are "+cfg.Version)
}
