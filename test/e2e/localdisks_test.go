package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/charts"
	"github.com/shoal-project/shoal/test/cluster"
)

const (
	eksValues = "charts/shoal/platforms/eks.yaml"
	// In this release, that file has the peer.dir besideContainerd. In this tree, it has insideContainerd.
	besideRelease, besideVersion = "2e6de12", "v0.2.0"
	besideContainerd             = "/mnt/k8s-disks/0/shoal"
	insideContainerd             = "/var/lib/containerd/shoal"
)

// localDisks is a cluster whose node has containerd on a bind mount of another disk, as EKS and GKE make it.
type localDisks struct {
	*imageVolumes
	node *cluster.Node
}

// testContainerdOnBindMount upgrades from a release whose values for EKS take two copies, rolls back, upgrades again, and
// uninstalls. Pods read their models all the time.
func testContainerdOnBindMount(t *testing.T) {
	old := buildRelease(t, besideRelease)
	p := newLocalDisks(t)
	must(t, p.node.Import(within(t), filepath.Join(old, "bin/shoal-image.tar")))
	values := p.file(p.values(map[string]any{"mirror": map[string]any{"reach": p.sample.reach}}))
	upgrade := func() {
		p.helm(charts.Version(), "upgrade", "shoal", "charts/shoal", "--values", eksValues, "--values", values, room)
	}
	p.helm(besideVersion, "install", "shoal", filepath.Join(old, "charts/shoal"), "--values", filepath.Join(old, eksValues), "--values", values, room)
	p.createSecrets()
	image := p.preload("v1")
	p.says("v1", "Preloaded", "second copy", "different mounts")
	p.upload("mounted")
	unread := p.upload("unread") // only the registry has it
	servers := []*corev1.Pod{p.reread(p.reader("image", p.node, image)), p.reread(reader("claim", p.node.Name, claim("mounted-v1")))}

	upgrade()
	p.awaitOneCopy("v1")
	p.awaitOnlyRegistry(besideContainerd)
	for _, model := range []string{"v1", "mounted-v1"} {
		if bytes := p.received(model)[p.node.Name]; bytes > 0 {
			t.Errorf("the node has fetched %d bytes of %s again", bytes, model)
		}
	}
	p.readsWithoutLayers("upgraded", p.node, image)
	p.readsUpload("unread", unread)
	p.sample.files["config.json"] = []byte(`{"model_type":"qwen3","version":2}`)
	p.sample.setShards(0, 0)
	p.preload("v2")
	p.awaitOneCopy("v2")
	later := p.upload("later")

	p.helm(besideVersion, "rollback", "shoal", "1")
	p.readsUpload("later", later)
	servers = append(servers, p.reread(reader("last", p.node.Name, claim("later-v1"))))

	upgrade() // both folders have models, so nothing is moved
	p.awaitOneCopy("v2")
	p.await(func() error { // all but the model that a Pod has mounted from there
		if trees := p.names(besideContainerd + "/models"); len(trees) != 1 || p.names(besideContainerd+"/blobs") != nil {
			return fmt.Errorf("the previous folder has the models %v", trees)
		}
		return nil
	})
	for _, pod := range servers {
		p.stillReads(pod)
	}
	p.run("kubectl", "delete", "pods", "--all", "--grace-period=1")
	p.awaitOnlyRegistry(besideContainerd)

	p.helmUninstall()
	p.awaitOnlyRegistry(besideContainerd)
	if left := p.names(insideContainerd); left != nil {
		t.Errorf("after the uninstallation, %s has %v", insideContainerd, left)
	}
}

func newLocalDisks(t *testing.T) *localDisks {
	p := &localDisks{imageVolumes: &imageVolumes{platform: newPlatform(t, platformConfig{nodes: 1})}}
	p.node = p.cluster.Nodes[0]
	must(t, p.node.Containerd.Stop())
	p.run(p.node.Inside("/bin/sh", "-ec", `mount -t tmpfs tmpfs /mnt # the node shares this folder with the machine
mkdir -p /var/lib/disk /mnt/k8s-disks/0
mv /var/lib/containerd /var/lib/disk/containerd
mkdir /var/lib/containerd
mount --bind /var/lib/disk /mnt/k8s-disks/0
mount --bind /mnt/k8s-disks/0/containerd /var/lib/containerd`)...)
	must(t, p.node.Containerd.Start(within(t)))
	must(t, p.node.Trust(within(t), p.models))
	return p
}

