package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/registry"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
)

// imageVolumes is a cluster with a private registry. The node `linked` can link Shoal's files into containerd's
// snapshots. The node `copied` has them in different mounts.
type imageVolumes struct {
	*platform
	linked, copied *cluster.Node
}

// TestImageVolume follows the files of an image volume on a preloaded node.
// The node has at most 1.02 copies on disk, pulls no layer, and serves the first read from memory. Lying
// images, the kubelet's cleanup and restarts of containerd do no harm.
func TestImageVolume(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlapFirst(t)
	p := &imageVolumes{platform: newPlatform(t, platformConfig{nodes: 2})}
	p.linked, p.copied = p.cluster.Nodes[0], p.cluster.Nodes[1]
	p.run(p.copied.Inside("/bin/sh", "-ec", "mkdir -p /var/lib/other/shoal && mount --bind /var/lib/other /var/lib/other")...)
	p.run(p.linked.Inside("mkdir", "-p", "/var/lib/other")...)
	p.sample.setShards(4, 32<<20)
	liars := newLiars(t, p.sample)
	for _, n := range p.cluster.Nodes {
		must(t, n.Trust(within(t), p.models))
	}
	p.install(p.values(map[string]any{
		"peer": map[string]any{"dir": "/var/lib/other/shoal"}, "mirror": map[string]any{"reach": p.sample.reach},
	}))
	p.createSecrets()
	before := map[*cluster.Node]int64{p.linked: p.diskUse(p.linked), p.copied: p.diskUse(p.copied)}
	copies := func(n *cluster.Node, when string, most float64) {
		t.Helper()
		got := float64(p.diskUse(n)-before[n]) / float64(p.sample.size())
		if t.Logf("%s has %.3f copies %s", n.Name, got, when); got > most {
			t.Errorf("want at most %.2f", most)
		}
	}
	liars.tryToPoison(p)

	first := p.preload("v1")
	if names := p.ctr(p.linked, "snapshots", "list"); !strings.Contains(names, liars.victim.String()) {
		t.Errorf("the liars have missed the model's first layer %s:\n%s", liars.victim, names)
	}
	p.says("v1", "Preloaded", "On 1 node, containerd has a second copy", p.copied.Name, "different mounts")
	p.prefers(imageOf(first, ""), p.linked.Name, p.copied.Name)
	for _, n := range p.cluster.Nodes {
		p.readsFromMemory(n, first)
		p.readsWithoutLayers("right", n, first)
	}
	copies(p.linked, "after the first Pods", 1.02)
	copies(p.copied, "after the first Pods", 2.04)
	p.repairsLinks(first)
	copies(p.linked, "after a repair", 1.02)

	stranger := p.reader("stranger", p.linked, first)
	stranger.Spec.ImagePullSecrets = nil
	t.Logf("without the Secret: %s", refused(t, p.client, stranger))
	p.hasWeakerRules(liars, first)

	p.sample.files["config.json"] = []byte(`{"model_type":"qwen3","version":2}`)
	p.sample.setShards(0, 0)
	second := p.preload("v2")
	p.readsWithoutLayers("second", p.linked, second)
	copies(p.linked, "with a second config.json", 1.02)

	p.deleteReaders()
	p.collectImages(p.linked, second)
	must(t, p.linked.Containerd.Stop())
	must(t, p.linked.Containerd.Start(within(t)))
	p.readsWithoutLayers("after-cleanup", p.linked, second)
	must(t, p.linked.Containerd.Stop()) // now it has an image without the blobs of its layers
	must(t, p.linked.Containerd.Start(within(t)))
	p.readsWithoutLayers("after-restart", p.linked, second)
	copies(p.linked, "after the cleanup and the restarts", 1.02)

	p.deleteReaders()
	p.run("kubectl", "delete", "modeldistribution", "v1", "--timeout=1m")
	p.awaitLeases(1)
	p.helmUninstall()
	p.awaitLeases(0)
	p.removeImages(p.linked)
	p.eventually(func(context.Context) error {
		if left := p.diskUse(p.linked) - before[p.linked]; left > p.sample.size()/50 {
			return fmt.Errorf("%d bytes are left", left)
		}
		return nil
	})
}

