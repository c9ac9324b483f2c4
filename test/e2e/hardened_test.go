package e2e

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/test/cluster"
)

const strictValues = "--values=charts/shoal/platforms/strict.yaml"

// TestHardened follows the README with the values for strict clusters, on a control plane, an ordinary node and one
// with a taint for GPUs.
// Shoal gets no Secret of another namespace and no folder of containerd, and the control plane gets no peer.
func TestHardened(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	u := newFirstUser(t, 3)
	controlPlane, gpu := u.cluster.Nodes[0], u.cluster.Nodes[2]
	u.run("kubectl", "label", "node", controlPlane.Name, "node-role.kubernetes.io/control-plane=")
	u.run("kubectl", "taint", "node", controlPlane.Name, "node-role.kubernetes.io/control-plane:NoSchedule")
	u.run("kubectl", "taint", "node", gpu.Name, "nvidia.com/gpu=present:NoSchedule")
	before := map[*cluster.Node]string{}
	for _, n := range u.cluster.Nodes {
		before[n] = snapshot(t, n)
	}
	build, install, distribute, pod := readmeLines(t)
	u.follow(build)
	programs := cluster.Files{"/bin/find": "/usr/bin/find", "/bin/sha256sum": "/usr/bin/sha256sum"}
	importPrograms(t, "docker.io/library/busybox:1.37", programs, nil, u.cluster.Nodes...)
	model := newModel("strict", 8<<20)
	u.hub.Commit("Qwen/Qwen3-0.6B", model.files)
	t.Run("Probes", func(t *testing.T) { u.in(t).testStrictProbes() })

	u.follow([]string{install + " " + strictValues + " " + room, distribute, pod})
	u.run("kubectl", "wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/first-model", "--timeout=3m")
	read := u.run("kubectl", "logs", "first-model")
	for name, content := range model.files {
		u.expect(read, fmt.Sprintf("%x  /model/%s\n", sha256.Sum256(content), name))
	}
	u.run("kubectl", "delete", "pod", "first-model")

	t.Run("Peers", func(t *testing.T) { u.in(t).testStrictPeers(model) })
	t.Run("Doctor", func(t *testing.T) {
		u := u.in(t)
		u.isHealthy()
		out := u.run("bin/shoal", "doctor")
		t.Logf("$ shoal doctor\n%s", out)
		u.expect(out, "no wide right was found", "No problem was found.")
	})
	t.Run("Secrets", func(t *testing.T) { u.in(t).testStrictSecrets(model) })

	const images = "/var/lib/shoal/built-in-registry"
	registryNode := u.registryNode()
	u.expect(u.run("helm", "uninstall", "shoal", "--namespace", shoalNS, "--wait"), "restored: 2", "delete the folder "+images)
	u.run(registryNode.Inside("rm", "--recursive", images, "/var/lib/shoal/.shoal-peer")...) // the mark stays with them
	for n, was := range before {
		u.await(func() error {
			// A peer cannot remove the folder that it has mounted. This fails unless the folder is empty.
			const remove = "! test -e /var/lib/shoal || { find /var/lib/shoal; rmdir /var/lib/shoal; }"
			if _, err := n.Run(within(t), "/bin/sh", "-c", remove); err != nil {
				return err
			}
			if now := snapshot(t, n); now != was {
				return errors.New(n.Name + " is not what it was:\n" + difference(was, now))
			}
			return nil
		})
	}
}

// testStrictProbes: with their few folders, doctor's probes find no fault that is not there, and a wrong kubeletDir.
func (u firstUser) testStrictProbes() {
	probe := []string{"--probe", strictValues, "--values", u.file(map[string]any{"peer": map[string]any{"keepFree": "1GiB"}})}
	out := u.run(append([]string{"bin/shoal", "doctor", "--model-size=10MiB"}, probe...)...)
	u.t.Logf("$ shoal doctor --probe\n%s", out)
	u.expect(out, "between 2 probed nodes", "each node has room", "No problem was found.")
	wrong := u.file(map[string]any{"peer": map[string]any{"kubeletDir": "/data/kubelet"}})
	u.names(map[string][]string{"another kubelet folder": {"volumes", "/data/kubelet/pods", "peer.kubeletDir"}},
		append(probe, "--values", wrong)...)
}

