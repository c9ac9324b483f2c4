package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/test/cluster"
)

// TestRemediesForBuiltInRegistry follows the doctor's advice for four faults. At first, the built-in registry is off.
// Then it has no volume, and then its volume is too small. At last, its node has no peer.
func TestRemediesForBuiltInRegistry(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	u := newFirstUser(t, 2)
	u.prepare()
	withPeer, other := u.cluster.Nodes[0], u.cluster.Nodes[1]
	importReader(t, withPeer)
	u.install(map[string]any{
		"member":   map[string]any{"enabled": false},
		"registry": map[string]any{"enabled": false, "keepFree": "1MiB", "storage": map[string]any{"size": "16Mi"}},
	})
	user, model := u.operator(), newModel("first", 32<<20)
	u.hub.Commit("Acme/first", model.files)
	u.run("kubectl", "apply", "--filename", u.printed("hf://Acme/first"))
	user.Follow("set the Helm value registry.enabled to true", "registry.enabled=true")

	u.apply(`{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: manual}, provisioner: example.com/none,
allowVolumeExpansion: true}`)
	u.addVolume("images", 16)
	user.Follow("nor peers: set the Helm value registry.storage.className", "registry.storage.className=manual")

	user.Run("raise the Helm value registry.storage.size", "registry.storage.size=1Gi")
	u.prints("1Gi", "get", "pvc", builtin.Name, "-n", shoalNS, "--output=jsonpath={.spec.resources.requests.storage}")
	u.run(withPeer.Inside("mount", "-o", "remount,size=1G", "/var/lib/images")...) // as the class's driver would
	user.AwaitNo("raise the Helm value registry.storage.size")
	u.awaitCondition("first-v1", "Synced", "True")

	on := func(workload string, n *cluster.Node) string {
		return fmt.Sprintf("%s.nodeSelector={%q: %q}", workload, corev1.LabelHostname, n.Name)
	}
	user.Upgrade("--set=member.enabled=true,registry.storage.className=", "--set-json="+on("peer", withPeer), "--set-json="+on("registry", other))
	u.run("kubectl", "delete", "pvc", builtin.Name, "-n", shoalNS)
	user.Follow("set the Helm values registry.nodeSelector", on("registry", withPeer))
	u.awaitCondition("first-v1", "Ready", "True")
	model.reads(t, u.client, reader("reader", withPeer.Name, claim("first-v1")))
}

// TestRemediesForMember: the hub's doctor names two values of another cluster. That is no member at first, and then
// has a wrong address for the tracker of the hub's region.
func TestRemediesForMember(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	u := newFirstUser(t, 1)
	second, client := addCluster(t, u.world, "two", 1)
	member, authority := newInstallation(t, second, client), t.TempDir()
	registry, err := u.world.AddRegistry(t.Context(), "plain", cluster.RegistryOptions{})
	must(t, err)
	u.run("bin/shoal", "certs", "init", authority)
	for name, i := range map[string]*installation{"one": u.installation, "two": member} {
		i.prepare()
		i.run("kubectl", "--namespace", shoalNS, "create", "secret", "tls", "region-ca",
			"--cert="+filepath.Join(authority, "ca.crt"), "--key="+filepath.Join(authority, "ca.key"))
		i.install(map[string]any{
			"certificates": map[string]any{"existingCA": "region-ca"}, "cluster": map[string]any{"name": name},
			"member": map[string]any{"enabled": i != member}, "region": map[string]any{"service": map[string]any{"type": "NodePort"}},
			"mirror": map[string]any{"reach": map[string]string{registry.Host: "http://" + registry.Host}},
		})
	}
	importReader(t, second.Nodes...)
	kubeconfig, err := os.ReadFile(second.Kubeconfig(cluster.Admin))
	must(t, err)
	u.apply(fmt.Sprintf(`{apiVersion: v1, kind: Secret, metadata: {name: two, namespace: %s,
labels: {sigs.k8s.io/multicluster-runtime-kubeconfig: "true"}}, stringData: {kubeconfig: %q}}`, shoalNS, kubeconfig))
	model := newModel("plain", 1<<10)
	u.hub.Commit("Acme/plain", model.files)
	u.apply(fmt.Sprintf(inPlainRegistry, u.hub.HuggingFace, registry.Host))

	user := u.advisee()
	user.Upgrade = member.operator().Upgrade
	if says := user.Await("does not know ModelReplicas").Says; strings.Count(says, "cluster two") != 1 {
		t.Errorf("want the cluster's name once: %s", says)
	}
	user.Follow("upgrade Shoal's chart there with member.enabled=true")
	user.Upgrade("--set=member.enabled=false") // the definitions stay
	user.Follow("set the Helm value member.enabled there", "member.enabled=true")
	u.awaitCondition("plain", "Ready", "True")

	address := func(service string) string {
		port := u.run("kubectl", "--namespace", shoalNS, "get", "service", service, "--output=jsonpath={.spec.ports[0].nodePort}")
		return fmt.Sprintf("https://%s:%s", u.cluster.Nodes[0].IP, port)
	}
	mirror := address("shoal-mirror-0")
	user.Upgrade("--set=region.tracker=" + mirror + ",region.mirror=" + mirror)
	user.Follow("correct the Helm value region.tracker", "region.tracker="+address("shoal-tracker"))
	u.awaitCondition("plain", "Healthy", "True")
	model.reads(t, client, reader("reader", "", claim("plain")))
}

