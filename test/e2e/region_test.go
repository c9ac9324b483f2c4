package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
)

// full enables all tests. Without it, those of the main path, of access and of deletion run.
var full = os.Getenv("SHOAL_E2E") == "full"

// TestSharedRegion: two clusters share a tracker, a mirror and a certificate authority. Certificates are valid for two minutes.
// While a slow transfer runs, each is renewed several times, and the authority is replaced.
func TestSharedRegion(t *testing.T) {
	if !full {
		t.Skip("it takes a quarter of an hour: run make e2e-full")
	}
	overlapFirst(t) // its transfer takes minutes, so other tests do not make it lose the race
	w := newWorld(t)
	s := newSample(t, 16<<20, nil)
	c1, client1 := addCluster(t, w, "one", 2)
	c2, client2 := addCluster(t, w, "two", 1)
	one, two := newInstallation(t, c1, client1), newInstallation(t, c2, client2)
	contexts := joinContexts(t, map[string]*cluster.Cluster{"one": c1, "two": c2})
	shoal := func(args ...string) string {
		return one.run(append([]string{"env", "KUBECONFIG=" + contexts, "bin/shoal"}, args...)...)
	}

	certs := t.TempDir()
	authority := func(name string) {
		shoal("certs", "init", filepath.Join(certs, name))
		for _, i := range []*installation{one, two} {
			made := i.run("kubectl", "--namespace", shoalNS, "create", "secret", "tls", "region-ca", "--dry-run=client", "--output=yaml",
				"--cert="+filepath.Join(certs, name, "ca.crt"), "--key="+filepath.Join(certs, name, "ca.key"))
			i.apply(made)
		}
	}
	for _, i := range []*installation{one, two} {
		i.prepare()
	}
	authority("first")
	s.secrets(one)
	const rate = 110 << 10 // the transfer takes eleven minutes
	certificates := map[string]any{"existingCA": "region-ca", "life": "2m"}
	one.install(map[string]any{
		"certificates": certificates,
		"cluster":      map[string]any{"name": "one", "region": "cn-hangzhou"},
		"region":       map[string]any{"service": map[string]any{"type": "NodePort"}},
		"hub":          map[string]any{"reach": s.reach},
		"mirror":       map[string]any{"upstreams": []any{map[string]any{"name": hangzhouHost, "address": s.reach[hangzhouHost], "secret": "pull", "rate": fmt.Sprint(rate)}}},
	})
	port := func(service string) string {
		return fmt.Sprintf("https://%s:%s", c1.Nodes[0].IP, one.run("kubectl", "--namespace", shoalNS, "get", "service", service, "--output=jsonpath={.spec.ports[0].nodePort}"))
	}
	two.install(map[string]any{
		"certificates": certificates, "hub": map[string]any{"enabled": false},
		"cluster": map[string]any{"name": "two", "region": "cn-hangzhou"},
		"region":  map[string]any{"tracker": port("shoal-tracker"), "mirror": port("shoal-mirror-0")},
	})
	t.Logf("%s", shoal("cluster", "add", "two", "--context", "two", "--hub-context", "one", "--region", "cn-hangzhou"))
	t.Logf("%s", shoal("cluster", "list", "--hub-context", "one"))

	// The example's model is for all clusters, and the other model only for cluster two.
	one.run("kubectl", "apply", "--filename", "examples/modeldistribution.yaml")
	one.apply(fmt.Sprintf(`{apiVersion: ack.alibabacloud.com/v1alpha1, kind: ModelDistribution, metadata: {name: only-two}, spec: {
modelName: only-two, modelVersion: v1,
modelSource: {oss: {region: cn-hangzhou, bucket: %s, endpoint: %s, path: /%s, secret: access}, include: [config.json]},
targets: {registries: [{namespace: qwen, secret: push-secret, options: {type: ACR, instanceId: cri-xxxxx, instanceName: model-distribution, region: cn-hangzhou}}],
clusters: {names: [two], preloadConfig: {nodeSelector: {nodegroup: dev}, tier: Disk}}}}}`, sampleBucket, ossHost, sampleFolder))
	// Synced comes later: the copy to the second registry waits for the download.
	one.run("kubectl", "wait", "--for=condition=Packaged", "modeldistribution/"+sampleName, "--timeout=3m")
	started := time.Now()

	renewals := func(i *installation, component string) int {
		return strings.Count(i.run("kubectl", "--namespace", shoalNS, "logs", "--selector=app.kubernetes.io/component="+component, "--tail=-1"), `"msg":"got a certificate"`)
	}
	patient, cancel := context.WithTimeout(t.Context(), 20*time.Minute)
	defer cancel()
	await := func(what string, ok func() bool) {
		t.Helper()
		if err := wait.PollEvery(patient, 5*time.Second, func(context.Context) error {
			if !ok() {
				return errors.New("not yet: " + what)
			}
			return nil
		}); err != nil {
			t.Fatalf("%v\n%s", err, one.state())
		}
		t.Logf("%s after %s", what, time.Since(started).Round(time.Second))
	}
	complete := func() bool {
		return one.run("kubectl", "get", "modeldistribution", sampleName, `--output=jsonpath={.status.conditions[?(@.type=="Preloaded")].status}`) == "True"
	}
	await("three renewals", func() bool {
		return renewals(two, "peer") >= 4 && renewals(one, "tracker") >= 4 && renewals(one, "mirror") >= 4
	})
	if complete() {
		t.Error("the transfer ended before the third renewal")
	}
	trusted := func(i *installation) string {
		return i.run("kubectl", "--namespace", shoalNS, "get", "configmap", "shoal-ca", `--output=jsonpath={.data.ca\.crt}`)
	}
	authority("second")
	second, err := os.ReadFile(filepath.Join(certs, "second", "ca.crt"))
	if err != nil {
		t.Fatal(err)
	}
	await("another authority", func() bool { return trusted(one) == string(second) && trusted(two) == string(second) })
	if complete() {
		t.Error("the transfer ended before the authority was replaced")
	}
	await("all nodes have the model", complete)
	one.run("kubectl", "wait", "--for=condition=Synced", "modeldistribution/"+sampleName, "--timeout=3m")
	for _, i := range []*installation{one, two} {
		i.holds(s, sampleName)
		if restarts := i.run("kubectl", "--namespace", shoalNS, "get", "pods", "--output=jsonpath={.items[*].status.containerStatuses[*].restartCount}"); strings.Trim(restarts, "0 ") != "" {
			t.Errorf("restarts: %s", restarts)
		}
		for _, n := range i.cluster.Nodes {
			models, err := n.Run(within(t), "ls", "/var/lib/shoal/models/by-name")
			if has := strings.Contains(models, "default.only-two"); err != nil || has != (i == two) {
				t.Errorf("%s has the models %q, %v", n.Name, models, err)
			}
		}
	}
}

// joinContexts writes one kubeconfig with a context for each cluster. The context has the cluster's name.
func joinContexts(t testing.TB, clusters map[string]*cluster.Cluster) (file string) {
	t.Helper()
	files := map[string]string{}
	for name, c := range clusters {
		files[name] = c.Kubeconfig(cluster.Admin)
	}
	return joinKubeconfigs(t, files)
}

// joinKubeconfigs is joinContexts for the files of the clusters.
func joinKubeconfigs(t testing.TB, files map[string]string) (file string) {
	t.Helper()
	all := clientcmdapi.NewConfig()
	for name, from := range files {
		one, err := clientcmd.LoadFromFile(from)
		if err != nil {
			t.Fatal(err)
		}
		context := one.Contexts[one.CurrentContext]
		all.Clusters[name], all.AuthInfos[name] = one.Clusters[context.Cluster], one.AuthInfos[context.AuthInfo]
		all.Contexts[name] = &clientcmdapi.Context{Cluster: name, AuthInfo: name}
	}
	file = filepath.Join(t.TempDir(), "kubeconfig")
	if err := clientcmd.WriteToFile(*all, file); err != nil {
		t.Fatal(err)
	}
	return file
}
