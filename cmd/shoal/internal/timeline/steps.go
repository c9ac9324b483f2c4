package timeline

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/compilecache"
	"github.com/shoal-project/shoal/internal/kube"
	"github.com/shoal-project/shoal/internal/kube/cacheuse"
)

// The init containers that the annotation shoal.dev/cache adds.
const cacheCheck, cacheRestore = cacheuse.CheckContainer, cacheuse.RestoreContainer

type container struct {
	corev1.Container
	status  corev1.ContainerStatus
	started time.Time // of the last run
	trouble string
}

// containersOf returns the containers in the order in which the kubelet starts them.
func containersOf(pod *corev1.Pod) (all []container) {
	statuses := map[string]corev1.ContainerStatus{}
	for _, s := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		statuses[s.Name] = s
	}
	for _, spec := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		c := container{Container: spec, status: statuses[spec.Name]}
		now := c.status.State
		if now.Running != nil {
			c.started = now.Running.StartedAt.Time
		} else if run := cmp.Or(now.Terminated, c.status.LastTerminationState.Terminated); run != nil {
			if run.StartedAt.Unix() > 0 { // a program that could not be run has started in 1970
				c.started = run.StartedAt.Time
			}
			if run.ExitCode != 0 {
				c.trouble = fmt.Sprintf("%s exited with code %d (%s). ", c.Name, run.ExitCode, run.Reason)
			}
		}
		if now.Waiting != nil {
			c.trouble += now.Waiting.Message
		}
		all = append(all, c)
	}
	return all
}

func (b *builder) firstStart(c container) time.Time {
	first := earliest(c.started, b.events.of(c.Name).with("Started").firstTime())
	if run := c.status.LastTerminationState.Terminated; run != nil && run.StartedAt.Unix() > 0 {
		return earliest(first, run.StartedAt.Time)
	}
	return first
}

func (b *builder) addScheduling() {
	s := step{Kind: scheduling, Start: b.Created, End: b.trueSince(corev1.PodScheduled), Open: b.pod.Spec.NodeName == ""}
	packing := b.events.with("ModelPreparing", "ModelFailed", "ModelRefused", "ModelOverLimit", "ModelNameTaken")
	s.Message = cmp.Or(kube.PodCondition(b.pod, corev1.PodScheduled).Message, b.events.with("FailedScheduling").lastMessage())
	switch {
	case len(packing) == 0:
	case s.End.IsZero(): // no Event marks the end of packing, so either cause can be the current one
		s.Message = strings.TrimSuffix(packing.lastMessage()+"; "+s.Message, "; ")
		s.advice = packing.adviceIfHeld()
	case !packing.firstTime().After(s.End):
		s.Message = "This includes the wait until the model was packed."
		s.advice = "Only the first Pods of a model wait for its packing. Start one ahead of time (docs/first-pod.md)."
	}
	b.add(s)
}

func (b *builder) addNodeSteps(all []container) {
	inits := len(b.pod.Spec.InitContainers)
	if b.restarted && !b.complete { // the remaining times can be those of a node's reboot, days later
		b.add(step{Kind: setup, Message: "The times of the first start are no longer known."})
		for i, c := range all[:inits] {
			b.addInit(c, all[i+1])
		}
		b.addServer(all[inits:])
		return
	}
	b.addVolumes(all[0])
	seen := map[string]bool{}
	for i, c := range all {
		own := b.events.of(c.Name)
		if !seen[c.Image] {
			b.addPrefetch(c)
		}
		if !seen[c.Image] || len(own.with("Pulling")) > 0 {
			b.addPull(step{Kind: image, Name: c.Image, Open: c.started.IsZero()}, own)
		}
		seen[c.Image] = true
		if i < inits {
			b.addInit(c, all[i+1])
		}
	}
	b.addServer(all[inits:])
}

// addVolumes adds the time until the kubelet turns to images, and the pulls of image volumes.
//
// No Event marks a mount, but the first Pulling or Pulled follows the mounts and the sandbox.
// PodReadyToStartContainers does so only in kubelets with OnPodSandboxReady. Others, such as 1.29,
// set it after they have tried to pull and start the first container.
func (b *builder) addVolumes(first container) {
	s := step{Kind: volumes, Start: b.trueSince(corev1.PodScheduled), Open: first.trouble == ""}
	if accepted := b.pod.Status.StartTime; accepted != nil { // by the node's clock, like the end
		if s.Start.Sub(accepted.Time) > time.Second {
			b.note(clockNote)
		} else if late := accepted.Sub(s.Start); !s.Start.IsZero() && late > 2*time.Second {
			b.note(fmt.Sprintf("The node took the Pod %s after its scheduling, or the node's clock is ahead.", late))
		}
		s.Start = accepted.Time
	}
	if slices.ContainsFunc(b.pod.Spec.Volumes, mayBeModel) {
		s.Kind = model
	}
	causes := b.events.of("").where(func(e event) bool {
		other := slices.Contains([]string{"FailedScheduling", "ImageNotPrefetched", "CacheSkipped"}, e.reason)
		return e.reason == "ModelDownloading" || e.reason == "ModelArrived" ||
			e.warning && !other && !e.last.Before(s.Start)
	})
	pull := slices.Concat(b.events.of(""), b.events.of(first.Name)).with("Pulling", "Pulled").firstTime()
	s.End = earliest(pull, b.trueSince(corev1.PodReadyToStartContainers), b.firstStart(first))
	switch {
	case s.End.IsZero() && (b.complete || len(causes) > 0):
		s.Message, s.advice = causes.lastMessage(), causes.adviceIfHeld()
	case !b.complete || pull.IsZero() && !first.started.IsZero():
		s.Kind, s.End = setup, first.started
		s.Message = "Volumes, network and the first image: only Events tell them apart."
	case s.Kind == model:
		b.note("The step model covers all mounts and the Pod's network.")
	}
	b.add(s)
	for _, v := range b.pod.Spec.Volumes {
		if v.Image != nil {
			name := v.Image.Reference
			b.addPull(step{Kind: model, Name: name, Open: first.started.IsZero()}, b.events.of("").naming(name))
		}
	}
}

