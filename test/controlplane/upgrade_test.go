package controlplane

import (
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/s3test"
)

// firstRelease has files of release 0.0.1, unchanged: its CRDs, and the accounts of its hub.
const firstRelease = "testdata/4ace467"

// adopt are the flags with which CHANGELOG.md lets Helm take over what kubectl has created.
var adopt = []string{"--take-ownership", "--force-conflicts"}

// firstObjects use every field that has another name today.
const firstObjects = `
{apiVersion: ack.alibabacloud.com/v1alpha1, kind: ModelDistribution, metadata: {name: stored}, spec: {modelName: stored, modelVersion: v1,
  modelSource: {s3: {region: us-east-1, bucket: models, prefix: qwen/v1, endpoint: %[1]q, secret: minio}},
  targets: {registries: [{registry: %[2]s, namespace: qwen, secret: push-secret, options: {type: Generic}}],
    clusters: {allClusters: true, preloadConfig: {nodes: 1}}}}}
---
{apiVersion: ack.alibabacloud.com/v1alpha1, kind: ModelDistribution, metadata: {name: copied}, spec: {modelName: copied, modelVersion: v1,
  modelSource: {registry: {reference: "%[2]s/qwen/stored:v1", secret: push-secret}}, paused: true,
  targets: {registries: [{registry: %[2]s, namespace: qwen, secret: push-secret, options: {type: Generic}}]}}}
---
{apiVersion: shoal.dev/v1alpha1, kind: ModelReplica, metadata: {name: default.gone, labels: {shoal.dev/hub: first}}, spec: {
  modelName: gone, modelVersion: v1, reference: "%[2]s/qwen/gone@%[3]s", bytes: 1, volume: CSI, claimName: gone, namespaces: [default],
  pullSecret: default.gone.pull, preloadConfig: {nodes: 1}}}
---
{apiVersion: ack.alibabacloud.com/v1alpha1, kind: ModelDistribution, metadata: {name: gone}, spec: {modelName: gone, modelVersion: v1,
  modelSource: {s3: {region: us-east-1, bucket: models, endpoint: %[1]q}}, paused: true,
  targets: {registries: [{registry: %[2]s, namespace: qwen, secret: push-secret, options: {type: Generic}}],
    clusters: {allClusters: true, preloadConfig: {nodes: 1}}}}}
---
{apiVersion: v1, kind: Secret, metadata: {name: default.gone.pull, namespace: shoal-system, labels: {shoal.dev/hub: first}},
  type: kubernetes.io/dockerconfigjson, stringData: {.dockerconfigjson: "{}"}}
`

func (s *server) applyText(t *testing.T, objects string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "objects.yaml")
	writeFile(t, file, objects)
	s.kubectl(t, "apply", "--validate=strict", "-f", file)
}

