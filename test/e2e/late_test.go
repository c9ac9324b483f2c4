package e2e

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"strings"
	"sync"
	"testing"
	"text/tabwriter"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

var lateDownload = flag.Duration("late-download", 20*time.Minute, "how long a download of BenchmarkLateModel takes")

// lateShares are the durations of the downloads, in percent of -late-download. With 20 minutes, they end near the
// kubelet's pause of 8 s, early in that of 64 s, during a call, early in the pause of 122 s, and during the next call.
var lateShares = []int{50, 85, 95, 100, 112}

// lateModel is a model of BenchmarkLateModel, and for how long each kind of Pod waited after the node had it.
type lateModel struct {
	name  string
	takes time.Duration // as planned, and then as measured
	gaps  map[string]time.Duration
}

// BenchmarkLateModel measures how long Pods wait after their node has the model. The kubelet pauses before it asks for a
// volume again, and each pause is longer than the one before. Each model has four Pods:
//
//	claim, inline   wait on the first node from the start
//	new             is created on that node when the model is there, and has the same claim
//	required        has shoal.dev/schedule: required, so it waits in the scheduler. It runs on the second node
func BenchmarkLateModel(b *testing.B) {
	const shard = 16 << 20
	w := newWorld(b)
	s := newSample(b, shard, nil)
	s.setShards(byte(len(lateShares)), shard)
	c, client := addCluster(b, w, "one", 2)
	i := newInstallation(b, c, client)
	i.prepare()
	importReader(b, c.Nodes...)
	s.secrets(i)
	// Each model has its own name for the registry, and the mirror reads each name at another rate.
	var models []*lateModel
	var upstreams []any
	for _, share := range lateShares {
		m := &lateModel{name: fmt.Sprint("late-", share), takes: *lateDownload * time.Duration(share) / 100}
		s.reach[m.name+".test"] = s.reach[hangzhouHost]
		upstreams = append(upstreams, map[string]any{"name": m.name + ".test", "rate": fmt.Sprint(int(shard / m.takes.Seconds()))})
		models = append(models, m)
	}
	i.install(map[string]any{"hub": map[string]any{"reach": s.reach}, "mirror": map[string]any{"reach": s.reach, "upstreams": upstreams}})
	var running sync.WaitGroup
	defer running.Wait()
	for k, m := range models {
		image := applyLateModel(i, m.name, k)
		running.Go(func() {
			if err := m.measure(b, client, image, c.Nodes[0].Name, c.Nodes[1].Name); err != nil {
				b.Errorf("%s: %v", m.name, err)
			}
		})
	}
	running.Wait()
	b.Log(describe(client, timer(models[0].name+"-claim", "", claim(models[0].name)))) // has the Events of all Pods
	if b.Failed() {
		b.Fatal(i.state())
	}
	reportLateModels(b, models)
}

// applyLateModel applies a model with one shard of the sample, and returns its image.
func applyLateModel(i *installation, name string, shard int) (image string) {
	i.run("kubectl", "create", "secret", "docker-registry", name, "--docker-server="+name+".test",
		"--docker-username="+pushUser, "--docker-password="+pushPassword)
	i.apply(fmt.Sprintf(`{apiVersion: ack.alibabacloud.com/v1alpha1, kind: ModelDistribution, metadata: {name: %[1]s},
spec: {modelName: %[1]s, modelVersion: v1,
modelSource: {oss: {region: cn-hangzhou, bucket: %[2]s, endpoint: %[3]s, path: /%[4]s, secret: access}, include: [model-%[5]d.safetensors]},
targets: {registries: [{host: %[1]s.test, namespace: late, secret: %[1]s, pullSecret: %[1]s, options: {type: Generic}}],
clusters: {allClusters: true}}}}`, name, sampleBucket, ossHost, sampleFolder, shard))
	i.run("kubectl", "wait", "--for=condition=Ready", "mdist/"+name, "--timeout=3m")
	return strings.TrimSpace(i.run("kubectl", "get", "modelreplica/default."+name, "--output=jsonpath={.spec.reference}"))
}

