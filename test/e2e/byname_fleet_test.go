package e2e

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distribution/distribution/v3/registry/storage"
	"github.com/distribution/distribution/v3/registry/storage/driver/filesystem"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/internal/builtin/distributionapp"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/test/cluster"
)

const (
	fleetPublic, fleetGated, fleetEarlier = "Acme/Public", "Acme/Gated", "Acme/Earlier"
	// fleetShard is large enough for a layer of its own, and fleetWeights is its file.
	fleetShard, fleetWeights = 17 << 20, "public.bin"
)

// namedFleet is a hub with one node and its member with two. Both serve annotations from one registry.
type namedFleet struct {
	t           *testing.T
	hub, member *installation
	source      *modelhubtest.Server
	// host and alias are two addresses of the registry, and dir has its content.
	host, alias, dir string
}

// TestModelByNameInFleet: clusters that share the operator's registry read a public model once, and
// are otherwise independent, as their namespaces are.
func TestModelByNameInFleet(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	uploads := make(chan struct{})
	f := newNamedFleet(t, uploads)
	public, name := f.commit("first"), claimOfHubModel(fleetPublic)

	t.Log("two clusters start together")
	for _, i := range []*installation{f.hub, f.member} {
		f.deploy(i, "server", "hf://"+fleetPublic)
	}
	f.hub.await(func() error {
		return hasWords(modelsIn(f.hub, "default")+modelsIn(f.member, "default"), "another cluster")
	})
	close(uploads)
	for _, i := range []*installation{f.hub, f.member} {
		f.serves(i, "server", public)
	}
	f.sentWeights(1)

	t.Log("a branch moves in one cluster")
	next := f.commit("next")
	f.hub.run("bin/shoal", "refresh", "hf://"+fleetPublic)
	next.reads(t, f.hub.client, annotated("default", "moved", "hf://"+fleetPublic))
	public.reads(t, f.member.client, onNodeOf(f.member, 0, annotated("default", "stays", "hf://"+fleetPublic)))
	f.member.run("bin/shoal", "refresh", "hf://"+fleetPublic)
	f.sentWeights(2)
	f.awaitTags(8, 2) // the servers still have the first commit
	f.collect(2)
	f.member.run("kubectl", "rollout", "restart", "deployment/server")

	t.Log("the cluster that has read the source removes the model")
	f.hub.run("kubectl", "delete", "deployment", "server")
	f.hub.freeUnused(name)
	f.awaitTags(4, 1)
	f.collect(1)
	f.member.run("kubectl", "--namespace", shoalNS, "delete", "pod", "shoal-mirror-0")
	next.reads(t, f.member.client, onNodeOf(f.member, 1, annotated("default", "new-node", "hf://"+fleetPublic)))
	f.sentWeights(2)
	f.member.expect(f.member.run("bin/shoal", "explain", name), "It is Ready")

	f.testGated()

	t.Log("no cluster uses the models")
	f.member.run("kubectl", "delete", "deployment", "server")
	f.hub.run("kubectl", "delete", "deployment", "gated")
	f.member.freeUnused(name)
	for _, i := range []*installation{f.hub, f.member} {
		i.freeUnused(claimOfHubModel(fleetGated))
	}
	f.awaitTags(4, 0) // only records
	f.collect(0)
	f.commit("later")
	next.reads(t, f.member.client, annotated("default", "woken", "hf://"+fleetPublic))
	for _, i := range []*installation{f.hub, f.member} {
		i.run("kubectl", "delete", "mdist", name, claimOfHubModel(fleetGated))
	}
	f.awaitTags(0, 0)

	t.Log("the model from before the registry is still in the built-in one")
	newModel("earlier", 1<<10).reads(t, f.hub.client, annotated("default", "earlier", "hf://"+fleetEarlier))
	f.hub.expect(modelsIn(f.hub, "default"), "builtInImage")

	f.testMember()
}

