package scheduling

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"
)

// TestEndedKeeper: autoscalers ignore a keeper that the kubelet has ended, so the node needs another one.
func TestEndedKeeper(t *testing.T) {
	now := time.Unix(1e9, 0)
	for name, c := range map[string]struct {
		phase    corev1.PodPhase
		age      time.Duration
		replaced bool
		obstacle string
	}{
		"running":             {phase: corev1.PodRunning, age: time.Hour},
		"evicted":             {phase: corev1.PodFailed, age: time.Hour, replaced: true},
		"ended by a shutdown": {phase: corev1.PodSucceeded, age: time.Hour, replaced: true},
		"refused at once":     {phase: corev1.PodFailed, age: time.Second, obstacle: "the kubelet of a has ended it: the cause"},
	} {
		t.Run(name, func(t *testing.T) {
			keeper := keeperOn("a")
			keeper.Namespace, keeper.UID, keeper.CreationTimestamp.Time = "shoal", "first", now.Add(-c.age)
			keeper.Status = corev1.PodStatus{Phase: c.phase, Message: "the cause."}
			template := &corev1.PodTemplate{ObjectMeta: metav1.ObjectMeta{Namespace: "shoal", Name: placeholderTemplate}}
			template.Template.Spec.Containers = []corev1.Container{{Name: "placeholder"}}
			api := fake.NewClientBuilder().WithObjects(keeper, template).Build()
			recorder := events.NewFakeRecorder(1)
			p := &placeholders{namespace: "shoal", client: api, apiServer: api, pods: api, events: recorder}
			place := placement{pod: waitingPod(t, "server", ""), models: []string{"m"}, choice: choice{node: new(gpuNode("a"))}, keep: true}

			prospects, err := p.update(t.Context(), []placement{place}, []corev1.Pod{*keeper}, now)
			if got := prospects["m"].Obstacle; err != nil || !strings.HasSuffix(got, c.obstacle) || c.obstacle == "" && got != "" {
				t.Errorf("the obstacle is %q, want %q; %v", got, c.obstacle, err)
			}
			if told := len(recorder.Events) > 0; told != (c.obstacle != "") {
				t.Errorf("the Pod has an Event: %t", told)
			}
			pods, err := p.list(t.Context())
			if err != nil || len(pods) != 1 || pods[0].Spec.NodeName != "a" {
				t.Fatalf("want one keeper on the node, got %v, %v", pods, err)
			}
			if replaced := pods[0].UID != keeper.UID; replaced != c.replaced {
				t.Errorf("replaced: %t, want %t", replaced, c.replaced)
			}
		})
	}
}