// measure runs the Pods of the model, and sets m.takes and m.gaps.
func (m *lateModel) measure(b *testing.B, client kubernetes.Interface, image, first, second string) error {
	ctx, cancel := context.WithTimeout(b.Context(), m.takes+2*patience)
	defer cancel()
	pods := map[string]*corev1.Pod{
		"claim":    timer(m.name+"-claim", first, claim(m.name)),
		"inline":   timer(m.name+"-inline", first, inline(image, m.name)),
		"new":      timer(m.name+"-new", first, claim(m.name)),
		"required": timer(m.name+"-required", "", claim(m.name)),
	}
	pods["required"].Labels["shoal.dev/schedule"] = "required"
	pods["required"].Spec.NodeSelector = map[string]string{corev1.LabelHostname: second}
	create := func(kind string) error {
		_, err := client.CoreV1().Pods("default").Create(ctx, pods[kind], metav1.CreateOptions{})
		return err
	}
	began := time.Now()
	for _, kind := range []string{"claim", "inline", "required"} {
		if err := create(kind); err != nil {
			return err
		}
	}
	onFirst, err := awaitWhole(ctx, client, first, m.name)
	if err != nil {
		return err
	}
	if err := create("new"); err != nil {
		return err
	}
	onSecond, err := awaitWhole(ctx, client, second, m.name)
	if err != nil {
		return err
	}
	m.takes, m.gaps = onFirst.Sub(began), map[string]time.Duration{}
	for kind, pod := range pods {
		ran, err := awaitStart(ctx, client, pod)
		if err != nil {
			return fmt.Errorf("the Pod %s: %w", pod.Name, err)
		}
		if m.gaps[kind] = ran.Sub(onFirst); kind == "required" {
			m.gaps[kind] = ran.Sub(onSecond)
		}
	}
	return nil
}

// awaitWhole waits until the peer of a node has a model, and returns since when it has it.
func awaitWhole(ctx context.Context, client kubernetes.Interface, node, model string) (at time.Time, err error) {
	pods := client.CoreV1().Pods(shoalNS)
	peers, err := pods.List(ctx, metav1.ListOptions{LabelSelector: "app.kubernetes.io/component=peer", FieldSelector: "spec.nodeName=" + node})
	if err != nil {
		return at, err
	}
	if len(peers.Items) != 1 {
		return at, fmt.Errorf("the node %s has %d peers", node, len(peers.Items))
	}
	err = wait.PollEvery(ctx, time.Second, func(context.Context) error {
		log, err := pods.GetLogs(peers.Items[0].Name, &corev1.PodLogOptions{Container: peers.Items[0].Spec.Containers[0].Name}).DoRaw(ctx)
		if err != nil {
			return err
		}
		if at = readyAt(string(log), model); at.IsZero() {
			return fmt.Errorf("the node %s does not have the model", node)
		}
		return nil
	})
	return at, err
}

// readyAt returns when a peer first logged that a model is complete, or the zero time.
func readyAt(log, model string) time.Time {
	for line := range strings.Lines(log) {
		var entry struct {
			Time       time.Time
			Msg, Model string
		}
		if json.Unmarshal([]byte(line), &entry) == nil && entry.Msg == "the model is ready" && entry.Model == "default."+model {
			return entry.Time
		}
	}
	return time.Time{}
}

// awaitStart waits until a timer has begun, and returns when it did.
func awaitStart(ctx context.Context, client kubernetes.Interface, pod *corev1.Pod) (at time.Time, err error) {
	err = wait.PollEvery(ctx, time.Second, func(context.Context) error {
		log, err := client.CoreV1().Pods(pod.Namespace).GetLogs(pod.Name, &corev1.PodLogOptions{}).DoRaw(ctx)
		if err != nil {
			return err
		}
		line, _, _ := strings.Cut(string(log), "\n")
		at, err = time.Parse(time.RFC3339Nano, strings.TrimPrefix(line, "began "))
		return err
	})
	return at, err
}

// reportLateModels prints all gaps, and reports the longest one of each kind of Pod.
func reportLateModels(b *testing.B, models []*lateModel) {
	b.Helper()
	kinds := []string{"claim", "inline", "new", "required"}
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "download\t"+strings.Join(kinds, "\t"))
	longest := map[string]time.Duration{}
	for _, m := range models {
		fmt.Fprint(table, m.takes.Round(time.Second))
		for _, kind := range kinds {
			fmt.Fprintf(table, "\t%.1f s", m.gaps[kind].Seconds())
			longest[kind] = max(longest[kind], m.gaps[kind])
		}
		fmt.Fprintln(table)
	}
	if err := table.Flush(); err != nil {
		b.Fatal(err)
	}
	for _, kind := range kinds {
		b.ReportMetric(longest[kind].Seconds(), "worst_"+kind+"_s")
	}
	b.Logf("from the end of the download until the Pod runs:\n%s", text.String())
}
