package byname

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/controller/internal/podview"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

func second(n int) metav1.Time { return metav1.Unix(1_800_000_000+int64(n), 0) }

// missedPod returns a Pod of a ReplicaSet that has missed its admission, and has no node yet.
func missedPod(name, owner string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "team", Name: name, UID: types.UID(name), Annotations: map[string]string{modeluse.Annotation: "hf://o/a"},
			OwnerReferences: []metav1.OwnerReference{{Kind: "ReplicaSet", UID: types.UID(owner), Controller: new(true)}},
		},
		Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "app"}}},
	}
}

func TestMayEvict(t *testing.T) {
	readySince := func(p *corev1.Pod, status corev1.ConditionStatus, since int) {
		p.Status.StartTime = new(second(0))
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: status, LastTransitionTime: second(since)}}
	}
	crashed := func(p *corev1.Pod, restarts int32, from, to int) {
		readySince(p, corev1.ConditionFalse, to)
		run := &corev1.ContainerStateTerminated{ExitCode: 1, StartedAt: second(from), FinishedAt: second(to)}
		p.Status.ContainerStatuses = []corev1.ContainerStatus{
			{Name: "app", RestartCount: restarts, LastTerminationState: corev1.ContainerState{Terminated: run}},
		}
	}
	for name, c := range map[string]struct {
		change func(*corev1.Pod)
		want   bool
	}{
		"without a node":         {func(*corev1.Pod) {}, true},
		"starting":               {func(p *corev1.Pod) { readySince(p, "False", 0) }, true},
		"malformed":              {func(p *corev1.Pod) { p.Annotations[modeluse.Annotation] = "o/a" }, true},
		"crashes without probe":  {func(p *corev1.Pod) { crashed(p, 0, 2, 4) }, true},
		"has crashed for a day":  {func(p *corev1.Pod) { crashed(p, 280, 86400, 86405) }, true},
		"serves":                 {func(p *corev1.Pod) { readySince(p, "True", 0) }, false},
		"has served":             {func(p *corev1.Pod) { readySince(p, "False", 9) }, false},
		"crashes after an hour":  {func(p *corev1.Pod) { crashed(p, 0, 2, 3600) }, false},
		"again after a long run": {func(p *corev1.Pod) { crashed(p, 3, 86400, 86405) }, false},
		"has passed its probe": {func(p *corev1.Pod) {
			crashed(p, 0, 2, 4)
			p.Spec.Containers[0].ReadinessProbe = &corev1.Probe{}
		}, false},
		"no owner":        {func(p *corev1.Pod) { p.OwnerReferences = nil }, false},
		"no controller":   {func(p *corev1.Pod) { p.OwnerReferences[0].Controller = nil }, false},
		"of a Job":        {func(p *corev1.Pod) { p.OwnerReferences[0].Kind = "Job" }, false},
		"static":          {func(p *corev1.Pod) { p.OwnerReferences[0].Kind = "Node" }, false},
		"other namespace": {func(p *corev1.Pod) { p.Namespace = "other" }, false},
		"terminating":     {func(p *corev1.Pod) { p.DeletionTimestamp = new(second(1)) }, false},
		"names nothing":   {func(p *corev1.Pod) { p.Annotations[modeluse.Annotation] = " # later" }, false},
		"admitted with another annotation": {func(p *corev1.Pod) {
			_, _ = modeluse.Inject(&p.Spec, []modeluse.Model{{Kind: modeluse.HuggingFace, Name: "o/b"}})
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			pod := missedPod("p", "set")
			c.change(pod)
			cached, _ := podview.Trim(pod)
			cfg := Config{Policy: Policy{Namespaces: []string{"team"}}}
			if got := cfg.mayEvict(cached.(*corev1.Pod)); got != c.want {
				t.Errorf("got %t", got)
			}
		})
	}
}

// evictions counts the evictions of each UID.
type evictions struct {
	client.SubResourceClient

	counts map[types.UID]int
}

func (e evictions) Create(_ context.Context, _, eviction client.Object, _ ...client.SubResourceCreateOption) error {
	e.counts[*eviction.(*policyv1.Eviction).DeleteOptions.Preconditions.UID]++
	return nil
}

type evictingClient struct {
	client.Client

	evictions evictions
}

func (c evictingClient) SubResource(string) client.SubResourceClient { return c.evictions }

// TestEvictionsAreBounded: each evicted Pod is replaced at once, and misses its admission again.
func TestEvictionsAreBounded(t *testing.T) {
	for name, c := range map[string]struct {
		pods, owners, seconds, want int
	}{
		"many owners":           {pods: 1000, owners: 1000, seconds: 3, want: 100 + 2*5},
		"one owner for an hour": {pods: 3, owners: 1, seconds: 3600, want: 3 * 12},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var pods []corev1.Pod
				for i := range c.pods {
					pods = append(pods, *missedPod(fmt.Sprint(i), fmt.Sprint(i%c.owners)))
				}
				counts := map[types.UID]int{}
				loop := Controller{
					cfg:    Config{Policy: Policy{Namespaces: []string{"team"}}},
					client: evictingClient{evictions: evictions{counts: counts}}, evictor: newEvictor(),
					podEvents: podEvents{recorder: &events.FakeRecorder{}},
				}
				tick := time.Tick(time.Second)
				for range c.seconds {
					if !loop.evictMissed(t.Context(), pods) {
						t.Fatal("it would not look again")
					}
					<-tick
				}
				var sum int
				for _, pod := range pods {
					sum += counts[pod.UID]
				}
				if sum != c.want {
					t.Errorf("%d evictions, want %d", sum, c.want)
				}
			})
		})
	}
}
