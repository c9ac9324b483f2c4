package e2e

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/s3test"
	"github.com/shoal-project/shoal/test/cluster"
)

// track is the network and the model of a race.
type track struct {
	rate       string     // of the links of the source, each registry and each node, in each direction
	source     string     // the rate of the source's link, if it has another one
	connection rate.Limit // bytes per second of a connection to the source or a registry; 0 means no limit
	bytes      int
	workers    int // nodes for Pods and preloads
	// The direct download has so many files, and reads so many at once, which fills the link.
	shards, downloads int
	// slowImage means that a run ends with its Pods, because the registry needs ten times as long.
	slowImage bool
	// onlyAria2 saves the download with Hugging Face's client.
	onlyAria2 bool
}

// A download takes 67 s on each of these.
var (
	plainTrack      = track{rate: "100mbit", bytes: 768 << 20, workers: 4, shards: 16, downloads: 5}
	singleTrack     = track{rate: "100mbit", bytes: 768 << 20, workers: 1, shards: 16, downloads: 5, onlyAria2: true}
	slowSourceTrack = track{
		rate: "400mbit", source: "100mbit", bytes: 768 << 20, workers: 1, shards: 16, downloads: 5, onlyAria2: true,
	}
)

// With a queue of 50 ms, acknowledgements wait behind data, and even a plain TCP relay gets only 87 % of such a link.
const (
	raceQueue = "10ms"
	raceImage = "shoal.test/download:1"
)

// BenchmarkFirstPod measures the time from kubectl apply until a Pod runs with its model, or four nodes have preloaded it.
// In each round, a Pod also downloads the same files by itself. The metrics are the medians of the ratios.
func BenchmarkFirstPod(b *testing.B) {
	for _, release := range slices.DeleteFunc([]string{"tree", os.Getenv("SHOAL_BEFORE")}, func(r string) bool { return r == "" }) {
		b.Run(release, func(b *testing.B) {
			b.Run("Single", func(b *testing.B) { raceWithOneModel(newRace(b, release, singleTrack)) })
			b.Run("SlowSource", func(b *testing.B) { raceFromASlowSource(newRace(b, release, slowSourceTrack)) })
			b.Run("Namespaces", func(b *testing.B) { raceInNamespaces(newRace(b, release, namespacesTrack)) })
			b.Run("BesideLarge", func(b *testing.B) { raceBesideLarge(newRace(b, release, besideLargeTrack)) })
			b.Run("Thirty", func(b *testing.B) { raceWithThirty(newRace(b, release, thirtyTrack)) })
			b.Run("OneCluster", func(b *testing.B) { raceInOneCluster(newRace(b, release, plainTrack)) })
			b.Run("ThreePods", func(b *testing.B) { raceWithThreePods(newRace(b, release, plainTrack)) })
			b.Run("Bucket", func(b *testing.B) { raceFromABucket(b, release) })
			if release == "tree" { // a release without drafts would take hours, and has nothing to compare
				b.Run("SlowRegistry", func(b *testing.B) { raceWithSlowDisks(b, "registry") })
				b.Run("SlowMirror", func(b *testing.B) { raceWithSlowDisks(b, "registry", "mirror") })
				b.Run("NoLimit", func(b *testing.B) { raceWithoutLimit(newRace(b, release, openTrack)) })
			}
			b.Run("TwoClusters", func(b *testing.B) { raceInTwoClusters(newRace(b, release, plainTrack)) })
			b.Run("Cloud", func(b *testing.B) { raceInACloud(newRace(b, release, cloudTrack)) })
		})
	}
}

// raceWithOneModel: the first Pod of a model in 16 shards, and of one in a single file.
func raceWithOneModel(r *race) {
	i := r.installForPods(nil, nil)
	r.rounds(i, func() {
		r.firstPod(i, "pod_16_shards", 16)
		r.firstPod(i, "pod_1_file", 1)
	})
}

// raceFromASlowSource: the cluster's links have room to carry the model to the node and to the registry at once.
func raceFromASlowSource(r *race) {
	i := r.installForPods(nil, nil)
	r.rounds(i, func() { r.firstPod(i, "pod_16_shards", 16) })
}

