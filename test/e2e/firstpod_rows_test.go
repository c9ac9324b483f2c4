package e2e

import (
	"fmt"
	"maps"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/disktest"
	"github.com/shoal-project/shoal/internal/testkit/s3test"
)

// This file has the races of BenchmarkFirstPod in which something else than the links sets the pace.

var (
	slowDiskTrack = track{rate: "100mbit", bytes: 768 << 20, workers: 1, shards: 16, downloads: 5, slowImage: true}
	bucketTrack   = track{rate: "100mbit", bytes: 768 << 20, workers: 1, shards: 16, downloads: 5}
	openTrack     = track{bytes: 2 << 30, workers: 1}
)

const (
	linkRate   = 100e6 / 8 // of these tracks, in bytes per second
	raceBucket = "race"
	// dirtyLimit is a small part of the model, as on a node with 16 GB of memory and a model of 50 GB.
	dirtyLimit = 32 << 20
)

// installForPods starts a cluster in which node 0 has controller and built-in registry, and node 1 the mirror.
// The components in disks use the volume of the StorageClass with their name.
func (r *race) installForPods(byName map[string]any, disks map[string]*disktest.Disk) *installation {
	i := r.addCluster("one", 2+r.workers)
	allowed := map[string]any{"namespaces": []string{"default"}, "huggingFaceEndpoint": r.hub.HuggingFace}
	maps.Copy(allowed, byName)
	values := map[string]any{"controller": r.on(i, 0, nil), "tracker": r.on(i, 0, nil), "mirror": r.on(i, 1, nil), "byName": allowed}
	for component, disk := range disks {
		i.apply(fmt.Sprintf(`{apiVersion: v1, kind: PersistentVolume, metadata: {name: %s}, spec: {
  storageClassName: %[1]s, capacity: {storage: 4Gi}, accessModes: [ReadWriteOnce], hostPath: {path: %q}}}`, component, disk.Path()))
		node := map[string]int{"registry": 0, "mirror": 1}[component]
		values[component] = r.on(i, node, map[string]any{"storage": map[string]string{"className": component, "size": "4Gi"}})
	}
	r.install(i, values)
	i.run("kubectl", "--namespace", shoalNS, "wait", "--for=create", "pod/shoal-registry-0", "--timeout=2m")
	i.run("kubectl", "--namespace", shoalNS, "wait", "--for=condition=Ready", "pod/shoal-registry-0", "--timeout=2m")
	i.awaitAdmission()
	return i
}

// newDisks returns a disk for each component. They come before the world, whose nodes see only earlier
// mounts, and which has to end first.
func newDisks(b *testing.B, bytesPerSecond float64, components ...string) map[string]*disktest.Disk {
	dir, disks := b.TempDir(), map[string]*disktest.Disk{}
	device, err := disktest.BuildDevice(b.Context(), dir)
	must(b, err)
	for _, component := range components {
		disk, err := disktest.New(b.Context(), disktest.Config{
			Device: device, Dir: filepath.Join(dir, component), Size: 5 << 30, Rate: bytesPerSecond,
		})
		must(b, err)
		b.Cleanup(func() { must(b, disk.Close()) })
		must(b, os.Chmod(disk.Path(), 0o777))
		disks[component] = disk
	}
	return disks
}

// raceWithThreePods: the three direct downloads share the link of the source.
func raceWithThreePods(r *race) {
	r.pods = 3
	i := r.installForPods(nil, nil)
	r.rounds(i, func() { r.firstPod(i, "three_pods", 4) })
}

// raceWithSlowDisks: the disks of these components write a tenth of what the link carries.
func raceWithSlowDisks(b *testing.B, components ...string) {
	disks := newDisks(b, linkRate/10, components...)
	r := newRace(b, "tree", slowDiskTrack)
	if mirror := disks["mirror"]; mirror != nil {
		must(r.b, mirror.LimitDirty(dirtyLimit))
	}
	i := r.installForPods(nil, disks)
	r.rounds(i, func() {
		r.firstPod(i, "pod_1_file", 1)
		r.firstPod(i, "pod_4_shards", 4)
	})
}

// raceFromABucket: the registry's disk is as fast as the link. The bucket has a link like that of the model hub.
func raceFromABucket(b *testing.B, release string) {
	disks := newDisks(b, linkRate, "registry")
	r := newRace(b, release, bucketTrack)
	r.bucket = s3test.New(s3test.Config{Public: []string{raceBucket}})
	server := httptest.NewUnstartedServer(r.bucket)
	must(r.b, server.Listener.Close())
	server.Listener = r.addHost("bucket", r.rate)()
	server.Start()
	r.b.Cleanup(server.Close)
	allowed := map[string]any{"models": []string{"s3://*"}, "endpoints": []string{server.URL}}
	i := r.installForPods(allowed, disks)
	r.rounds(i, func() {
		r.models++
		folder := fmt.Sprint("m", r.models)
		r.bucket.Put(raceBucket, folder+"/model.bin", s3test.Bytes(r.content[r.models:][:r.bytes]))
		r.annotatedPod(i, "pod_1_file", fmt.Sprintf("s3://%s/%s endpoint=%s", raceBucket, folder, server.URL), []string{"model.bin"})
	})
}

// raceWithoutLimit divides the time with drafts by that without them. The metrics of the latter are seconds.
func raceWithoutLimit(r *race) {
	i := r.installForPods(nil, nil)
	setDrafts := func(on bool) {
		i.upgrade(map[string]any{"byName": map[string]any{"drafts": on}})
		i.awaitAdmission()
		// A new controller waits for its lease, and the first model would pay for that.
		r.hub.Commit(fmt.Sprint("Race/small", r.models), map[string][]byte{"model.bin": r.content[:1<<10]})
		timesOf(r.b, i.client, timerWith(fmt.Sprint("small-", r.models), fmt.Sprint("hf://Race/small", r.models)))
	}
	r.repeat(i, func(int) {
		without := map[int]float64{}
		setDrafts(false)
		for _, shards := range []int{1, 16} {
			model, files := r.newModel(shards)
			r.direct = 1
			without[shards] = r.annotatedPod(i, fmt.Sprint("without_", shards), "hf://"+model, files)
		}
		setDrafts(true)
		for _, shards := range []int{1, 16} {
			r.direct = without[shards]
			r.firstPod(i, fmt.Sprint("drafts_", shards), shards)
		}
	})
}