// TestRemedyForUnlistedNamespace: a namespace is taken off the operator's list, and then the fleet's
// registry loses the image of its model.
func TestRemedyForUnlistedNamespace(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	c, client := addCluster(t, newWorld(t), "one", 1)
	i, source, storage := newInstallation(t, c, client), startModelHub(t), t.TempDir()
	host := runRegistry(t, registryserver.Config{
		Dir: storage, Listener: new(sample).listen(t), Users: map[string]string{pushUser: pushPassword},
	}).Addr().String()
	i.prepare()
	importReader(t, c.Nodes...)
	i.run("kubectl", "create", "namespace", "other")
	i.run("kubectl", "--namespace", shoalNS, "create", "secret", "docker-registry", "operator",
		"--docker-server", host, "--docker-username", pushUser, "--docker-password", pushPassword)
	reach := map[string]any{"reach": map[string]string{host: "http://" + host}}
	i.install(map[string]any{"hub": reach, "mirror": reach, "byName": map[string]any{
		"namespaces": []string{"default", "other"}, "huggingFaceEndpoint": source.HuggingFace,
		"registry": map[string]string{"prefix": host + "/fleet", "secret": "operator", "pullSecret": "operator"},
	}})
	i.awaitAdmission()
	model := newModel("first", 1<<10)
	source.Commit(fleetPublic, model.files)
	model.reads(t, client, annotated("default", "before", "hf://"+fleetPublic))
	awaitReady := func() { i.run("kubectl", "wait", "mdist", "--all", "--for=condition=Ready", "--timeout=3m") }
	awaitReady()

	user := i.operator()
	user.Upgrade("--set=byName.namespaces={other}")
	must(t, os.RemoveAll(storage+"/docker"))
	i.run("kubectl", "--namespace", shoalNS, "rollout", "restart", "deployment/shoal-controller") // it checks all images
	user.Follow("add it to Shoal's chart value byName.namespaces", `byName.namespaces=["default","other"]`)
	awaitReady()
	image := i.run("kubectl", "get", "mdist", claimOfHubModel(fleetPublic), "--output=jsonpath={.status.firstImage}")
	repo := repository(t, &cluster.Registry{Host: host}, strings.TrimPrefix(image, host+"/"), pushUser, pushPassword)
	i.await(func() error {
		_, err := repo.Resolve(within(t), repo.Reference.Reference)
		return err
	})
	i.awaitAdmission()
	model.reads(t, client, annotated("default", "after", "hf://"+fleetPublic))
}