// raceInOneCluster: node 0 has controller and built-in registry, node 1 the mirror, and the others Pods and preloads.
func raceInOneCluster(r *race) {
	reach := map[string]any{"reach": r.addRegistries("first")}
	i := r.addCluster("one", 6)
	r.install(i, map[string]any{
		"hub": reach, "mirror": r.on(i, 1, reach), "controller": r.on(i, 0, nil), "tracker": r.on(i, 0, nil),
		"byName": map[string]any{"namespaces": []string{"default"}, "huggingFaceEndpoint": r.hub.HuggingFace},
	})
	i.awaitAdmission()
	r.rounds(i, func() {
		r.firstPod(i, "pod_4_shards", 4)
		r.preload(i, i, "preload", "first")
	})
}

// raceInTwoClusters: a Job on node 1 of the hub packs into the first registry, and the controller on node 0 copies to
// the second. Only the second cluster gets the model. Its node 0 has the mirror.
func raceInTwoClusters(r *race) {
	reach := r.addRegistries("first", "second")
	hub, member := r.addCluster("one", 2), r.addCluster("two", 5)
	r.install(hub, map[string]any{
		"cluster": map[string]any{"name": "one", "region": "first"}, "registry": map[string]any{"enabled": false},
		"hub": map[string]any{"reach": reach, "packer": "job"}, "controller": r.on(hub, 0, nil), "jobs": r.on(hub, 1, nil),
	})
	r.install(member, map[string]any{
		"cluster": map[string]any{"name": "two"}, "hub": map[string]any{"enabled": false},
		"mirror": r.on(member, 0, map[string]any{"reach": reach}), "controller": r.on(member, 0, nil), "tracker": r.on(member, 0, nil),
	})
	hub.run("env", "KUBECONFIG="+joinContexts(r.b, map[string]*cluster.Cluster{"one": hub.cluster, "two": member.cluster}),
		"bin/shoal", "cluster", "add", "two", "--context=two", "--hub-context=one", "--region=second")
	r.rounds(member, func() { r.preload(hub, member, "second_cluster", "first", "second") })
}

// race is a world with a model hub.
type race struct {
	track
	b       *testing.B
	world   *cluster.World
	hub     *modelhubtest.Server
	bucket  *s3test.Server // nil in most races
	pods    int            // that start at once, each on its own node
	folder  string         // with the chart and the image
	content []byte         // each model is another part of it
	models  int
	direct  float64              // seconds of the download in this round
	results map[string][]float64 // by metric
}

func newRace(b *testing.B, release string, on track) *race {
	r := &race{track: on, b: b, pods: 1, world: newWorld(b), content: make([]byte, on.bytes+1<<10), results: map[string][]float64{}}
	r.world.LinkQueue = cmp.Or(os.Getenv("SHOAL_BENCH_QUEUE"), raceQueue)
	if release == "tree" {
		makeOnce(b, "image")
		r.folder, _ = filepath.Abs(root)
	} else {
		r.folder = buildRelease(b, release)
	}
	_, _ = rand.NewChaCha8([32]byte{}).Read(r.content) // never fails
	r.hub = modelhubtest.Start(modelhubtest.Config{Listen: r.addHost("source", cmp.Or(on.source, on.rate))})
	b.Cleanup(r.hub.Close)
	return r
}

// addRegistries starts a registry for each region, and returns the value reach.
func (r *race) addRegistries(regions ...string) map[string]string {
	reach := map[string]string{}
	for _, region := range regions {
		registry, err := r.world.AddRegistry(r.b.Context(), region, cluster.RegistryOptions{})
		must(r.b, err)
		must(r.b, registry.Shape(r.b.Context(), r.rate))
		reach[region+".example.com"] = "http://" + registry.Host
	}
	return reach
}