// testMember: the member follows a new prefix, and still gets the models of its hub.
func (f namedFleet) testMember() {
	model := newModel("earlier", 1<<10)
	f.deploy(f.member, "moving", "hf://"+fleetEarlier)
	f.serves(f.member, "moving", model)
	f.member.upgrade(map[string]any{"byName": map[string]any{"registry": map[string]string{"prefix": f.host + "/moved"}}})
	f.member.await(func() error {
		return hasWords(f.member.run("kubectl", "get", "mrep", "--output=jsonpath={..spec.reference}"), "/moved/")
	})
	model.reads(f.t, f.member.client, onNodeOf(f.member, 1, annotated("default", "moved", "hf://"+fleetEarlier)))

	// After a restore, its ModelReplicas have the ID of the lost cluster.
	f.member.run("kubectl", "label", "mrep", "--all", "--overwrite", "shoal.dev/hub=lost")
	user := f.member.operator()
	user.Follow("run kubectl label mrep")
	model.reads(f.t, f.member.client, annotated("default", "restored", "hf://"+fleetEarlier))

	f.hub.run("kubectl", "create", "secret", "docker-registry", "login",
		"--docker-server", f.host, "--docker-username", pushUser, "--docker-password", pushPassword)
	f.hub.apply(fmt.Sprintf(`{apiVersion: ack.alibabacloud.com/v1alpha1, kind: ModelDistribution, metadata: {name: sent},
spec: {modelName: sent, modelVersion: v1, modelSource: {huggingFace: {model: %s, endpoint: %q}},
  targets: {clusters: {names: [two]}, registries: [{host: %q, secret: login, pullSecret: login, options: {type: Generic}}]}}}`,
		fleetEarlier, f.source.HuggingFace, f.host))
	model.reads(f.t, f.member.client, reader("sent", "", claim("sent")))
}

// newNamedFleet returns the fleet. The registry takes no layer until uploads is closed.
func newNamedFleet(t *testing.T, uploads <-chan struct{}) namedFleet {
	w := newWorld(t)
	one, hubClient := addCluster(t, w, "one", 1)
	two, memberClient := addCluster(t, w, "two", 2)
	f := namedFleet{
		t: t, hub: newInstallation(t, one, hubClient), member: newInstallation(t, two, memberClient),
		source: startModelHub(t), dir: t.TempDir(),
	}
	f.host = runRegistry(t, registryserver.Config{
		Dir: f.dir, Listener: new(sample).listen(t), Users: map[string]string{pushUser: pushPassword},
		Faults: func(r *http.Request) (fault faults.Fault) {
			if r.Method == http.MethodPost && strings.Contains(r.URL.Path, "/default/public/") {
				fault.Wait = uploads
			}
			return fault
		},
	}).Addr().String()
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: f.host})
	f.alias = strings.TrimPrefix((&sample{reach: map[string]string{}}).serve(t, f.host, proxy), "http://")
	for _, i := range []*installation{f.hub, f.member} {
		i.prepare()
		importReader(t, i.cluster.Nodes...)
		i.run("kubectl", "create", "namespace", "other")
		i.run("kubectl", "--namespace", shoalNS, "create", "secret", "docker-registry", "operator",
			"--docker-server", f.host, "--docker-username", pushUser, "--docker-password", pushPassword)
	}
	reach := map[string]string{f.host: "http://" + f.host, f.alias: "http://" + f.host}
	byName := map[string]any{
		"namespaces": []string{"default", "other"}, "models": []string{"hf://Acme/*", "oci://*"},
		"huggingFaceEndpoint": f.source.HuggingFace, "idleTime": "5s", "undoTime": "0s",
	}
	// The hub's mirror has a login of its own for the registry, under both names.
	f.hub.install(map[string]any{
		"byName": byName, "hub": map[string]any{"reach": reach, "packer": "job"},
		"mirror": map[string]any{"upstreams": []map[string]string{
			{"name": f.host, "address": reach[f.host], "secret": "operator"},
			{"name": f.alias, "address": reach[f.host], "secret": "operator"},
		}},
	})
	earlier := newModel("earlier", 1<<10)
	f.source.Commit(fleetEarlier, earlier.files)
	f.hub.awaitAdmission()
	f.deploy(f.hub, "earlier", "hf://"+fleetEarlier)
	f.serves(f.hub, "earlier", earlier)

	byName["registry"] = map[string]string{"prefix": f.host + "/fleet", "secret": "operator", "pullSecret": "operator"}
	f.hub.upgrade(map[string]any{"byName": byName})
	f.member.install(map[string]any{
		"byName": byName, "cluster": map[string]any{"name": "two"},
		"hub": map[string]any{"enabled": false, "reach": reach}, "mirror": map[string]any{"reach": reach},
	})
	f.hub.run("env", "KUBECONFIG="+joinContexts(t, map[string]*cluster.Cluster{"one": one, "two": two}),
		"bin/shoal", "cluster", "add", "two", "--context=two", "--hub-context=one")
	f.hub.awaitAdmission()
	f.member.awaitAdmission()
	return f
}

