package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/remedy"
	"github.com/shoal-project/shoal/test/cluster"
)

// TestReportedRemedies follows remedies that shoal doctor passes on from peers, mirrors and the statuses of models.
// Each one is an upgrade of an installation that has models.
func TestReportedRemedies(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	u := newFirstUser(t, 2)
	u.prepare()
	u.install(nil)
	u.followSteps(t, []remedyStep{
		{"containerd", firstUser.followContainerd},
		{"ports", firstUser.followPorts},
		{"kubelet", firstUser.followKubelet},
		{"upstream", firstUser.followUpstream},
		{"reserve", firstUser.followReserve},
		{"mirror", firstUser.followMirrorVolume},
		{"registry", firstUser.followRegistryVolume},
	})
}

// remedyStep causes faults, and follows the remedies for them.
type remedyStep struct {
	name   string
	follow func(firstUser, *remedy.User)
}

// followSteps preloads the model first-v1. After each step, Pods have to get that model and a new one.
func (u firstUser) followSteps(t *testing.T, steps []remedyStep) {
	importReader(t, u.cluster.Nodes...)
	first := newModel("first", 1<<20)
	u.hub.Commit("Acme/first", first.files)
	u.run("bin/shoal", "distribute", "hf://Acme/first", "--preload")
	for _, step := range steps {
		passed := t.Run(step.name, func(t *testing.T) {
			u := u.in(t)
			step.follow(u, u.operator())

			model := newModel(step.name, 1<<10)
			u.hub.Commit("Acme/"+step.name, model.files)
			u.run("bin/shoal", "distribute", "hf://Acme/"+step.name, "--preload")
			model.reads(t, u.client, reader(step.name, u.cluster.Nodes[0].Name, claim(step.name+"-v1")))
			first.reads(t, u.client, reader("first-"+step.name, u.cluster.Nodes[1].Name, claim("first-v1")))
			u.isHealthy()
		})
		if !passed {
			return // the fault may still be there
		}
	}
}

// operator returns a user who follows shoal doctor after the installation.
func (i *installation) operator() *remedy.User {
	user := i.advisee()
	user.Upgrade = func(flags ...string) {
		i.run(append([]string{"helm", "upgrade", "shoal", "charts/shoal", "-n", shoalNS, "--reset-then-reuse-values"}, flags...)...)
		// Until then, the doctor may lack a finding only because a Pod has not reported yet.
		i.run("kubectl", "rollout", "status", "-n", shoalNS, "daemonset,deployment", "--timeout=5m")
	}
	return user
}

func (u firstUser) followContainerd(user *remedy.User) {
	user.Upgrade("--set=peer.containerd.configFile=/etc/k3s/config.toml,peer.containerd.configPath=/etc/unread")
	user.Follow("name it in peer.containerd.configFile", "peer.containerd.configFile=/etc/containerd/config.toml")
	user.Follow("remove peer.containerd.configPath", "peer.containerd.configPath=")
	u.isHealthy()

	user.Upgrade("--set=peer.containerd.configFile=/etc/crio/missing.toml")
	user.Follow("such as those with CRI-O, set peer.containerd.configure=false")
}

// followPorts: another program on a node has the ports for gossip and for containerd.
func (u firstUser) followPorts(user *remedy.User) {
	for _, address := range []string{"0.0.0.0:7085", "127.0.0.1:7083"} {
		taken, err := u.cluster.Nodes[0].Listen(u.t.Context(), address)
		must(u.t, err)
		u.t.Cleanup(func() { must(u.t, taken.Close()) })
	}
	user.Upgrade("--set=peer.gossip.apiPort=7085,peer.extraArgs={--containerd-listen=127.0.0.1:7083}",
		"--set=peer.containerd.configure=true,peer.containerd.configFile=")
	user.Follow("the Helm values peer.gossip.port and peer.gossip.apiPort", "peer.gossip.apiPort=7086")
	user.Await("give the peer another --containerd-listen")
	user.Upgrade("--set=peer.extraArgs={--containerd-listen=127.0.0.1:7084}")
	u.isHealthy()

	user.Upgrade("--set=peer.extraArgs={--containerd-listen=127.0.0.1:7083}")
	user.Await("the peer cannot listen for containerd")
	user.Follow("set peer.containerd.configure=false")
}

func (u firstUser) followKubelet(user *remedy.User) {
	for _, n := range u.cluster.Nodes {
		u.run(n.Inside("mkdir", "-p", "/var/lib/earlier-kubelet/pods")...)
	}
	user.Upgrade("--set=peer.kubeletDir=/var/lib/earlier-kubelet")
	user.Follow("set peer.kubeletDir in the chart", "peer.kubeletDir=/var/lib/kubelet")
}