// addCluster starts a cluster. Its last nodes are the workers, if it has more than these.
func (r *race) addCluster(name string, nodes int) *installation {
	c, client := addCluster(r.b, r.world, name, nodes)
	i := newInstallation(r.b, c, client)
	for k, n := range c.Nodes {
		must(r.b, n.Import(within(r.b), filepath.Join(r.folder, "bin/shoal-image.tar")))
		must(r.b, n.Shape(r.b.Context(), r.rate))
		i.run("kubectl", "label", "node", n.Name, fmt.Sprint("worker=", nodes > r.workers && k >= nodes-r.workers))
	}
	return i
}

// on returns the values of a component that runs on node k.
func (r *race) on(i *installation, k int, values map[string]any) map[string]any {
	all := map[string]any{"nodeSelector": map[string]string{corev1.LabelHostname: i.cluster.Nodes[k].Name}}
	maps.Copy(all, values)
	return all
}

func (r *race) install(i *installation, values map[string]any) {
	i.run("helm", "install", "shoal", filepath.Join(r.folder, "charts/shoal"), "--namespace", shoalNS, "--create-namespace",
		room, "--values", i.file(values), "--wait", "--timeout=5m")
}

// rounds alternates between the direct download and the runs of Shoal. The faster of the two programs counts.
func (r *race) rounds(i *installation, withShoal func()) {
	downloader := r.withAria2
	r.repeat(i, func(run int) {
		r.direct = r.download(i, downloader)
		triesClient := r.connection == 0 && r.pods == 1 // it has only eight connections
		if run == 0 && os.Getenv("SHOAL_HUB_LIBRARY") != "" && triesClient && !r.onlyAria2 {
			if other := r.download(i, withHubClient); other < r.direct {
				r.direct, downloader = other, withHubClient
			}
		}
		r.record("direct_s", r.direct)
		withShoal()
	})
}

// repeat calls round for each run, and reports the medians of the results.
func (r *race) repeat(i *installation, round func(run int)) {
	workers := i.cluster.Nodes[len(i.cluster.Nodes)-r.workers:]
	importReader(r.b, workers...)
	importPrograms(r.b, raceImage, cluster.Files{"/bin/aria2c": "/usr/bin/aria2c"}, nil, workers...)
	runs, err := strconv.Atoi(cmp.Or(os.Getenv("SHOAL_RUNS"), "3"))
	must(r.b, err)
	for run := range runs {
		round(run)
	}
	for metric, values := range r.results {
		r.b.Logf("%s in each run: %.3f", metric, values)
		slices.Sort(values)
		r.b.ReportMetric(values[len(values)/2], metric)
	}
}

// record adds the result of a run.
func (r *race) record(metric string, value float64) {
	r.results[metric] = append(r.results[metric], value)
}

// newModel adds a model that shares no file with another one.
func (r *race) newModel(shards int) (name string, files []string) {
	return r.newModelOf(r.bytes, shards)
}

// newModelOf is newModel for a model that is smaller than that of the track.
func (r *race) newModelOf(bytes, shards int) (name string, files []string) {
	r.models++
	name = fmt.Sprint("Race/m", r.models)
	all := map[string][]byte{"config.json": []byte(`{"model_type":"qwen3"}`)}
	for shard := range slices.Chunk(r.content[r.models:][:bytes], bytes/shards) {
		files = append(files, fmt.Sprintf("m%d-%02d.bin", r.models, len(files)))
		all[files[len(files)-1]] = shard
	}
	r.hub.Commit(name, all)
	return name, files
}

// startPods runs a timer and its copies on workers. It returns when the last one began.
func (r *race) startPods(i *installation, pod *corev1.Pod) time.Time {
	pod.Spec.NodeSelector = map[string]string{"worker": "true"}
	if r.pods > 1 {
		apart := corev1.PodAffinityTerm{TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: pod.Labels}}
		pod.Spec.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{
			RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{apart},
		}}
	}
	began := make([]time.Time, r.pods)
	var running sync.WaitGroup
	for k := range began {
		one := pod.DeepCopy()
		one.Name += strings.Repeat("x", k)
		running.Go(func() { began[k] = timesOf(r.b, i.client, one)["began"] })
	}
	running.Wait()
	return slices.MaxFunc(began, time.Time.Compare)
}

