package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
)

// This file has the races of BenchmarkFirstPod with several namespaces or models.

var (
	namespacesTrack  = track{rate: "100mbit", bytes: 192 << 20, workers: 3, shards: 4}
	besideLargeTrack = track{rate: "100mbit", bytes: 48 << 20, workers: 2, shards: 3, downloads: 5}
	// Its bytes are those of all models together.
	thirtyTrack = track{rate: "100mbit", bytes: manyModels * 33 << 20, workers: 3, downloads: 5}
)

const (
	manyModels = 30
	// largeShard is the usual size on Hugging Face. Few of its bytes are ever written, but a node reserves
	// room for three, so the disk needs 16 GB free.
	largeShard = 5e9
	// largePeriod is after how many bytes a large shard repeats. It is odd, so that no two pieces are the same.
	largePeriod = 8<<20 + 4099
	// headStart is how much of the large model its node has when the small one is named.
	headStart = 32 << 20
	// besidePatience counts as the time of a Pod that has not begun by then. A shard would take 20 minutes.
	besidePatience = 90 * time.Second
	// racePatience ends the other runs if they hang.
	racePatience = 8 * time.Minute
)

// raceInNamespaces: three namespaces name one model, each for a Pod on its own node. The metrics are the copies that
// the source has sent when all are Ready, and seconds.
func raceInNamespaces(r *race) {
	teams := []string{"team-a", "team-b", "team-c"}
	i := r.installForPods(map[string]any{"namespaces": []string{"*"}}, nil)
	for _, team := range teams {
		i.addNamespace(team)
	}
	r.repeat(i, func(int) {
		inTurn := r.nameInTeams(i, "in_turn", teams, 1)
		r.record("in_turn_first_pod_s", inTurn[0])
		r.record("in_turn_second_pod_s", inTurn[1])
		r.record("at_once_last_pod_s", slices.Max(r.nameInTeams(i, "at_once", teams, len(teams))))
	})
}

// nameInTeams lets the namespaces name a new model, atOnce of them at a time. The next ones begin when these are
// Ready. It returns how many seconds each Pod has waited.
func (r *race) nameInTeams(i *installation, metric string, teams []string, atOnce int) (seconds []float64) {
	model, files := r.newModel(r.shards)
	claim, s := claimOfHubModel(model), r.startSteps(i, files)
	var pods []*corev1.Pod
	for k, team := range teams {
		pod := r.onWorker(i, k, r.podWithShoal(model, files))
		pod.Namespace = team
		pods = append(pods, pod)
	}
	for group := range slices.Chunk(pods, atOnce) {
		for _, pod := range group {
			s.watchReady(pod.Namespace, claim)
		}
		created := r.createPods(i, group...)
		for _, pod := range group {
			began := r.mustBegin(i, pod)
			s.add("the Pod is created in "+pod.Namespace, created)
			s.add("the Pod runs in "+pod.Namespace, began)
			seconds = append(seconds, began.Sub(created).Seconds())
			i.run("kubectl", "wait", "--namespace", pod.Namespace, "--for=condition=Ready", "mdist/"+claim, "--timeout=8m")
		}
	}
	r.record(metric+"_copies", r.fromSource(files))
	s.endAndLog(metric)
	r.clear(i, files, teams...)
	return seconds
}

// raceBesideLarge: a Pod with a small model is created while a large model arrives on another node. Either both
// download by themselves, or both use Shoal.
func raceBesideLarge(r *race) {
	i := r.installForPods(nil, nil)
	r.repeat(i, func(int) {
		r.direct = r.besideLarge(i, "aria2", r.podWithAria2)
		seconds := r.besideLarge(i, "Shoal", r.podWithShoal)
		r.record("direct_s", r.direct)
		r.record("small_pod_s", seconds)
		r.record("small_pod", seconds/r.direct)
	})
}

// besideLarge returns how many seconds the Pod with the small model has waited, at most besidePatience.
func (r *race) besideLarge(i *installation, title string, newPod podMaker) float64 {
	large, shards := r.newModelOf(3*largePeriod, 3)
	for _, shard := range shards {
		r.hub.Stretch(large, shard, largeShard)
	}
	// A node without room refuses the model, so the bytes that the source has sent would not show that it arrives.
	node := r.worker(i, 0)
	before := r.receivedBy(node)
	r.createPods(i, r.onWorker(i, 0, newPod(large, shards)))
	i.await(func() error {
		if got := r.receivedBy(node) - before; got < headStart {
			return fmt.Errorf("the node has %d bytes of the large model: check that the disk has 16 GB free", got)
		}
		return nil
	})

	small, files := r.newModel(r.shards)
	pod := r.onWorker(i, 1, newPod(small, files))
	s := r.startSteps(i, files)
	s.watchScheduling(pod)
	before = r.receivedBy(node)
	r.createPods(i, pod)
	last := "the Pod runs"
	began, err := r.awaitTimer(i, pod, besidePatience)
	if errors.Is(err, context.DeadlineExceeded) {
		last, began, err = "the benchmark gives up", s.applied.Add(besidePatience), nil
	}
	must(r.b, err)
	s.add(last, began)
	mbit := float64(r.receivedBy(node)-before) * 8 / 1e6 / time.Since(s.applied).Seconds()
	s.endAndLog(fmt.Sprintf("%s, while the large model arrives at %.0f Mbit/s", title, mbit))
	r.clear(i, slices.Concat(shards, files), "default")
	return s.secondsUntil(last)
}

