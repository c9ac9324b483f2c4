package timeline

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func at(second int) metav1.Time { return metav1.Unix(1_800_000_000+int64(second), 0) }

type scene struct {
	corev1.Pod
	events []corev1.Event
	err    error
	now    int
}

func (s *scene) event(second int, container, reason, message string) {
	s.events = append(s.events, corev1.Event{
		InvolvedObject: corev1.ObjectReference{UID: s.UID, FieldPath: "spec.containers{" + container + "}"},
		Reason:         reason, Message: message, FirstTimestamp: at(second),
	})
}

func (s *scene) warn(second int, reason, message string) {
	s.event(second, "", reason, message)
	s.events[len(s.events)-1].Type = corev1.EventTypeWarning
}

func (s *scene) set(second int, status corev1.ConditionStatus, names ...corev1.PodConditionType) {
	for _, name := range names { // the first of a type counts
		s.Status.Conditions = slices.Insert(s.Status.Conditions, 0, corev1.PodCondition{Type: name, Status: status, LastTransitionTime: at(second)})
	}
}

func (s *scene) run(second int, restarts int32) {
	s.Status.ContainerStatuses = []corev1.ContainerStatus{{
		Name: "app", RestartCount: restarts, State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: at(second)}},
	}}
}

func (s *scene) init(name, image string, from, to int, message string) {
	s.Spec.InitContainers = append(s.Spec.InitContainers, corev1.Container{Name: name, Image: image})
	s.Status.InitContainerStatuses = append(s.Status.InitContainerStatuses, corev1.ContainerStatus{Name: name, State: corev1.ContainerState{
		Terminated: &corev1.ContainerStateTerminated{StartedAt: at(from), FinishedAt: at(to), Message: message},
	}})
}

// sceneAt returns an ordinary start, as far as it has come at a second.
func sceneAt(now int) *scene {
	s := &scene{now: now}
	s.UID, s.CreationTimestamp = "new", at(0)
	s.Spec.Containers = []corev1.Container{{Name: "app", Image: "vllm:1", ReadinessProbe: &corev1.Probe{}}}
	s.Spec.Volumes = []corev1.Volume{{VolumeSource: corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{Driver: "csi.shoal.dev"}}}}
	if now >= 5 {
		s.Spec.NodeName, s.Status.StartTime = "node", new(at(5))
		s.set(5, "True", corev1.PodScheduled)
		s.event(5, "", "Scheduled", "")
	}
	if now >= 20 {
		s.event(20, "app", "Pulling", "")
	}
	if now >= 50 {
		s.event(50, "app", "Pulled", "")
		s.run(50, 0)
		s.set(51, "True", corev1.PodReadyToStartContainers) // as late as in Kubernetes 1.29
	}
	if now >= 90 {
		s.set(90, "True", corev1.ContainersReady, corev1.PodReady)
	}
	return s
}

func (s *scene) timeline() Timeline { return New(&s.Pod, s.events, s.err, at(s.now).Time) }

func outline(t Timeline) string {
	var all []string
	for _, s := range t.Steps {
		all = append(all, fmt.Sprint(s.Kind, " ", s.took()))
	}
	return strings.Join(all, ", ")
}