// hasWeakerRules shows what docs/security.md warns of: two Pods without a Secret read the model on a node that has it.
func (p *imageVolumes) hasWeakerRules(l *liars, image string) {
	p.t.Helper()
	p.sample.reads(p.t, p.client, reader("neighbour", p.linked.Name, imageOf(image, corev1.PullIfNotPresent)))
	public := p.addRegistry("public", cluster.RegistryOptions{})
	must(p.t, p.linked.Trust(within(p.t), public))
	_, err := oras.Copy(within(p.t), l.repo, l.pushConfig().String(), repository(p.t, public, "thief", "", ""), "v1", oras.DefaultCopyOptions)
	must(p.t, err)
	firstLayer := &sample{files: map[string][]byte{"config.json": p.sample.files["config.json"]}}
	firstLayer.reads(p.t, p.client, reader("thief", p.linked.Name, imageOf(public.Host+"/thief:v1", corev1.PullAlways)))
}

// preload distributes the sample's files as an image volume, waits until all nodes have them in memory, and returns the
// image. The version is also the name.
func (p *imageVolumes) preload(version string) (reference string) {
	p.t.Helper()
	p.applyModel(version, version, "volume: ImageVolume, preloadConfig: {tier: Memory}")
	p.await("Ready", version)
	p.await("Preloaded", version)
	return p.replica(version, ".spec.reference")
}

func imageOf(reference string, policy corev1.PullPolicy) corev1.VolumeSource {
	return corev1.VolumeSource{Image: &corev1.ImageVolumeSource{Reference: reference, PullPolicy: policy}}
}

func (p *imageVolumes) reader(name string, n *cluster.Node, image string) *corev1.Pod {
	pod := reader(name+"-"+n.Name, n.Name, imageOf(image, corev1.PullAlways))
	pod.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: "login"}}
	pod.Spec.SecurityContext = &corev1.PodSecurityContext{RunAsUser: new(int64(1000))}
	return pod
}

// readsFromMemory checks that the first Pod of a node reads pages that Shoal has loaded.
func (p *imageVolumes) readsFromMemory(n *cluster.Node, image string) {
	t := p.t
	t.Helper()
	weights, err := filepath.Glob(n.Proc("root/var/lib/containerd/io.containerd.snapshotter.v1.overlayfs/snapshots/*/fs/*.safetensors"))
	if err != nil || len(weights) != 4 {
		t.Fatalf("%s has the weights %q: %v", n.Name, weights, err)
	}
	eachFile := func(fn func(*os.File) error) {
		for _, name := range weights {
			f, err := os.Open(name)
			must(t, err)
			must(t, errors.Join(fn(f), f.Close()))
		}
	}
	p.removeImages(n)
	pod := p.reader("first", n, image)
	readsReloaded(t, p.client, pod, eachFile)
	p.run("kubectl", "delete", "pod", pod.Name)
}

// repairsLinks cuts one file of containerd's snapshots and removes another one, while a Pod uses the image.
func (p *imageVolumes) repairsLinks(image string) {
	t := p.t
	t.Helper()
	weights, err := filepath.Glob(p.linked.Proc("root/var/lib/containerd/io.containerd.snapshotter.v1.overlayfs/snapshots/*/fs/*.safetensors"))
	if err != nil || len(weights) < 2 {
		t.Fatalf("the weights are %q: %v", weights, err)
	}
	must(t, errors.Join(os.Truncate(weights[0], 1000), os.Remove(weights[1])))
	p.eventually(func(context.Context) error {
		for _, name := range weights {
			if info, err := os.Stat(name); err != nil || info.Size() < 32<<20 {
				return errors.Join(err, fmt.Errorf("%s is not repaired", name))
			}
		}
		return nil
	})
	p.readsWithoutLayers("repaired", p.linked, image)
}

