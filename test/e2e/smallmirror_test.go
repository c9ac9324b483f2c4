package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/osstest"
)

const (
	// smallDisk is the size of the mirror's volume in TestSmallMirror, and smallDiskDir its folder on the first node.
	smallDisk    = 48 << 20
	smallDiskDir = "/var/lib/small-disk"
)

// smallVolume is the mirror's volume. Its arguments are the size in bytes and the node.
const smallVolume = `{apiVersion: v1, kind: PersistentVolume, metadata: {name: small}, spec: {storageClassName: small,
capacity: {storage: %d}, accessModes: [ReadWriteOnce], hostPath: {path: ` + smallDiskDir + `},
nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [%s]}]}]}}}}
`

// preloadedEverywhere is a ModelDistribution for a folder of the example's bucket, which all nodes preload.
const preloadedEverywhere = `{apiVersion: ack.alibabacloud.com/v1alpha1, kind: ModelDistribution, metadata: {name: %[1]s}, spec: {modelName: %[1]s, modelVersion: v1,
modelSource: {oss: {region: cn-hangzhou, bucket: ` + sampleBucket + `, endpoint: ` + ossHost + `, path: /%[1]s, secret: access}},
targets: {registries: [{namespace: qwen, secret: push-secret, options: {type: ACR, instanceId: cri-xxxxx, instanceName: model-distribution, region: cn-hangzhou}}],
clusters: {allClusters: true, preloadConfig: {nodeSelector: {nodegroup: dev}}}}}}
`

// TestSmallMirror: models of five times the mirror's disk reach three nodes, as shards and as one file, and the registry
// sends about one copy. When another program fills the disk, the status says so, and models still arrive.
func TestSmallMirror(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	w := newWorld(t)
	s := newSample(t, 1, nil)
	c, client := addCluster(t, w, "one", 3)
	i := newInstallation(t, c, client)
	onDisk := func(script string) string {
		t.Helper()
		return i.run(c.Nodes[0].Inside("/bin/sh", "-ec", "mkdir -p "+smallDiskDir+"; cd "+smallDiskDir+"; "+script)...)
	}
	onDisk(fmt.Sprintf("mount -t tmpfs -o size=%d,mode=0777 small %s", smallDisk, smallDiskDir))
	i.prepare()
	i.apply(fmt.Sprintf(smallVolume, smallDisk, c.Nodes[0].Name))
	s.secrets(i)
	i.install(map[string]any{
		"cluster": map[string]any{"region": "cn-hangzhou"}, "hub": map[string]any{"reach": s.reach},
		"mirror": map[string]any{
			"reach": s.reach, "extraArgs": []string{"--keep-free=2MiB"},
			"storage": map[string]any{"size": fmt.Sprintf("%dMi", smallDisk>>20), "className": "small"},
		},
	})

	s.deliver(i, "shards", 12, 5*smallDisk/12)
	t.Logf("the mirror's disk:\n%s", onDisk("df -k ."))
	s.deliver(i, "single", 1, 5*smallDisk)
	if status := statusText(i, "single"); strings.Contains(status, "mirror.storage.size") {
		t.Errorf("a mirror that works counts as full: %s", status)
	}

	awaitAdvice := func(want bool) {
		t.Helper()
		err := until(within(t), func(context.Context) error {
			if want { // the mirror gives way, so the disk has to be filled again
				onDisk("cat /dev/zero >>filler 2>/dev/null || true")
			}
			if status := statusText(i, "single"); strings.Contains(status, "mirror.storage.size") != want {
				return fmt.Errorf("the status should name mirror.storage.size: %t; it is %s", want, status)
			}
			return nil
		})
		if err != nil {
			t.Fatalf("%v\n%s", err, i.state())
		}
	}
	awaitAdvice(true)
	s.deliver(i, "full", 2, smallDisk/2)
	onDisk("rm filler")
	awaitAdvice(false)
}

// statusText returns the status of a ModelDistribution as JSON.
func statusText(i *installation, model string) string {
	i.t.Helper()
	return i.run("kubectl", "get", "modeldistribution", model, "--output=jsonpath={.status}")
}

// deliver brings a new model with files of equal size to all nodes, and checks how much the registry sends.
func (s *sample) deliver(i *installation, model string, files, size int) {
	i.t.Helper()
	var seed [32]byte
	copy(seed[:], model)
	random := rand.NewChaCha8(seed)
	s.files = map[string][]byte{}
	for k := range files {
		name, content := fmt.Sprintf("model-%d.safetensors", k), make([]byte, size)
		_, _ = random.Read(content) // never fails
		s.files[name] = content
		s.oss.Put(sampleBucket, model+"/"+name, osstest.Bytes(content))
	}
	before, began := s.hangzhou.SentTotal(), time.Now()
	i.apply(fmt.Sprintf(preloadedEverywhere, model))
	i.run("kubectl", "wait", "--for=condition=Preloaded", "modeldistribution/"+model, "--timeout=4m")
	i.holds(s, model)
	copies := float64(s.hangzhou.SentTotal()-before) / float64(s.size())
	i.t.Logf("%s: %d MiB in %d files were packed and delivered in %.0f s; the registry sent %.3f copies",
		model, s.size()>>20, files, time.Since(began).Seconds(), copies)
	if copies > 1.2 {
		i.t.Errorf("%s: the registry sent %.2f copies\n%s", model, copies, i.state())
	}
}