// mayBeModel includes all claims, because the Pod does not show their driver. A selector means adapters or caches.
func mayBeModel(v corev1.Volume) bool {
	if v.CSI == nil {
		return v.PersistentVolumeClaim != nil
	}
	_, selects := v.CSI.VolumeAttributes["selector"]
	return v.CSI.Driver == "csi.shoal.dev" && !selects && v.CSI.VolumeAttributes["program"] == ""
}

func (b *builder) addPrefetch(c container) {
	own := b.events.naming(c.Image)
	if len(own.with("ImagePrefetching", "ImagePrefetched")) > 0 {
		b.add(step{
			Kind: prefetch, Name: c.Image, Start: own.with("ImagePrefetching").firstTime(),
			End:  own.with("ImagePrefetched", "ImageNotPrefetched").firstTime(),
			Open: c.started.IsZero() && len(own.with("Pulled")) == 0,
		})
	}
}

func (b *builder) addPull(s step, own events) {
	s.Start, s.End = own.with("Pulling").firstTime(), own.with("Pulled").firstTime()
	switch {
	case s.Start.IsZero() && strings.Contains(own.with("Pulled").lastMessage(), "already present"):
		s.Start = s.End
	case s.Start.IsZero() && s.End.IsZero():
		return
	case s.End.IsZero():
		s.Message = own.with("Failed").naming(s.Name).lastMessage() // the others only say "Error: ErrImagePull"
	}
	b.add(s)
}

func (b *builder) addInit(c, next container) {
	s := step{Kind: initContainer, Name: c.Name, Start: c.started, Open: true, Message: c.trouble}
	if c.started.IsZero() && c.trouble == "" {
		return
	}
	if c.Name == cacheCheck || c.Name == cacheRestore {
		s.Kind = cache
	}
	switch run := c.status.State.Terminated; {
	case c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways:
		// A sidecar never ends. It holds the next container back until its startup probe succeeds.
		if c.status.RestartCount == 0 {
			s.End = b.events.of(next.Name).with("Pulling", "Pulled").firstTime()
		}
		s.Open = c.status.Started == nil || !*c.status.Started
		if s.Open {
			s.Message = cmp.Or(s.Message, b.events.of(c.Name).with("Unhealthy").lastMessage())
		}
	case run != nil:
		s.End = run.FinishedAt.Time
		if c.Name == cacheRestore {
			result, _ := compilecache.ParseResult(run.Message)
			s.Message += cmp.Or(result, b.events.with("CacheRestored").lastMessage())
		}
	}
	b.add(s)
}

// addServer adds one step for all containers, because they share one time of readiness.
func (b *builder) addServer(all []container) {
	s := step{Kind: server, End: b.trueSince(corev1.ContainersReady), Open: true}
	var first, firstProbed, restart time.Time
	probed := false
	for _, c := range all {
		first, s.Message = earliest(first, c.started), cmp.Or(s.Message, c.trouble)
		if c.ReadinessProbe != nil || c.StartupProbe != nil {
			probed, firstProbed = true, earliest(firstProbed, c.started)
		}
		if c.status.RestartCount > 0 {
			restart = latest(restart, c.started)
		}
	}
	if probed {
		first = firstProbed
	}
	s.Start = latest(first, restart)
	if s.Start.IsZero() && s.Message == "" {
		return
	}
	failures := b.events.with("Unhealthy")
	unready := failures.where(func(e event) bool { return strings.HasPrefix(e.message, "Readiness") })
	switch {
	case s.End.IsZero():
		s.Message = cmp.Or(s.Message, failures.lastMessage())
		if b.State != starting {
			b.note("Kubernetes does not keep the time at which a Pod was first ready.")
		}
	case !probed:
		s.End, s.Open = time.Time{}, false
		s.Message = "Without a readiness probe, nothing records when the server began to answer."
	case !b.complete || b.restarted || len(unready) > 0:
		s.AtMost = true
		b.note("Only the last change of readiness is kept. If the Pod was ready before, the server took less.")
	}
	if len(b.events.with("CacheRestored")) > 0 {
		s.advice = "The compile cache was restored. See in the server's log whether it was used (docs/compile-caches.md)."
	}
	b.add(s)
	if start := b.trueSince(corev1.ContainersReady); len(b.pod.Spec.ReadinessGates) > 0 && !start.IsZero() {
		b.add(step{
			Kind: gates, Start: start, End: b.trueSince(corev1.PodReady), Open: true,
			Message: kube.PodCondition(b.pod, corev1.PodReady).Message,
		})
	}
}