// TestObjectsOfFirstRelease: objects that were stored under the CRDs of release 0.0.1 mean the same
// after Helm has adopted and upgraded these CRDs.
func TestObjectsOfFirstRelease(t *testing.T) {
	s := newBareSurroundings(t)
	s.server.kubectl(t, "apply", "--server-side", "-f", firstRelease+"/crds", "-f", firstRelease+"/hub.yaml")
	s.server.kubectl(t, "wait", "--for=condition=Established", "crd", "--all")

	files := modelFiles(1, 1000)
	store := s3test.New(s3test.Config{Keys: map[string]buckettest.Key{"minio": {Secret: "minio123"}}})
	for name, content := range files {
		store.Put("models", "qwen/v1/"+name, s3test.Bytes(content))
	}
	store.Put("models", "outside-the-prefix", s3test.Bytes([]byte("x")))
	web := httptest.NewServer(store)
	defer web.Close()
	s.server.secret(t, "minio", "Opaque", map[string]string{"AWS_ACCESS_KEY_ID": "minio", "AWS_SECRET_ACCESS_KEY": "minio123"})
	s.server.pushSecret(t, "push-secret", pushUser, pushPass)
	objects := fmt.Sprintf(firstObjects, web.URL, hangzhou, digest)
	s.server.applyText(t, objects)
	s.server.kubectl(t, "patch", "modeldistribution", "gone", "--subresource=status", "--type=merge", "-p", fmt.Sprintf(`{"status": {
"phase": "Preloading", "digest": %q, "summary": {"warm": "0/1"}, "clusters": [{"name": "hub", "replica": "default.gone"}]}}`, digest))

	if out, err := helm(t, s.server.kubeconfig, append([]string{"install", "shoal", chart, "--namespace", shoalNS}, adopt...)...); err != nil {
		t.Fatal(out, err)
	}
	await(t, func() string { // the API server uses a changed CRD after a moment
		if table := s.server.kubectl(t, "get", "modeldistributions"); !strings.Contains(table, "IN MEMORY") {
			return table
		}
		return ""
	})
	if got := s.server.kubectl(t, "get", "modeldistribution/gone", "-o", "jsonpath={.status.phase}"); got != "Preloading" {
		t.Errorf("the stored status is %q", got)
	}
	s.server.applyText(t, objects) // the files of that release can still be applied
	s.account = s.server.account(t, "shoal-controller")
	s.start(append(s.startNodes("n1", "n2"), "--hub-id", "first")...)

	md := s.server.until(t, "stored", "Preloaded", isTrue(v1alpha1.ConditionPreloaded))
	s.holds(hangzhou, "qwen/stored", "v1", files)
	if got := s.server.kubectl(t, "get", "modeldistribution/stored", "-o", "jsonpath={.status.summary.preloaded}"); got != "1/1" {
		t.Errorf("one of two nodes should preload it, and the summary says %q", got)
	}
	if got := s.server.kubectl(t, "get", "modelreplica", "default.stored", "-o", "jsonpath={.spec.preloadConfig.nodeCount}"); got != "1" {
		t.Errorf("the replica's nodeCount is %s", got)
	}
	s.server.kubectl(t, "patch", "modeldistribution", "copied", "--type=merge", "-p", `{"spec":{"paused":false}}`)
	if copied := s.server.until(t, "copied", "Synced", isTrue(v1alpha1.ConditionSynced)); copied.Status.Digest != md.Status.Digest {
		t.Errorf("the copy is %s, and its source %s", copied.Status.Digest, md.Status.Digest)
	}
	await(t, func() string {
		events := s.server.kubectl(t, "get", "events")
		if !strings.Contains(events, "s3.prefix is deprecated: rename it to path; spec.targets.registries[0].registry is deprecated") {
			return "no event names the new fields:\n" + events
		}
		return ""
	})

	const immutable = "what it was read from cannot change"
	judge(t, s.server.distributions(), "stored", []change{
		{"the new name", `spec: {modelSource: {s3: {prefix: null, path: qwen/v1}}}`, ""},
		{"another prefix", `spec: {modelSource: {s3: {prefix: qwen/v2}}}`, immutable},
		{"two counts", `spec: {targets: {clusters: {preloadConfig: {nodeCount: 2}}}}`, "nodes is an earlier name of nodeCount"},
		{"one host by two names", `spec: {targets: {registries: [{host: a, options: {type: Generic}}, {registry: a, options: {type: Generic}}]}}`, "the same place"},
	})
	judge(t, s.server.distributions(), "copied", []change{
		{"the new name", `spec: {modelSource: {registry: null, image: {reference: "` + hangzhou + `/qwen/stored:v1"}}}`, ""},
		{"another image", `spec: {modelSource: {registry: {reference: "` + hangzhou + `/qwen/stored:v2"}}}`, immutable},
	})

	// That release copied the login for pushing into clusters.
	s.server.kubectl(t, "delete", "modeldistribution", "gone")
	if secrets := s.server.kubectl(t, "get", "secrets", "--namespace", shoalNS); strings.Contains(secrets, ".pull") {
		t.Errorf("the Secret of the deleted model stays:\n%s", secrets)
	}
}

// startNodes starts a region with some nodes, and returns the flags for its controller.
func (s *surroundings) startNodes(nodes ...string) []string {
	t, dir := s.t, s.t.TempDir()
	s.shoal("certs", "init", filepath.Join(dir, "ca"))
	issue := func(role string) string {
		s.shoal("certs", "issue", filepath.Join(dir, "ca"), filepath.Join(dir, role), role)
		return filepath.Join(dir, role)
	}
	tracker := "https://" + s.daemon("tracker", "tracker", "--listen", "127.0.0.1:0", "--certs", issue("tracker"))
	login := filepath.Join(dir, "pull.json")
	writeFile(t, login, dockerConfig(pushUser, pushPass))
	mirror := "https://" + s.daemon("mirror", "mirror", "--listen", "127.0.0.1:0", "--certs", issue("mirror"),
		"--dir", filepath.Join(dir, "blobs"), "--tracker", tracker,
		"--upstream", fmt.Sprintf("{name: %s, address: 'http://%s', credentials: %s}", hangzhou, s.members[hangzhou].Addr(), login))
	for i, n := range nodes {
		s.daemon("swarm", "peer", "--name", n, "--listen", fmt.Sprintf("127.0.0.%d:0", i+2), "--certs", issue("node/"+n),
			"--dir", filepath.Join(dir, n), "--tracker", tracker, "--mirror", mirror, "--no-yield")
		s.server.apply(t, map[string]any{"apiVersion": "v1", "kind": "Node", "metadata": map[string]any{"name": n}})
		s.server.driver(t, n) // there is no kubelet that would register it
	}
	return []string{"--tracker", tracker, "--certs", issue("controller")}
}

// TestChartAdoptsOnlyItsOwn: a CRD that differs from that of release 0.0.1 is another product's.
func TestChartAdoptsOnlyItsOwn(t *testing.T) {
	t.Parallel()
	s := newBareServer(t)
	first, err := os.ReadFile(firstRelease + "/crds/ack.alibabacloud.com_modeldistributions.yaml")
	if err != nil {
		t.Fatal(err)
	}
	s.applyText(t, strings.Replace(string(first), "  paused:", "  suspended:", 1))
	install := append([]string{"install", "shoal", chart, "--namespace", shoalNS, "--create-namespace"}, adopt...)
	if out, err := helm(t, s.kubeconfig, install...); err == nil || !strings.Contains(out, "belongs to another product") {
		t.Errorf("%v\n%s", err, out)
	}
}
