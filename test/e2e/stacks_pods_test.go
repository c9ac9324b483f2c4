package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// stackPods follows the Pods with one value of the label app.
type stackPods struct {
	stacks

	selector metav1.ListOptions
	mu       sync.Mutex
	seen     map[types.UID]string // the names of all Pods that have ever existed
}

// followPods has to be called before the Pods are created. If the test fails, it describes them.
func (s stacks) followPods(app string) *stackPods {
	s.t.Helper()
	w := &stackPods{stacks: s, seen: map[types.UID]string{}}
	w.selector.LabelSelector = "app=" + app
	changes, err := s.client.CoreV1().Pods("default").Watch(s.t.Context(), w.selector)
	must(s.t, err)
	var watching sync.WaitGroup
	watching.Go(func() {
		for change := range changes.ResultChan() {
			if pod, ok := change.Object.(*corev1.Pod); ok {
				w.mu.Lock()
				w.seen[pod.UID] = pod.Name
				w.mu.Unlock()
			}
		}
	})
	s.t.Cleanup(func() {
		changes.Stop()
		watching.Wait()
		if s.t.Failed() {
			w.explain()
		}
	})
	return w
}

func (w *stackPods) explain() {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	const script = `kubectl describe pods -l "$0" --show-events
kubectl logs -l "$0" --all-containers --prefix`
	// Whatever there is.
	out, _ := w.command(ctx, "/bin/sh", "-c", script, w.selector.LabelSelector).CombinedOutput()
	w.t.Logf("%s", out)
}

// awaitPods waits until there are count Pods, and all meet a condition. They are sorted by name.
func (w *stackPods) awaitPods(count int, condition func(*corev1.Pod) bool) (pods []*corev1.Pod) {
	w.t.Helper()
	w.installation.await(func() error {
		list, err := w.client.CoreV1().Pods("default").List(w.t.Context(), w.selector)
		if err != nil {
			return err
		}
		pods = nil
		for _, pod := range list.Items {
			if condition(&pod) {
				pods = append(pods, &pod)
			}
		}
		if len(pods) != count || len(list.Items) != count {
			return fmt.Errorf("%d of %d Pods are as expected, want %d", len(pods), len(list.Items), count)
		}
		return nil
	})
	return pods
}

func isCreated(*corev1.Pod) bool { return true }

// areTheFirst checks that no other Pod has ever existed, and that no container has restarted.
func (w *stackPods) areTheFirst(pods []*corev1.Pod) {
	w.t.Helper()
	w.installation.await(func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		isUnseen := func(pod *corev1.Pod) bool { return w.seen[pod.UID] == "" }
		if len(w.seen) != len(pods) || slices.ContainsFunc(pods, isUnseen) {
			return fmt.Errorf("want only the present %d Pods, but there were %v", len(pods), w.seen)
		}
		return nil
	})
	for _, pod := range pods {
		status := pod.Status
		for _, c := range slices.Concat(status.InitContainerStatuses, status.ContainerStatuses) {
			if c.RestartCount > 0 {
				w.t.Errorf("%s of %s has restarted: %v", c.Name, pod.Name, c.LastTerminationState)
			}
		}
	}
}

// warnings returns the messages of a Pod's Events ModelWarning.
func (s stacks) warnings(pod *corev1.Pod) (messages []string) {
	s.t.Helper()
	var ofPod metav1.ListOptions
	ofPod.FieldSelector = "reason=ModelWarning,involvedObject.uid=" + string(pod.UID)
	events, err := s.client.CoreV1().Events(pod.Namespace).List(within(s.t), ofPod)
	must(s.t, err)
	for _, e := range events.Items {
		messages = append(messages, e.Message)
	}
	return messages
}

// isWarned waits until a Pod has an Event for each text. It must have no other warning.
func (s stacks) isWarned(pod *corev1.Pod, texts ...string) {
	s.t.Helper()
	var messages []string
	s.installation.await(func() error {
		if messages = s.warnings(pod); !containsAll(strings.Join(messages, "\n"), texts) {
			return fmt.Errorf("%s has the warnings %q, want %q", pod.Name, messages, texts)
		}
		return nil
	})
	// A recorded warning may not be an Event yet.
	for _, message := range slices.Concat(messages, modeluse.RecordedWarnings(pod)) {
		isIn := func(text string) bool { return strings.Contains(message, text) }
		if !slices.ContainsFunc(texts, isIn) {
			s.t.Errorf("%s has the warning %q", pod.Name, message)
		}
	}
}

func (s stacks) isNotWarned(pod *corev1.Pod) {
	s.t.Helper()
	s.isWarned(pod)
}

// lacksAnnotation is the warning for a group.
func lacksAnnotation(with, without *corev1.Pod) string {
	return fmt.Sprintf("the Pod %s has the annotation %s, but %s does not",
		with.Name, modeluse.Annotation, without.Name)
}