// testGated: registry, mirror and node have a gated model, and another namespace gets it by no name.
func (f namedFleet) testGated() {
	t, hub, gated := f.t, f.hub, newModel("gated", 1<<20)
	f.source.Commit(fleetGated, gated.files)
	f.source.Restrict(fleetGated, modelhubtest.Gated)
	for _, i := range []*installation{f.hub, f.member} {
		i.run("kubectl", "create", "secret", "generic", "hf", "--from-literal=token="+modelhubtest.Token)
	}
	f.deploy(hub, "gated", "hf://"+fleetGated+" secret=hf")
	gated.reads(t, f.member.client, annotated("default", "gated", "hf://"+fleetGated+" secret=hf"))
	f.serves(hub, "gated", gated)
	never(t, hub.client, annotated("other", "by-name", "hf://"+fleetGated), "gated", "secret=NAME")

	image := hub.run("kubectl", "get", "mdist", claimOfHubModel(fleetGated), "--output=jsonpath={.status.firstImage}")
	repository, digest, _ := strings.Cut(strings.TrimPrefix(image, f.host+"/"), "@")
	for k, host := range []string{f.host, f.alias} {
		image := host + "/" + repository + "@" + digest
		_, err := hub.tryPod(annotated("other", "by-image", "oci://"+image))
		hub.expect(fmt.Sprint(err), "are reserved")
		for refusal, volume := range map[string]corev1.VolumeSource{
			"login": inline(image, ""), "pull": {Image: &corev1.ImageVolumeSource{Reference: image}},
		} {
			pod := reader(fmt.Sprint(refusal, "-", k), "", volume)
			pod.Namespace = "other"
			never(t, hub.client, pod, "failed", refusal)
		}
	}
	source := fmt.Sprintf("modelSource: {huggingFace: {model: %s, endpoint: %q}}", fleetEarlier, f.source.HuggingFace)
	for name, spec := range map[string]string{
		"source": fmt.Sprintf("modelSource: {image: {reference: %q}}, targets: {}", image),
		"target": fmt.Sprintf("%s, targets: {registries: [{host: %q, repository: %s, options: {type: Generic}}]}", source, f.alias, repository),
		"engine": fmt.Sprintf("%s, targets: {clusters: {names: [hub], preloadConfig: {images: [%q]}}}", source, image),
	} {
		hub.apply(fmt.Sprintf(`{apiVersion: ack.alibabacloud.com/v1alpha1, kind: ModelDistribution,
metadata: {namespace: other, name: %s}, spec: {modelName: %[1]s, modelVersion: v1, %s}}`, name, spec))
		hub.await(func() error { return hasWords(modelsIn(hub, "other", name), "are reserved") })
	}
	for _, i := range []*installation{f.hub, f.member} {
		for _, namespace := range []string{"default", "other"} {
			if got := i.run("kubectl", "get", "secrets", "--namespace", namespace); strings.Contains(got, "dockerconfigjson") {
				t.Errorf("the namespace %s has a login: %s", namespace, got)
			}
		}
	}
}

func modelsIn(i *installation, namespace string, names ...string) string {
	return i.run(append([]string{"kubectl", "get", "mdist", "--output=json", "--namespace", namespace}, names...)...)
}

func hasWords(text string, words ...string) error {
	if !containsAll(text, words) {
		return fmt.Errorf("want %q in %s", words, text)
	}
	return nil
}