// await is that of the installation, which the platform's method hides.
func (p *localDisks) await(try func() error) {
	p.t.Helper()
	p.installation.await(try)
}

// names returns what a folder of the node has.
func (p *localDisks) names(dir string) (names []string) {
	entries, _ := os.ReadDir(p.node.Proc("root" + dir)) // a missing folder has nothing
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

func (p *localDisks) upload(name string) *sample {
	p.t.Helper()
	model := newModel(name, 1<<20)
	p.run("bin/shoal", "distribute", model.folder(p.t, name), "--timeout=3m")
	return model
}

// readsUpload checks that a model that no node has comes from the registry, after that has mounted its folder anew.
func (p *localDisks) readsUpload(name string, model *sample) {
	p.t.Helper()
	p.run("kubectl", "--namespace", shoalNS, "delete", "pod", "shoal-registry-0", "shoal-mirror-0", "--ignore-not-found")
	p.await(func() error {
		return p.command(within(p.t), "kubectl", "--namespace", shoalNS, "wait", "--for=condition=Ready", "--timeout=5s",
			"pod/shoal-registry-0", "pod/shoal-mirror-0").Run()
	})
	model.reads(p.t, p.client, reader(name, p.node.Name, claim(name+"-v1")))
}

// reread starts a Pod that reads its model again and again. It ends at the first error or changed byte.
func (p *localDisks) reread(pod *corev1.Pod) *corev1.Pod {
	p.t.Helper()
	pod.Spec.Containers[0].Args = []string{"reread", "/model"}
	return run(p.t, p.client, pod, false)
}

// stillReads waits until a Pod of reread has read its model twice more.
func (p *localDisks) stillReads(pod *corev1.Pod) {
	p.t.Helper()
	rounds := func() int { return strings.Count(logs(p.t, p.client, pod), "the same\n") }
	before := rounds()
	p.await(func() error {
		if rounds() < before+2 {
			return fmt.Errorf("the Pod %s does not read its model: %s", pod.Name, describe(p.client, pod))
		}
		return nil
	})
}

// awaitOneCopy waits until containerd has a link to each file of a model, and the status says so.
func (p *localDisks) awaitOneCopy(model string) {
	p.t.Helper()
	dir := insideContainerd + "/models/by-name/default." + model
	p.await(func() error {
		files := p.names(dir)
		for _, file := range files {
			if !p.isInSnapshot(filepath.Join(dir, file)) {
				return fmt.Errorf("containerd has no link to %s of %s", file, model)
			}
		}
		status := p.replica(model, `.status.conditions[?(@.type=="Preloaded")]`)
		if len(files) == 0 || !strings.Contains(status, `"True"`) || strings.Contains(status, "second copy") {
			return errors.New("the model is missing, or has a second copy: " + status)
		}
		return nil
	})
}

func (p *localDisks) isInSnapshot(file string) bool {
	own, _ := os.Stat(p.node.Proc("root" + file)) // nil is the same as no other file
	others, _ := filepath.Glob(p.node.Proc("root/var/lib/containerd/*.overlayfs/snapshots/*/fs/" + filepath.Base(file)))
	return slices.ContainsFunc(others, func(name string) bool {
		other, err := os.Stat(name)
		return err == nil && os.SameFile(own, other)
	})
}

// awaitOnlyRegistry waits until a peer's folder has nothing but the images of the built-in registry.
func (p *localDisks) awaitOnlyRegistry(dir string) {
	p.t.Helper()
	p.await(func() error {
		if left := p.names(dir); !slices.Equal(left, []string{".shoal-peer", "built-in-registry"}) {
			return fmt.Errorf("%s has %v", dir, left)
		}
		return nil
	})
}