func TestSteps(t *testing.T) {
	const mounted = "scheduling 5s, model 15s, "
	const pulled = mounted + "image 30s, "
	for _, c := range []struct {
		name        string
		now         int
		change      func(*scene)
		steps, says string
	}{
		{"ready", 99, func(*scene) {}, pulled + "server 40s", "shoal cache save"},
		{"packing", 3, func(s *scene) { s.event(1, "", "ModelPreparing", "40% packed") }, "scheduling >= 3s", "40% packed"},
		{"over a limit", 3, func(s *scene) {
			s.event(1, "", "ModelOverLimit", "an earlier limit")
			s.event(2, "", "ModelOverLimit", "run helm upgrade")
		}, "scheduling >= 3s", "To do: run helm upgrade"},
		{"limit raised", 3, func(s *scene) {
			s.event(1, "", "ModelOverLimit", "run helm upgrade")
			s.event(2, "", "ModelPreparing", "40% packed")
		}, "scheduling >= 3s", "To do: The step scheduling"},
		{"wrong name", 3, func(s *scene) { s.warn(1, "ModelFailed", "no such model") }, "scheduling >= 3s", "warning"},
		{"full disk", 19, func(s *scene) { s.warn(6, "NoRoom", "no room") }, "scheduling 5s, model >= 14s", "warning"},
		{"slow download", 19, func(s *scene) { s.warn(6, "FailedMount", "5 %") }, "scheduling 5s, model >= 14s", "preloadConfig"},
		{"missed admission", 99, func(s *scene) {
			s.Annotations = map[string]string{"shoal.dev/use": "hf://o/a"}
		}, pulled + "server 40s", "To do: Delete the Pod"},
		{"other namespace", 99, func(s *scene) {
			s.Annotations = map[string]string{"shoal.dev/use": "hf://o/a"}
			s.event(1, "", "ModelRefused", "add the namespace")
		}, pulled + "server 40s", "To do: add the namespace"},
		{"downloading", 15, func(s *scene) {
			s.event(12, "", "ModelDownloading", "60%")
			s.event(8, "", "ModelDownloading", "20%")
		}, "scheduling 5s, model >= 10s", "60%"},
		{"failed pull", 30, func(s *scene) {
			s.event(21, "app", "Failed", `Failed to pull image "vllm:1": denied`)
			s.event(22, "app", "Failed", "Error: ErrImagePull")
		}, mounted + "image >= 10s", "denied"},
		{"loading", 60, func(s *scene) { s.event(55, "app", "Unhealthy", "503") }, pulled + "server >= 10s", "503"},
		{"missing Secret", 60, func(s *scene) {
			s.Status.ContainerStatuses[0].State = corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Message: "no secret"}}
		}, pulled + "server waiting", "To do: The step server continues"},
		{"prefetch", 99, func(s *scene) {
			s.event(6, "", "ImagePrefetching", "vllm:1 is on its way")
			s.event(7, "", "ImagePrefetched", "vllm:12 is here")
			s.event(49, "", "ImagePrefetched", "vllm:1: here")
		}, mounted + "prefetch 43s, image 30s, server 40s", "preloadConfig.images"},
		{"cache", 99, func(s *scene) {
			s.events = s.events[:1]
			s.event(20, cacheCheck, "Pulling", "")
			s.event(40, cacheCheck, "Pulled", "")
			s.event(50, "app", "Pulled", "already present")
			s.init(cacheCheck, "vllm:1", 40, 41, "")
			s.init(cacheRestore, "shoal", 42, 49, "Restored 3 files.")
		}, mounted + "image 20s, cache 1s, cache 7s, server 40s", "Restored 3 files."},
		{"no cache fits", 99, func(s *scene) { s.event(0, "", "CacheSkipped", "other GPU") }, pulled + "server 40s", "other GPU"},
		{"sidecar", 99, func(s *scene) {
			s.event(10, "proxy", "Pulled", "already present")
			s.init("proxy", "proxy", 11, 98, "")
			s.Spec.InitContainers[0].RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
		}, "scheduling 5s, model 5s, image 0s, init 9s, image 30s, server 40s", "init proxy"},
		{"adapters and an image volume", 99, func(s *scene) {
			s.Spec.Volumes[0].CSI.VolumeAttributes = map[string]string{"selector": "a=b"}
			s.Spec.Volumes = append(s.Spec.Volumes, corev1.Volume{VolumeSource: corev1.VolumeSource{Image: &corev1.ImageVolumeSource{Reference: "qwen"}}})
			s.event(6, "", "Pulling", `Pulling image "qwen:latest"`)
			s.event(20, "", "Pulled", `Successfully pulled image "qwen:latest" in 14s`)
		}, "scheduling 5s, volumes 1s, model 14s, image 30s, server 40s", "model qwen"},
		{"expired", 9000, func(s *scene) { s.events = nil }, "scheduling 5s, setup 45s, server <= 40s", "expire"},
		{"forbidden", 30, func(s *scene) { s.events, s.err = nil, errors.New("forbidden") }, "scheduling 5s, setup >= 25s", "forbidden"},
		{"earlier Pod", 99, func(s *scene) {
			s.event(-60, "app", "Pulling", "")
			s.events[3].InvolvedObject.UID = "old"
		}, pulled + "server 40s", ""},
		{"restart", 99, func(s *scene) { s.run(80, 2) }, pulled + "server <= 10s", "3 times"},
		{"reboot", 9000, func(s *scene) {
			s.events = nil
			s.event(8000, "app", "Pulled", "already present")
			s.run(8000, 1)
			s.set(8030, "True", corev1.ContainersReady, corev1.PodReady)
		}, "scheduling 5s, setup unknown, server <= 30s", "no longer known"},
		{"no such program", 60, func(s *scene) {
			s.Status.Phase = corev1.PodFailed
			s.Status.ContainerStatuses[0].State = corev1.ContainerState{
				Terminated: &corev1.ContainerStateTerminated{ExitCode: 128, StartedAt: metav1.Unix(0, 0)},
			}
		}, pulled + "server unknown", "code 128"},
		{"ready again", 99, func(s *scene) { s.event(80, "app", "Unhealthy", "Readiness probe failed") }, pulled + "server <= 40s", "ready before"},
		{"no longer ready", 99, func(s *scene) { s.set(95, "False", corev1.ContainersReady, corev1.PodReady) }, pulled + "server unknown", "stopped"},
		{"no probe", 99, func(s *scene) { s.Spec.Containers[0].ReadinessProbe = nil }, pulled + "server unknown", "readiness probe"},
		{"gates", 99, func(s *scene) {
			s.Spec.ReadinessGates = make([]corev1.PodReadinessGate, 1)
			s.set(5, "False", corev1.PodReady)
		}, pulled + "server 40s, gates >= 9s", "starting"},
		{"node's clock", 99, func(s *scene) { s.Status.StartTime = new(at(-9)) }, "scheduling 5s, model 29s, image 30s, server 40s", "clocks"},
		{"own clock", 60, func(s *scene) { s.now = 10 }, pulled + "server waiting", "clocks"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := sceneAt(c.now)
			c.change(s)
			if got := s.timeline(); outline(got) != c.steps || !strings.Contains(got.Text(), c.says) {
				t.Errorf("want %s and %q, got:\n%s", c.steps, c.says, got.Text())
			}
		})
	}
}

