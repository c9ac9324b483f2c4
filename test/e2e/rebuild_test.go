package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
)

// TestRebuild follows docs/recovery.md.
func TestRebuild(t *testing.T) {
	t.Parallel()
	t.Run("Cluster", rebuildCluster)
	t.Run("Namespace", restoreNamespace)
}

// rebuiltModels are a version in the user's registry, and one in the built-in registry.
const rebuiltModels = `
apiVersion: ack.alibabacloud.com/v1alpha1
kind: ModelDistribution
metadata: {name: own}
spec:
  modelName: own
  modelVersion: v1
  modelSource: {huggingFace: {model: Acme/Moved, endpoint: %[1]q}}
  targets:
    registries: [{host: %[2]q, namespace: models, secret: login, pullSecret: login, options: {type: Generic}}]
    clusters: {allClusters: true}
---
apiVersion: ack.alibabacloud.com/v1alpha1
kind: ModelDistribution
metadata: {name: built-in}
spec:
  modelName: built-in
  modelVersion: v1
  modelSource: {huggingFace: {model: Acme/Withdrawn, endpoint: %[1]q}}
  targets:
    clusters: {allClusters: true}
`

// rebuild is what outlasts a cluster: the files in Git, the source, a registry and a bucket.
type rebuild struct {
	firstUser
	llama, answer string
	registry      string
	bucket        *realBucket
}

// rebuildCluster: a cluster is lost, one source moves, and another one is withdrawn. In a new
// cluster, llama.cpp answers from the same digests, and the sources send no weights.
func rebuildCluster(t *testing.T) {
	const file = "tiny.gguf"
	llama := llamaFolder(t)
	overlap(t)
	r := rebuild{llama: llama, firstUser: newFirstUser(t, 1)}
	model := &sample{files: map[string][]byte{file: tinyLlama()}}
	r.answer = generate(t, r.llama, model.folder(t, "original")+"/"+file)
	r.bucket = r.startBucket(t, os.Getenv("SHOAL_THIRDPARTY"))
	r.registry = runRegistry(t, registryserver.Config{
		Dir: t.TempDir(), Listener: new(sample).listen(t), Users: map[string]string{pushUser: pushPassword},
	}).Addr().String()
	first := r.hub.Commit("Acme/Moved", model.files)
	r.hub.Commit("Acme/Withdrawn", model.files)
	before := r.deliver(t, "")
	uid := r.run("kubectl", "get", "namespace", "kube-system", "--output=jsonpath={.metadata.uid}")

	t.Log("the cluster is lost")
	must(t, r.cluster.Nodes[0].Kill(within(t)))
	must(t, r.cluster.ControlPlane.Stop())
	second := r.hub.Commit("Acme/Moved", newModel("other", 1<<20).files)
	r.hub.Restrict("Acme/Withdrawn", modelhubtest.Private)
	sent := r.hub.Sent(file)

	c, client := addCluster(t, r.world, "two", 1)
	r.installation = newInstallation(t, c, client)
	if after := r.deliver(t, uid); after != before {
		t.Errorf("the models were\n%s\nand are\n%s", before, after)
	}
	if more := r.hub.Sent(file) - sent + r.hub.Sent("weights-0.bin"); more != 0 {
		t.Errorf("the source has sent %d bytes of weights", more)
	}
	for _, name := range []string{"own", claimOfHubModel("Acme/Moved")} {
		r.expect(r.run("bin/shoal", "status", name), "the source differs now", first, second)
	}
	r.expect(r.run("bin/shoal", "status", "built-in"), "its source cannot be read")

	pinned := r.run("bin/shoal", "pin", "own")
	r.expect(pinned, "revision: "+first)
	r.apply(pinned)
}

// deliver installs Shoal, applies the models, and lets llama.cpp answer from each. It returns their
// revisions and digests. lostCluster is the only value that differs between the clusters.
func (r rebuild) deliver(t *testing.T, lostCluster string) string {
	r.prepare()
	for _, namespace := range []string{shoalNS, "default"} {
		r.run("kubectl", "create", "secret", "docker-registry", "login", "-n", namespace,
			"--docker-server", r.registry, "--docker-username", pushUser, "--docker-password", pushPassword)
	}
	r.run("kubectl", "create", "secret", "generic", "bucket", "-n", shoalNS,
		"--from-literal=AWS_ACCESS_KEY_ID=key", "--from-literal=AWS_SECRET_ACCESS_KEY=secret")
	reach := map[string]any{"reach": map[string]string{r.registry: "http://" + r.registry}}
	r.install(map[string]any{
		"hub": reach, "mirror": reach, "certificates": map[string]any{"extraCAs": r.bucket.ca},
		"registry": map[string]any{
			"bucket": map[string]any{"url": "s3://models/shoal", "endpoint": r.bucket.endpoint, "secret": "bucket", "limit": "1Gi"},
			"env":    []map[string]string{{"name": "AWS_EC2_METADATA_DISABLED", "value": "true"}},
		},
		"byName": map[string]any{
			"namespaces": []string{"default"}, "huggingFaceEndpoint": r.hub.HuggingFace,
			"registry": map[string]string{"prefix": r.registry, "secret": "login", "pullSecret": "login", "cluster": lostCluster},
		},
	})
	r.apply(fmt.Sprintf(rebuiltModels, r.hub.HuggingFace, r.registry))
	r.awaitAdmission()

	image := importLibC(t, r.llama, r.cluster.Nodes[0])
	for _, name := range []string{"own", "built-in", "named"} {
		pod := llamaPod(image, r.llama)
		pod.Name, pod.Spec.Volumes[0].VolumeSource = name, claim(name)
		if c := &pod.Spec.Containers[0]; name == "named" {
			pod.Annotations = map[string]string{modeluse.Annotation: "hf://Acme/Moved"}
			pod.Spec.Volumes, c.VolumeMounts = pod.Spec.Volumes[1:], c.VolumeMounts[1:]
			c.Args[1] = strings.Replace(c.Args[1], "/model/", "$SHOAL_MODEL/", 1)
		}
		ended := run(t, r.client, pod, true)
		if got := logs(t, r.client, pod); ended.Status.Phase != corev1.PodSucceeded || sixteenWords.FindString(got) != r.answer {
			t.Fatalf("%s generated %q, want %q\n%s", name, got, r.answer, describe(r.client, pod))
		}
	}
	return r.run("kubectl", "get", "mdist", "--output=custom-columns=NAME:.metadata.name,REVISION:.status.revision,DIGEST:.status.digest")
}
