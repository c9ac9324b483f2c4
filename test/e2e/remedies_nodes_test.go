package e2e

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/testkit/remedy"
)

// TestRemediesForNodes is like TestReportedRemedies, for containerd, for Pods' volumes, and for where Shoal's Pods run.
func TestRemediesForNodes(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	u := newFirstUser(t, 2)
	u.prepare()
	u.install(nil)
	u.followSteps(t, []remedyStep{
		{"hosts", firstUser.followHostsFolder},
		{"engine", firstUser.followEngineImage},
		{"selection", firstUser.followSelection},
		{"placement", firstUser.followMirrorPlacement},
		{"webhook", firstUser.followWebhook},
	})
}

// followHostsFolder: containerd's folder for registries is read-only. Then a file there redirects a registry.
func (u firstUser) followHostsFolder(user *remedy.User) {
	onNodes := func(script string) {
		for _, n := range u.cluster.Nodes {
			u.run(n.Inside("/bin/sh", "-ec", script)...)
		}
	}
	// The peers read this file. containerd would only read it at its next start.
	onNodes(`mkdir /etc/locked; mount -t tmpfs -o ro locked /etc/locked
sed -i s,/etc/containerd/certs.d,/etc/locked, /etc/containerd/config.toml`)
	u.run("kubectl", "rollout", "restart", "daemonset/shoal-peer", "-n", shoalNS) // new Pods see the mount
	user.Follow("set peer.containerd.configure=false")
	user.Upgrade("--set=peer.containerd.configure=true")
	const otherFolder = "set config_path in containerd's configuration to a writable folder"
	user.Await(otherFolder)
	onNodes("sed -i s,/etc/locked,/etc/containerd/certs.d, /etc/containerd/config.toml")
	user.AwaitNo(otherFolder)

	onNodes(`mkdir -p /etc/containerd/certs.d/other.test
echo 'server = "https://elsewhere.test"' >/etc/containerd/certs.d/other.test/hosts.toml`)
	user.Follow("list them in peer.containerd.registries", `peer.containerd.registries=["docker.io"]`)
}

// followEngineImage: a model preloads a private image, which needs all of the peer's values for containerd.
func (u firstUser) followEngineImage(user *remedy.User) {
	t, node := u.t, u.cluster.Nodes[1]
	server := tokens{Users: map[string]string{"alice": "secret"}, May: map[string][]string{"alice": {"team/engine"}}}
	private, err := u.world.AddRegistry(t.Context(), "private", server.prepare(t, false))
	must(t, err)
	server.start(t, private)
	must(t, node.Trust(within(t), private))
	allowPlainTokens(t, node)
	for _, n := range u.cluster.Nodes {
		u.run(n.Inside("mkdir", "-p", "/run/earlier")...)
	}
	u.run("kubectl", "create", "secret", "docker-registry", "alice", "--docker-server="+private.Host,
		"--docker-username=alice", "--docker-password=secret")
	user.Upgrade("--set=peer.containerd.enabled=false,peer.containerd.restore=true",
		fmt.Sprintf(`--set-json=mirror.reach={%q: "http://%s"}`, private.Host, private.Host))
	user.Upgrade("--set=peer.containerd.restore=false,peer.containerd.socket=/run/earlier/containerd.sock")
	e := &engines{installation: u.installation}
	e.preload("first-v1", node.Name, "alice", e.push(private, 1<<10))

	user.Follow("set peer.containerd.enabled", "peer.containerd.enabled=true")
	user.Follow("check the Helm value peer.containerd.socket", "peer.containerd.socket=/run/containerd/containerd.sock")
	user.Follow("check peer.containerd.configure, peer.containerd.registries", fmt.Sprintf("peer.containerd.registries=[%q]", private.Host))
	u.awaitCondition("first-v1", "Preloaded", "True")
}

// followSelection: a volume's selector matches more models than a peer shows.
func (u firstUser) followSelection(user *remedy.User) {
	t := u.t
	user.Upgrade("--set=peer.maxSelectedModels=1")
	sums := map[string]string{}
	for _, name := range []string{"a", "b"} {
		adapter, sum := newAdapter(name, "Acme/first", 1<<10)
		u.hub.Commit("Acme/"+name, adapter.files)
		u.run("bin/shoal", "distribute", "hf://Acme/"+name)
		u.run("kubectl", "label", "mdist", name+"-v1", "for=tiny")
		sums[name+"-v1"] = sum
	}
	server := run(t, u.client, adapterWatcher(), false)
	user.Follow("the chart's value peer.maxSelectedModels", "peer.maxSelectedModels=2")
	u.sees(server, sums)
	u.run("kubectl", "delete", "pod", server.Name, "--now")
}

// followMirrorPlacement: no node has the label that the mirror selects.
func (u firstUser) followMirrorPlacement(user *remedy.User) {
	user.Upgrade("--set=mirror.nodeSelector.nodegroup=wrong")
	u.expect(user.Shell(user.Command("kubectl describe pods -A")), string(corev1.PodPending), "nodegroup=wrong")
	user.Follow("correct the Helm values mirror.nodeSelector", `mirror.nodeSelector={"nodegroup": "dev"}`)
}

// followWebhook: somebody has deleted the webhook's configuration.
func (u firstUser) followWebhook(user *remedy.User) {
	user.Upgrade("--set=steering.webhook=true")
	u.run("kubectl", "delete", "mutatingwebhookconfiguration", "shoal-steering")
	user.Follow("its configuration cannot be read: run helm upgrade")
}