// readsWithoutLayers checks that a Pod reads the right files, and that containerd has pulled none of the layers. It would
// keep them in its content store.
func (p *imageVolumes) readsWithoutLayers(name string, n *cluster.Node, image string) {
	p.t.Helper()
	p.sample.reads(p.t, p.client, p.reader(name, n, image))
	ref, err := registry.ParseReference(image)
	must(p.t, err)
	resolved, err := model.Resolve(within(p.t), repository(p.t, p.models, ref.Repository, pushUser, pushPassword), ref.Reference)
	must(p.t, err)
	content := p.ctr(n, "content", "list", "--quiet")
	if !strings.Contains(content, ref.Reference) {
		p.t.Errorf("%s has not pulled the index", n.Name)
	}
	for _, l := range resolved.Layers {
		if strings.Contains(content, l.Digest.String()) {
			p.t.Errorf("%s has pulled the layer of %s", n.Name, l.Files[0].Path)
		}
	}
}

func (p *imageVolumes) ctr(n *cluster.Node, args ...string) string {
	p.t.Helper()
	ctr := p.command(within(p.t), "ctr").Path
	return p.run(n.Inside(append([]string{ctr, "--namespace", "k8s.io"}, args...)...)...)
}

// diskUse returns the bytes of Shoal and containerd. A file with several links counts once.
func (p *imageVolumes) diskUse(n *cluster.Node) (bytes int64) {
	p.t.Helper()
	p.eventually(func(ctx context.Context) error { // du fails if a file vanishes
		out, err := n.Run(ctx, "du", "--total", "--summarize", "--block-size=1", "--exclude=mounted", "/var/lib/other", "/var/lib/containerd")
		if fields := strings.Fields(out); err == nil {
			bytes, err = strconv.ParseInt(fields[len(fields)-2], 10, 64)
		}
		return err
	})
	return bytes
}

// collectImages makes the kubelet remove all unused images, and waits until it has removed this one.
func (p *imageVolumes) collectImages(n *cluster.Node, image string) {
	p.t.Helper()
	run(p.t, p.client, appPod("keeps-its-image", readerImage, n.Name, "serve"), false)
	p.run(n.Inside("/bin/sh", "-ec", `printf 'imageMinimumGCAge: 1s\nimageMaximumGCAge: 2s\n' >>/etc/kubernetes/kubelet.yaml`)...)
	must(p.t, errors.Join(n.Kubelet.Stop(), n.Kubelet.Start(within(p.t))))
	ctx, cancel := context.WithTimeout(p.t.Context(), 5*time.Minute+patience) // it collects every five minutes
	defer cancel()
	must(p.t, wait.PollEvery(ctx, 2*time.Second, func(context.Context) error {
		if strings.Contains(p.ctr(n, "images", "list", "--quiet"), image) {
			return errors.New("the kubelet has not removed the image")
		}
		return nil
	}))
}

// removeImages removes the images of the models, as the kubelet does.
func (p *imageVolumes) removeImages(n *cluster.Node) {
	p.t.Helper()
	crictl := p.command(within(p.t), "crictl").Path
	for image := range strings.FieldsSeq(p.ctr(n, "images", "list", "--quiet")) {
		if strings.HasPrefix(image, p.models.Host) {
			p.run(n.Inside(crictl, "--runtime-endpoint=unix:///run/containerd/containerd.sock", "rmi", image)...)
		}
	}
}

// awaitLeases waits until Shoal holds the snapshots of this many models on each node.
func (p *imageVolumes) awaitLeases(want int) {
	p.t.Helper()
	for _, n := range p.cluster.Nodes {
		// A peer keeps a model that is no longer desired for about a minute.
		err := until(within(p.t), func(context.Context) error {
			if leases := p.ctr(n, "leases", "list", "--quiet"); strings.Count(leases, "shoal-") != want {
				return fmt.Errorf("%s: want %d leases of Shoal: %s", n.Name, want, leases)
			}
			return nil
		})
		if err != nil {
			p.t.Fatalf("%v\n%s", err, p.state())
		}
	}
}