// raceWithThirty: 30 Pods are created at once, and each has a new model in one file.
func raceWithThirty(r *race) {
	i := r.installForPods(map[string]any{"maxModels": manyModels}, nil)
	r.repeat(i, func(int) {
		s, last := r.startMany(i, r.podWithAria2)
		r.direct = last.Sub(s.applied).Seconds()
		r.record("direct_s", r.direct)
		s.add("the last Pod runs", last)
		s.endAndLog("aria2")
		r.clear(i, s.files, "default")

		s, last = r.startMany(i, r.podWithShoal)
		i.run("kubectl", "wait", "--for=condition=Ready", "mdist", "--all", "--timeout=8m")
		s.add("all models are Ready, at the latest", time.Now())
		s.finish("last_pod", "the last Pod runs", last)
		r.clear(i, s.files, "default")
	})
}

// startMany spreads manyModels Pods over the workers. It returns when the last one began.
func (r *race) startMany(i *installation, newPod podMaker) (s *steps, last time.Time) {
	var pods []*corev1.Pod
	var all []string
	for k := range manyModels {
		model, files := r.newModelOf(r.bytes/manyModels, 1)
		pods = append(pods, r.onWorker(i, k, newPod(model, files)))
		all = append(all, files...)
	}
	s = r.startSteps(i, all)
	r.createPods(i, pods...)
	s.add("all Pods are created", time.Now())
	var began []time.Time
	for _, pod := range pods { // one at a time, because 30 polls would compete with the cluster for the CPUs
		began = append(began, r.mustBegin(i, pod))
	}
	slices.SortFunc(began, time.Time.Compare)
	s.add("the first Pod runs", began[0])
	s.add("half of the Pods run", began[manyModels/2-1])
	return s, began[manyModels-1]
}

// podMaker returns a timer that gets the newest model.
type podMaker func(model string, files []string) *corev1.Pod

func (r *race) podWithAria2(model string, files []string) *corev1.Pod {
	return r.directPod(r.withAria2, model, files)
}

func (r *race) podWithShoal(model string, _ []string) *corev1.Pod {
	return timerWith(fmt.Sprint("first-", r.models), "hf://"+model)
}

// worker returns worker k. After the last one, it begins again with the first.
func (r *race) worker(i *installation, k int) *cluster.Node {
	return i.cluster.Nodes[len(i.cluster.Nodes)-r.workers+k%r.workers]
}

// onWorker uses a selector, so that the Pod still passes the scheduler.
func (r *race) onWorker(i *installation, k int, pod *corev1.Pod) *corev1.Pod {
	pod.Spec.NodeSelector = map[string]string{corev1.LabelHostname: r.worker(i, k).Name}
	return pod
}

// createPods creates all Pods at once, and returns when it began.
func (r *race) createPods(i *installation, pods ...*corev1.Pod) time.Time {
	ctx, began := within(r.b), time.Now()
	var creating errgroup.Group
	for _, pod := range pods {
		creating.Go(func() error {
			_, err := i.client.CoreV1().Pods(pod.Namespace).Create(ctx, pod, metav1.CreateOptions{})
			return err
		})
	}
	must(r.b, creating.Wait())
	return began
}

// awaitTimer returns when a timer began, after it has read its model. The error is that of the wait for the beginning.
func (r *race) awaitTimer(i *installation, pod *corev1.Pod, limit time.Duration) (time.Time, error) {
	began, err := awaitStart(wait.Within(r.b, limit), i.client, pod)
	if err == nil && awaitPod(r.b, i.client, pod, true).Status.Phase != corev1.PodSucceeded {
		r.b.Fatalf("the Pod %s has failed: %s", pod.Name, describe(i.client, pod))
	}
	return began, err
}

// mustBegin is awaitTimer for a Pod that has to begin.
func (r *race) mustBegin(i *installation, pod *corev1.Pod) time.Time {
	began, err := r.awaitTimer(i, pod, racePatience)
	if err != nil {
		r.b.Fatalf("the Pod %s: %v\n%s\n%s", pod.Name, err, describe(i.client, pod), i.state())
	}
	return began
}

// clear deletes the Pods and models of the namespaces. It returns when the source has stopped sending the files,
// so that the next run has the link to itself.
func (r *race) clear(i *installation, files []string, namespaces ...string) {
	for _, namespace := range namespaces {
		i.run("kubectl", "delete", "--namespace", namespace, "pods", "--all", "--grace-period=1")
		i.run("kubectl", "delete", "--namespace", namespace, "mdist", "--all")
	}
	last := -1.0
	must(r.b, wait.PollEvery(within(r.b), 2*time.Second, func(context.Context) error {
		before := last
		if last = r.fromSource(files); last != before {
			return errors.New("the source still sends a deleted model")
		}
		return nil
	}))
}

// receivedBy returns how many bytes a node has received over its link.
func (r *race) receivedBy(n *cluster.Node) int64 {
	devices, err := os.ReadFile(n.Proc("net/dev"))
	must(r.b, err)
	_, counts, ok := strings.Cut(string(devices), " eth0:")
	if !ok {
		r.b.Fatalf("%s has no eth0:\n%s", n.Name, devices)
	}
	bytes, err := strconv.ParseInt(strings.Fields(counts)[0], 10, 64)
	must(r.b, err)
	return bytes
}
