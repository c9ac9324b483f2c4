package e2e

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/test/cluster"
)

// TestImageVolumeRoom checks how much of a node's disks an image volume takes.
func TestImageVolumeRoom(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	t.Run("NoRoomForSecondCopy", testNoRoomForSecondCopy)
	t.Run("Remedies", testRemediesForSecondCopy)
	t.Run("BindMount", testContainerdOnBindMount)
}

// oneSmallDisk moves containerd's folder to a small disk, and gives the peer another mount of that disk.
const oneSmallDisk = `mkdir /var/lib/small /var/lib/other
mount -t tmpfs -o size=1500M small /var/lib/small
mkdir /var/lib/small/other
cp -a /var/lib/containerd /var/lib/small/
mount --bind /var/lib/small/containerd /var/lib/containerd
mount --bind /var/lib/small/other /var/lib/other`

// otherRoot gives containerd's folder a path that the peer does not see by default.
const otherRoot = `
mount --bind /var/lib/containerd /mnt
sed -i "1a root = '/mnt'" /etc/containerd/config.toml`

// keptFree is the value of peer.keepFree in tests.
const keptFree = 1 << 30

// smallNode is a cluster with one node that has oneSmallDisk.
type smallNode struct {
	*imageVolumes
	node *cluster.Node
}

// newSmallNode runs a script on the node, and installs Shoal with its folder in another mount than containerd's.
func newSmallNode(t *testing.T, script string) *smallNode {
	p := &smallNode{imageVolumes: &imageVolumes{platform: newPlatform(t, platformConfig{nodes: 1})}}
	p.node = p.cluster.Nodes[0]
	must(t, errors.Join(p.node.Kubelet.Stop(), p.node.Containerd.Stop()))
	p.run(p.node.Inside("/bin/sh", "-ec", script)...)
	must(t, errors.Join(p.node.Containerd.Start(within(t)), p.node.Kubelet.Start(within(t))))
	must(t, p.node.Trust(within(t), p.models))
	p.sample.setShards(4, 16<<20)
	p.importUnusedImage(32 << 20)
	p.install(p.values(map[string]any{
		"peer":     map[string]any{"dir": "/var/lib/other/shoal"},
		"mirror":   map[string]any{"reach": p.sample.reach},
		"registry": map[string]any{"enabled": false},
	}))
	p.createSecrets()
	return p
}

// testRemediesForSecondCopy follows what shoal doctor says if an image volume needs a second copy, and that has no room.
func testRemediesForSecondCopy(t *testing.T) {
	p := newSmallNode(t, oneSmallDisk+otherRoot)
	user := p.operator()
	p.run(p.node.Inside("mkdir", "-p", "/run/earlier")...)
	user.Upgrade("--set=peer.containerd.socket=/run/earlier/containerd.sock,steering.enabled=false")
	p.leaveRoom(1.5)
	p.applyModel("v1", "v1", "volume: ImageVolume, preloadConfig: {tier: Disk}")
	user.Follow("set the Helm value peer.containerd.socket", "peer.containerd.socket=/run/containerd/containerd.sock")
	user.Follow("set the Helm value peer.containerd.root", "peer.containerd.root=/mnt")
	user.Follow("check the Helm value steering.enabled", "steering.enabled=true") // it says so only beside a failed node
	user.Follow("lower peer.keepFree", "peer.keepFree=512MiB")
	p.await("Preloaded", "v1")

	p.run("kubectl", "delete", "mdist", "v1")
	p.awaitLeases(0)
	user.Upgrade(room)
	p.sample.setShards(4, 17<<20)
	p.leaveRoom(1.5)
	p.applyModel("v2", "v2", "volume: ImageVolume, preloadConfig: {tier: Disk}")
	user.Follow("set peer.dir to a folder inside containerd's", "peer.dir=/mnt/shoal")
	p.await("Preloaded", "v2")
	p.readsWithoutLayers("reader", p.node, p.replica("v2", ".spec.reference"))
}