// TestRecorded: the manual shows the Pod of TestPodTimeline in test/e2e, recorded on Kubernetes 1.37.
func TestRecorded(t *testing.T) {
	var recorded struct {
		Pod    corev1.Pod
		Events []corev1.Event
	}
	data, err := os.ReadFile("testdata/recorded.json")
	manual, manualErr := os.ReadFile("../../../../docs/waiting-pods.md")
	if err := errors.Join(err, manualErr, json.Unmarshal(data, &recorded)); err != nil {
		t.Fatal(err)
	}
	got := New(&recorded.Pod, recorded.Events, nil, recorded.Pod.CreationTimestamp.Add(time.Minute)).Text()
	if !strings.Contains(string(manual), got) {
		t.Errorf("the manual does not show:\n%s", got)
	}
}

// FuzzText: no message or time makes a line too long, or controls the terminal.
func FuzzText(f *testing.F) {
	f.Add("\x1b[2J\r\n%s\u202e\xff", int16(-500), int16(7))
	f.Add(strings.Repeat("ä", 300)+strings.Repeat(" word", 50), int16(30), int16(30000))
	f.Fuzz(func(t *testing.T, text string, from, to int16) {
		s := sceneAt(99)
		s.err = errors.New(text)
		s.init(cacheRestore, text, int(from), int(to), text)
		s.event(int(from), cacheRestore, "Pulling", text)
		for line := range strings.SplitSeq(s.timeline().Text(), "\n") {
			if len([]rune(line)) > pageWidth || strings.ContainsFunc(line, func(r rune) bool { return !unicode.IsPrint(r) }) {
				t.Errorf("%q", line)
			}
		}
	})
}