// followUpstream: a model's registry speaks plain HTTP.
func (u firstUser) followUpstream(user *remedy.User) {
	registry, err := u.world.AddRegistry(u.t.Context(), "plain", cluster.RegistryOptions{})
	must(u.t, err)
	u.hub.Commit("Acme/plain", newModel("plain", 1<<10).files)
	u.apply(fmt.Sprintf(inPlainRegistry, u.hub.HuggingFace, registry.Host))
	const words = "to the list in the Helm value mirror.upstreams"
	_, advice, _ := strings.Cut(user.Await(words).Says, "add {")
	entry, _, _ := strings.Cut(advice, "} "+words)
	entry = strings.NewReplacer("name: ", `"name": `, "address: ", `"address": `).Replace(entry) // from YAML to JSON
	user.Follow(words, "mirror.upstreams=[{"+entry+"}]")
	u.run("kubectl", "wait", "--for=condition=Preloaded", "mdist/plain", "--timeout=3m")
	u.run("kubectl", "delete", "mdist", "plain")
}

const inPlainRegistry = `{apiVersion: ack.alibabacloud.com/v1alpha1, kind: ModelDistribution, metadata: {name: plain}, spec: {
modelName: plain, modelVersion: v1, modelSource: {huggingFace: {model: Acme/plain, endpoint: %q}}, targets: {
registries: [{host: %q, namespace: models, insecure: true, options: {type: Generic}}],
clusters: {allClusters: true, preloadConfig: {nodeSelector: {nodegroup: dev}}}}}}`

// followReserve: the reserve is larger than the disk, first for the built-in registry and then for the mirror.
func (u firstUser) followReserve(user *remedy.User) {
	user.Upgrade("--set=registry.keepFree=900TiB")
	u.awaitArgument("shoal-registry-0", "--keep-free=900TiB")
	u.hub.Commit("Acme/waiting", newModel("waiting", 1<<20).files)
	u.run("kubectl", "apply", "--filename", u.printed("hf://Acme/waiting"))
	user.Follow("lower registry.keepFree", "registry.keepFree=1GiB")
	u.awaitCondition("waiting-v1", "Ready", "True")

	user.Upgrade("--set=peer.keepFree=900TiB")
	user.Follow("the Helm value peer.keepFree, if the mirror has no volume", "peer.keepFree=1GiB")
}

// awaitArgument waits until one of Shoal's Pods runs with an argument.
func (u firstUser) awaitArgument(pod, argument string) {
	u.await(func() error {
		got := u.run("kubectl", "get", "pod", pod, "-n", shoalNS, "--ignore-not-found", "--output=jsonpath={..args} {.status.phase}")
		if !containsAll(got, []string{argument, "Running"}) {
			return fmt.Errorf("%s does not run with %s: %s", pod, argument, got)
		}
		return nil
	})
}

// addVolume adds a PersistentVolume of the class `manual` on the first node. Its disk has exactly this size.
func (u firstUser) addVolume(name string, mebibytes int) {
	node, dir := u.cluster.Nodes[0], "/var/lib/"+name
	u.run(node.Inside("/bin/sh", "-ec", fmt.Sprintf("mkdir %s; mount -t tmpfs -o size=%dM,mode=0777 disk %[1]s", dir, mebibytes))...)
	u.apply(fmt.Sprintf(`{apiVersion: v1, kind: PersistentVolume, metadata: {name: %s}, spec: {storageClassName: manual,
capacity: {storage: %dMi}, accessModes: [ReadWriteOnce], hostPath: {path: %s}, nodeAffinity: {required: {nodeSelectorTerms: [
{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [%s]}]}]}}}}`, name, mebibytes, dir, node.Name))
}

// followMirrorVolume: the mirror has no volume, then one that no class makes, then one that is too small.
func (u firstUser) followMirrorVolume(user *remedy.User) {
	u.addVolume("small", 48)
	u.addVolume("large", 4096)
	user.Upgrade("--set=mirror.extraArgs={--keep-free=900TiB}")
	user.Run("then set the Helm value mirror.storage.size", "mirror.storage.size=48Mi")
	user.Run("then correct the Helm values under mirror.storage", "mirror.storage.className=manual")
	user.Upgrade("--set-json=mirror.extraArgs=[]")
	user.Await("of which 1024 MiB have to stay free")
	user.Follow("then set the Helm value mirror.storage.size", "mirror.storage.size=4Gi")
}

// followRegistryVolume: the built-in registry moves to a class that has no volume of the size that it asks for.
func (u firstUser) followRegistryVolume(user *remedy.User) {
	u.addVolume("images", 2048)
	user.Upgrade("--set=registry.storage.className=manual,registry.storage.size=1Ti")
	user.Follow("to get a new one, run kubectl delete pvc")
	user.Follow("For another size, set the Helm value registry.storage.size", "registry.storage.size=2Gi")
	u.run("kubectl", "wait", "--for=condition=Ready", "mdist", "--all", "--timeout=5m")
}