// testNoRoomForSecondCopy: with room for 1.5 copies and no links, a model is downloaded once, and the status
// says why. A removal that frees both copies causes no download.
func testNoRoomForSecondCopy(t *testing.T) {
	p := newSmallNode(t, oneSmallDisk)
	t.Log("there is room for 1.5 copies")
	p.leaveRoom(1.5)
	p.applyModel("v1", "v1", "volume: ImageVolume, preloadConfig: {tier: Disk}")
	p.await("Ready", "v1")
	p.says("v1", "Preloaded", p.node.Name, "no room for its image volume", "containerd needs 80", "more there",
		"different mounts", "imageMaximumGCAge")
	p.staysAt(1)
	if _, err := os.Stat(p.node.Proc("root/var/lib/other/shoal/models/by-name/default.v1/config.json")); err != nil {
		t.Errorf("the node has not kept the model: %v", err)
	}

	t.Log("room appears")
	p.leaveRoom(1.5)
	p.await("Preloaded", "v1")
	p.says("v1", "Preloaded", "containerd has a second copy")
	p.hasDownloaded(1)

	t.Log("the disk becomes too full, and the removal frees two copies")
	p.leaveRoom(-0.2)
	p.awaitLeases(0)
	p.says("v1", "Preloaded", "the model was removed", "still no room", "imageMaximumGCAge")
	p.staysAt(1)

	t.Log("something else frees room")
	p.leaveRoom(3)
	p.await("Preloaded", "v1")
	p.hasDownloaded(2)
	p.readsWithoutLayers("reader", p.node, p.replica("v1", ".spec.reference"))
}

// importUnusedImage gives containerd an image that no Pod uses.
func (p *smallNode) importUnusedImage(size int) {
	t := p.t
	content, dir := make([]byte, size), t.TempDir()
	_, _ = rand.Read(content) // never fails
	must(t, os.WriteFile(filepath.Join(dir, "data"), content, 0o644))
	archive, err := os.Create(filepath.Join(dir, "image.tar"))
	must(t, err)
	image := cluster.Image{Layers: []cluster.Files{{"data": filepath.Join(dir, "data")}}}
	must(t, errors.Join(image.WriteTar(archive, "example.com/unused:v1"), archive.Close()))
	must(t, p.node.Import(within(t), archive.Name()))
}

// leaveRoom changes the size of the disk, so that so many copies of the model are free beyond peer.keepFree.
func (p *smallNode) leaveRoom(copies float64) {
	size, free, err := disk.Capacity(p.node.Proc("root/var/lib/small"))
	must(p.t, err)
	size += keptFree + int64(copies*float64(p.sample.size())) - free
	p.run(p.node.Inside("mount", "-o", "remount,size="+strconv.FormatInt(size, 10), "/var/lib/small")...)
}

// staysAt waits until the peer has tried two more times, and checks that the model was not downloaded again.
func (p *smallNode) staysAt(downloads float64) {
	p.t.Helper()
	tries := func() int {
		log := p.run("kubectl", "--namespace", shoalNS, "logs", "daemonset/shoal-peer", "--container=peer")
		return strings.Count(log, "cannot give the model to containerd") + strings.Count(log, "cannot fetch the model")
	}
	before := tries()
	must(p.t, until(within(p.t), func(context.Context) error {
		if now := tries(); now < before+2 {
			return fmt.Errorf("the peer has tried %d more times", now-before)
		}
		return nil
	}))
	p.t.Log(p.replica("v1", `.status.conditions[?(@.type=="Preloaded")].message`))
	p.hasDownloaded(downloads)
	if _, free, err := disk.Capacity(p.node.Proc("root/var/lib/small")); err != nil || free < keptFree {
		p.t.Errorf("%d bytes are free, less than peer.keepFree: %v", free, err)
	}
}

func (p *smallNode) hasDownloaded(want float64) {
	p.t.Helper()
	received, err := p.metric(within(p.t), p.node, "shoal_peer_received_bytes_total")
	must(p.t, err)
	if got := received / float64(p.sample.size()); got < want || got > want+0.05 {
		p.t.Errorf("the node has downloaded the model %.2f times, want %.0f", got, want)
	}
}