func (r *race) fromSource(files []string) (copies float64) {
	for _, file := range files {
		sent := r.hub.Sent(file)
		if r.bucket != nil {
			sent += r.bucket.Sent(raceBucket, path.Join(fmt.Sprint("m", r.models), file))
		}
		copies += float64(sent) / float64(r.bytes)
	}
	return copies
}

// timerWith returns a timer whose model is that of an annotation.
func timerWith(name, annotation string) *corev1.Pod {
	pod := appPod(name, readerImage, "", "times", "$(SHOAL_MODEL)/")
	pod.Annotations = map[string]string{modeluse.Annotation: annotation}
	return pod
}

// firstPod runs a Pod with the annotation of a new model on the hub.
func (r *race) firstPod(i *installation, metric string, shards int) {
	model, files := r.newModel(shards)
	r.annotatedPod(i, metric, "hf://"+model, files)
}

// annotatedPod runs r.pods Pods with an annotation, and returns after how many seconds they ran.
func (r *race) annotatedPod(i *installation, metric, annotation string, files []string) (seconds float64) {
	pod := timerWith(fmt.Sprint("first-", r.models), annotation)
	models, err := modeluse.OfPod(pod.Annotations)
	must(r.b, err)
	claim := models[0].ClaimName()
	s := r.startSteps(i, files)
	s.watchScheduling(pod)
	s.watchReplica(i, claim)
	if !r.slowImage {
		s.watchReady(pod.Namespace, claim)
	}
	began := r.startPods(i, pod)
	if r.b.Failed() {
		r.b.Fatal(i.state())
	}
	node := i.run("kubectl", "get", "pod", pod.Name, "--output=jsonpath={.spec.nodeName}")
	s.add("its node has the model", i.complete(node, claim))
	if !r.slowImage {
		i.run("kubectl", "wait", "--for=condition=Ready", "mdist/"+claim, "--timeout=8m")
	}
	s.finish(metric, "the Pod runs", began)
	if !r.slowImage {
		r.record(metric+"_ready", s.secondsUntil(readyStep(pod.Namespace))/r.direct)
	}
	if r.rate == "" {
		r.record(metric+"_cpu_s", r.cpuUntilIdle()-s.cpu)
	}
	i.run("kubectl", "delete", "pods", "--selector=app="+pod.Name)
	i.run("kubectl", "delete", "mdist", claim)
	return began.Sub(s.applied).Seconds()
}

// preload applies a ModelDistribution with 16 shards, which the four workers of member preload.
func (r *race) preload(hub, member *installation, metric string, regions ...string) {
	model, files := r.newModel(16)
	name, registries, clusters := fmt.Sprint("m", r.models), "", "allClusters: true"
	for _, region := range regions {
		registries += fmt.Sprintf("{host: %s.example.com, namespace: race, options: {type: Generic, region: %[1]s}},", region)
	}
	if member != hub {
		clusters = "names: [two]"
	}
	s := r.startSteps(member, files)
	s.watchReplica(member, name)
	hub.apply(fmt.Sprintf(`{apiVersion: ack.alibabacloud.com/v1alpha1, kind: ModelDistribution, metadata: {name: %s}, spec: {
  modelName: %[1]s, modelVersion: v1, modelSource: {huggingFace: {model: %s, endpoint: %q}},
  targets: {registries: [%s], clusters: {%s, preloadConfig: {nodeSelector: {worker: "true"}}}}}}`,
		name, model, r.hub.HuggingFace, registries, clusters))
	hub.run("kubectl", "wait", "--for=condition=Preloaded", "mdist/"+name, "--timeout=8m")
	preloaded := time.Now()
	for _, n := range member.cluster.Nodes[len(member.cluster.Nodes)-4:] {
		s.add(n.Name+" has the model", member.complete(n.Name, name))
	}
	s.finish(metric, "the status says Preloaded", preloaded)
	hub.run("kubectl", "delete", "mdist", name)
}
