package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// steps records where the time of one run goes.
type steps struct {
	*race
	member      *installation
	files       []string
	applied     time.Time
	upstream    float64 // bytes that the mirror had read before
	idle, ticks float64 // see cpuTicks
	cpu         float64 // see cpuSeconds
	watching    sync.WaitGroup
	isOver      atomic.Bool

	mu      sync.Mutex
	reached map[string]time.Time
}

func (r *race) startSteps(member *installation, files []string) *steps {
	s := &steps{race: r, member: member, files: files, reached: map[string]time.Time{}}
	s.upstream, s.applied = member.mirrorMetric("shoal_mirror_upstream_bytes_total"), time.Now()
	s.idle, s.ticks = cpuTicks(r.b)
	s.cpu = r.cpuSeconds()
	s.watch("the source has begun", func(context.Context) bool { return r.fromSource(files) > 0.005 })
	s.watch("the source has sent one copy", func(context.Context) bool { return r.fromSource(files) >= 1 })
	return s
}

func (s *steps) add(what string, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reached[what] = at
}

// watch records when done is first true. It tries once more after the run is over.
func (s *steps) watch(what string, done func(context.Context) bool) {
	s.watching.Go(func() {
		_ = wait.PollEvery(wait.Within(s.b, time.Hour), 200*time.Millisecond, func(ctx context.Context) error { // until the benchmark ends
			isLastTry := s.isOver.Load()
			if done(ctx) {
				s.add(what, time.Now())
			} else if !isLastTry {
				return fmt.Errorf("not yet: %s", what)
			}
			return nil
		})
	})
}

func (s *steps) watchScheduling(pod *corev1.Pod) {
	s.watch("the Pod is scheduled", func(ctx context.Context) bool {
		now, err := s.member.client.CoreV1().Pods(pod.Namespace).Get(ctx, pod.Name, metav1.GetOptions{})
		return err == nil && now.Spec.NodeName != ""
	})
}

func (s *steps) watchReplica(member *installation, name string) {
	s.watch("the cluster has the ModelReplica", func(ctx context.Context) bool {
		path := "/apis/shoal.dev/v1alpha1/modelreplicas/default." + name
		return member.client.CoreV1().RESTClient().Get().AbsPath(path).Do(ctx).Error() == nil
	})
}

func readyStep(namespace string) string { return "the model is Ready in " + namespace }

// watchReady records readyStep. The time in the condition would be up to a second too early.
func (s *steps) watchReady(namespace, name string) {
	object := path.Join("/apis", v1alpha1.GroupVersion().String(), "namespaces", namespace, "modeldistributions", name)
	s.watch(readyStep(namespace), func(ctx context.Context) bool {
		var md v1alpha1.ModelDistribution
		raw, err := s.member.client.CoreV1().RESTClient().Get().AbsPath(object).DoRaw(ctx)
		return err == nil && json.Unmarshal(raw, &md) == nil && meta.IsStatusConditionTrue(md.Status.Conditions, "Ready")
	})
}

// finish ends a run whose result is the time of this step, divided by that of the direct download.
func (s *steps) finish(metric, what string, at time.Time) {
	s.add(what, at)
	ratio := at.Sub(s.applied).Seconds() / s.direct
	s.record(metric, ratio)
	s.record(metric+"_copies", s.fromSource(s.files))
	s.endAndLog(fmt.Sprintf("%s: %.2f", metric, ratio))
}

// endAndLog ends a run, and logs the steps that it has reached.
func (s *steps) endAndLog(title string) {
	s.isOver.Store(true)
	s.watching.Wait()
	var text strings.Builder
	byTime := func(a, b string) int { return s.reached[a].Compare(s.reached[b]) }
	for _, what := range slices.SortedFunc(maps.Keys(s.reached), byTime) {
		fmt.Fprintf(&text, "\n%6.1f s  %s", s.secondsUntil(what), what)
	}
	read := (s.member.mirrorMetric("shoal_mirror_upstream_bytes_total") - s.upstream) / float64(s.bytes)
	idle, ticks := cpuTicks(s.b)
	s.b.Logf("%s; the source has sent %.3f copies, and the mirror has read %.3f; the CPUs were %.0f %% idle%s",
		title, s.fromSource(s.files), read, 100*(idle-s.idle)/(ticks-s.ticks), text.String())
}

// secondsUntil returns how long it took to reach a step. The run has to be over.
func (s *steps) secondsUntil(what string) float64 {
	at, ok := s.reached[what]
	if !ok {
		s.b.Fatalf("the run has not reached this step: %s", what)
	}
	return at.Sub(s.applied).Seconds()
}

// cpuSeconds returns the CPU time of all of Shoal's processes.
func (r *race) cpuSeconds() (sum float64) {
	const ticksPerSecond = 100 // USER_HZ
	all, err := r.world.Processes()
	must(r.b, err)
	for _, pid := range all {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid)) // it may have ended
		if fields := strings.Fields(string(stat)); len(fields) > 14 && fields[1] == "(shoal)" {
			for _, field := range fields[13:15] { // user and system, see proc_pid_stat(5)
				ticks, err := strconv.ParseFloat(field, 64)
				must(r.b, err)
				sum += ticks / ticksPerSecond
			}
		}
	}
	return sum
}

// cpuUntilIdle returns cpuSeconds once Shoal has used less than a tenth of a CPU for ten seconds.
func (r *race) cpuUntilIdle() float64 {
	const quiet = 10 * time.Second
	last, ticks := r.cpuSeconds(), time.NewTicker(quiet)
	defer ticks.Stop()
	for range ticks.C {
		now := r.cpuSeconds()
		if now-last < quiet.Seconds()/10 {
			break
		}
		last = now
	}
	return last
}
