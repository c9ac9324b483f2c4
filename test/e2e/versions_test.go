package e2e

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/osstest"
)

// versioned returns a ModelDistribution for a version in the example's bucket. No node preloads it.
const versioned = `{apiVersion: ack.alibabacloud.com/v1alpha1, kind: ModelDistribution, metadata: {name: qwen-%[1]s}, spec: {modelName: qwen, modelVersion: %[1]s,
modelSource: {oss: {region: cn-hangzhou, bucket: ` + sampleBucket + `, endpoint: ` + ossHost + `, path: /qwen3-8b/%[1]s, secret: access}},
targets: {registries: [{namespace: qwen, secret: push-secret, options: {type: ACR, instanceId: cri-xxxxx, instanceName: model-distribution, region: cn-hangzhou}}],
clusters: {allClusters: true}}}}
`

// server returns a Deployment whose Pod mounts a version.
const server = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: server}, spec: {selector: {matchLabels: {app: server}}, template: {
metadata: {labels: {app: server}}, spec: {terminationGracePeriodSeconds: 1,
containers: [{name: server, image: "` + readerImage + `", imagePullPolicy: Never, args: [serve], volumeMounts: [{name: model, mountPath: /model, readOnly: true}]}],
volumes: [{name: model, persistentVolumeClaim: {claimName: qwen-%s, readOnly: true}}]}}}}
`

// TestVersions: a Deployment changes from one version of a model to the next one and back. On the node's disk, both
// versions share their common files. A deleted version is removed after its last Pod has ended.
func TestVersions(t *testing.T) {
	if !full { // the node deletes nothing before it is sure that the version was deleted
		t.Skip("run make e2e-full")
	}
	overlap(t)
	w := newWorld(t)
	s := newSample(t, 16<<20, nil)
	c, client := addCluster(t, w, "one", 1)
	i, node := newInstallation(t, c, client), c.Nodes[0]
	versions := map[string]map[string][]byte{"v1": s.files, "v2": maps.Clone(s.files)}
	changed := make([]byte, 16<<20)
	_, _ = rand.Read(changed) // never fails
	versions["v2"]["model-3.safetensors"] = changed
	for name, content := range versions["v2"] {
		s.oss.Put(sampleBucket, "qwen3-8b/v2/"+name, osstest.Bytes(content))
	}
	i.prepare()
	importReader(t, node)
	s.secrets(i)
	i.install(map[string]any{
		"cluster": map[string]any{"region": "cn-hangzhou"},
		"hub":     map[string]any{"reach": s.reach}, "mirror": map[string]any{"reach": s.reach},
	})
	i.apply(fmt.Sprintf(versioned, "v1") + "---\n" + fmt.Sprintf(versioned, "v2"))
	i.run("kubectl", "wait", "--for=condition=Ready", "mdist/qwen-v1", "mdist/qwen-v2", "--timeout=3m")

	reads := func(version string) error {
		found, err := i.command(within(t), "kubectl", "exec", "deployment/server", "--", "/testapp", "digests", "/model").CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, found)
		}
		for name, content := range versions[version] {
			if !strings.Contains(string(found), fmt.Sprintf("%x %s\n", sha256.Sum256(content), name)) {
				return fmt.Errorf("the Pod does not read %s of %s as it is; it reads:\n%s", name, version, found)
			}
		}
		return nil
	}
	roll := func(version string) (bytes int64) {
		t.Helper()
		began := time.Now()
		i.apply(fmt.Sprintf(server, version))
		i.run("kubectl", "rollout", "status", "deployment/server", "--timeout=2m")
		if err := until(within(t), func(context.Context) error { return reads(version) }); err != nil { // the old Pod may still end
			t.Fatal(err)
		}
		bytes = taken(t, node, "/var/lib/shoal")
		t.Logf("a Pod reads %s after %.1f s; the node's disk has %.3f copies of one version", version, time.Since(began).Seconds(), float64(bytes)/float64(s.size()))
		return bytes
	}
	one := roll("v1")
	both := roll("v2")
	if own := both - one; own > int64(len(changed))*101/100 {
		t.Errorf("v2 takes %d bytes beside v1, and %d of its bytes are its own", own, len(changed))
	}
	roll("v1")

	// The peer is upgraded while the Pod reads.
	i.run("kubectl", "--namespace", shoalNS, "rollout", "restart", "daemonset/shoal-peer")
	upgraded := make(chan error, 1)
	go func() {
		upgraded <- i.command(within(t), "kubectl", "--namespace", shoalNS, "rollout", "status", "daemonset/shoal-peer", "--timeout=2m").Run()
	}()
	for times, going := 1, true; going; times++ {
		if err := reads("v1"); err != nil {
			t.Fatal(err)
		}
		select {
		case err := <-upgraded:
			if err != nil {
				t.Fatal(err)
			}
			t.Logf("the Pod read everything %d times during the upgrade", times)
			going = false
		default:
		}
	}

	i.run("kubectl", "delete", "mdist", "qwen-v1", "--wait=false")
	if err := reads("v1"); err != nil {
		t.Error(err)
	}
	roll("v2")
	began := time.Now()
	err := until(within(t), func(context.Context) error {
		if left := taken(t, node, "/var/lib/shoal"); left > one*101/100 {
			return errors.New("the deleted version is still on the disk")
		}
		return nil
	})
	if err != nil {
		t.Fatalf("%v\n%s", err, i.state())
	}
	t.Logf("the bytes of v1 were free %.0f s after its last Pod", time.Since(began).Seconds())
	if err := reads("v2"); err != nil {
		t.Error(err)
	}
}