// testStrictPeers: all nodes but the control plane preload the model, and their peers see nothing of containerd.
func (u firstUser) testStrictPeers(model *sample) {
	u.run("kubectl", "patch", "mdist", firstModel, "--type=merge", "--patch",
		`{"spec":{"targets":{"clusters":{"preloadConfig":{"tier":"Disk","nodeSelector":{"kubernetes.io/os":"linux"}}}}}}`)
	u.run("kubectl", "wait", "--for=jsonpath={.status.summary.preloaded}=2/2", "mdist/"+firstModel, "--timeout=1m")
	for k, n := range u.cluster.Nodes {
		id := u.run("kubectl", "get", "pods", "--namespace", shoalNS, "--selector=app.kubernetes.io/component=peer",
			"--field-selector=spec.nodeName="+n.Name, "--output=jsonpath={.items[*].status.containerStatuses[0].containerID}")
		if isControlPlane := k == 0; (id == "") != isControlPlane {
			u.t.Errorf("the peer of %s is %q", n.Name, id)
		}
		if id == "" {
			continue
		}
		// The image has no shell, so the node lists the files of the container.
		files := u.run(n.Inside("/bin/sh", "-ec", `
pid=$(ctr --namespace k8s.io tasks list | awk -v id="$0" '$1 == id { print $2 }')
cd "/proc/${pid:?}/root"
find . -ignore_readdir_race \( -path ./proc -o -path ./sys \) -prune -o -print`, strings.TrimPrefix(id, "containerd://"))...)
		for name := range model.files {
			u.expect(files, "/"+name+"\n")
		}
		for _, path := range []string{"/etc/containerd", "/var/lib/containerd", "/run/containerd/containerd.sock"} {
			u.run(n.Inside("test", "-e", path)...)
			if strings.Contains(files, path) {
				u.t.Errorf("the peer of %s sees %s", n.Name, path)
			}
		}
	}
}

// testStrictSecrets: no account of Shoal gets a Secret of a namespace, until the value that the status names allows it.
func (u firstUser) testStrictSecrets(model *sample) {
	u.run("kubectl", "create", "namespace", "team")
	for _, namespace := range []string{"team", "default"} {
		u.run("kubectl", "create", "secret", "generic", "hub", "--namespace", namespace, "--from-literal=token="+modelhubtest.Token)
	}
	refused := func(namespace string) {
		accounts := u.run("kubectl", "get", "serviceaccounts", "--namespace", shoalNS, "--output=jsonpath={.items[*].metadata.name}")
		u.expect(accounts, "shoal-controller", "shoal-peer", "shoal-hub")
		for account := range strings.FieldsSeq(accounts) {
			as := "--as=system:serviceaccount:" + shoalNS + ":" + account
			for _, secrets := range []string{"secret/hub", "secrets"} {
				out, err := u.command(within(u.t), "kubectl", "get", secrets, "--namespace", namespace, as).CombinedOutput()
				if err == nil || !strings.Contains(string(out), "Forbidden") {
					u.t.Errorf("%s gets %s of %s: %v: %s", account, secrets, namespace, err, out)
				}
			}
		}
	}
	refused("team")
	u.hub.Commit("team/gated", model.files)
	const fix = "add team to the Helm value hub.secretNamespaces"
	u.expect(u.fails("bin/shoal", "distribute", "hf://team/gated", "--namespace=team", "--secret=hub"), fix)
	u.awaitCondition("team/gated-v1", "SourceResolved", "False", fix)

	u.upgrade(map[string]any{"hub": map[string]any{"secretNamespaces": []string{"team"}}})
	u.awaitCondition("team/gated-v1", "Ready", "True")
	refused("default")
}