func onNodeOf(i *installation, node int, pod *corev1.Pod) *corev1.Pod {
	pod.Spec.NodeSelector = map[string]string{corev1.LabelHostname: i.cluster.Nodes[node].Name}
	return pod
}

func (f namedFleet) commit(name string) *sample {
	files := newModel(name, 2*fleetShard).files
	model := &sample{files: map[string][]byte{"config.json": files["config.json"], fleetWeights: files["weights-0.bin"]}}
	f.source.Commit(fleetPublic, model.files)
	return model
}

// deploy creates a Deployment on the first node. Its init container prints the digests of the files.
func (f namedFleet) deploy(i *installation, name, annotation string) {
	pod := onNodeOf(i, 0, annotated("default", name, annotation))
	pod.Spec.InitContainers, pod.Spec.Containers = pod.Spec.Containers, appPod(name, readerImage, "", "serve").Spec.Containers
	pod.Spec.InitContainers[0].Name, pod.Labels = "read", map[string]string{"app": name}
	pod.Spec.RestartPolicy, pod.Spec.TerminationGracePeriodSeconds = corev1.RestartPolicyAlways, new(int64(1))
	_, err := i.client.AppsV1().Deployments("default").Create(within(f.t), &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: appsv1.DeploymentSpec{
			Selector: &metav1.LabelSelector{MatchLabels: pod.Labels},
			Template: corev1.PodTemplateSpec{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec},
		},
	}, metav1.CreateOptions{})
	must(f.t, err)
}

func (f namedFleet) serves(i *installation, name string, model *sample) {
	f.t.Helper()
	i.run("kubectl", "rollout", "status", "deployment/"+name, "--timeout=3m")
	found := i.run("kubectl", "logs", "deployment/"+name, "--container=read")
	for file, content := range model.files {
		i.expect(found, fmt.Sprintf("%x %s\n", sha256.Sum256(content), file))
	}
}

// sentWeights checks that the source has sent the weights of so many commits, each once. Every
// cluster also reads their first bytes.
func (f namedFleet) sentWeights(commits int64) {
	f.t.Helper()
	sent := f.source.Sent(fleetWeights)
	f.t.Logf("the source has sent %d bytes for %d commits of %d", sent, commits, fleetShard)
	if extra := sent - commits*fleetShard; extra < 0 || extra > 1<<10 {
		f.t.Fail()
	}
}

// awaitTags waits until the registry has so many tags of images and of notes. An image has two, and its
// record and each earlier image one.
func (f namedFleet) awaitTags(images, notes int) {
	f.t.Helper()
	f.hub.await(func() error {
		for pattern, want := range map[string]int{"*/*/*": images, "public/*": notes} {
			tags, _ := filepath.Glob(f.dir + "/docker/registry/v2/repositories/fleet/shoal-by-name/" + pattern + "/_manifests/tags/*")
			if len(tags) != want {
				return fmt.Errorf("want %d tags, got %q", want, tags)
			}
		}
		return nil
	})
}

// collect runs the registry's own collector, and checks that the weights of so many commits stay.
func (f namedFleet) collect(commits int64) {
	f.t.Helper()
	driver := filesystem.New(filesystem.DriverParameters{RootDirectory: f.dir, MaxThreads: 25})
	registry, err := storage.NewRegistry(within(f.t), driver)
	must(f.t, err)
	quiet := distributionapp.WithLogger(within(f.t), slog.New(slog.DiscardHandler))
	must(f.t, storage.MarkAndSweep(quiet, driver, registry, storage.GCOpts{RemoveUntagged: true, Quiet: true}))
	var stored int64
	must(f.t, filepath.Walk(f.dir+"/docker/registry/v2/blobs", func(_ string, file fs.FileInfo, err error) error {
		if err == nil && !file.IsDir() {
			stored += file.Size()
		}
		return err
	}))
	f.t.Logf("the registry stores %d bytes for %d commits of %d", stored, commits, fleetShard)
	if extra := stored - commits*fleetShard; extra < 0 || extra > 100<<10 {
		f.t.Fail()
	}
}
