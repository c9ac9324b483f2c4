package e2e

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/internal/testkit/osstest"
)

// TestStuckPodIsReported keeps Pods from their models in four ways. Each time, explain, doctor and the metric of the alert
// name the cause, the node and the remedy. After the repair, the Pod starts by itself, and the messages end.
// The causes are wrong or lost bytes in the registry, a full disk, a file cut short, and a node without a peer.
func TestStuckPodIsReported(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	w, s := newWorld(t), newSample(t, 1, nil)
	c, client := addCluster(t, w, "one", 2)
	i := newInstallation(t, c, client)
	i.prepare()
	importReader(t, c.Nodes...)
	first, second := c.Nodes[0], c.Nodes[1]
	const disk = "/var/lib/shoal"
	i.run(second.Inside("/bin/sh", "-ec", "mkdir "+disk+"; mount -t tmpfs -o size=1200M models "+disk)...) // 176 MiB are usable
	s.secrets(i)
	i.install(map[string]any{
		"cluster": map[string]any{"region": "cn-hangzhou"}, "hub": map[string]any{"reach": s.reach}, "mirror": map[string]any{"reach": s.reach},
		"registry": map[string]any{"enabled": false}, "metrics": map[string]any{"enabled": true},
	})
	distribute := func(i *installation, name string, size int) *sample {
		model := newModel(name, size)
		for file, content := range model.files {
			s.oss.Put(sampleBucket, name+"/"+file, osstest.Bytes(content))
		}
		i.apply(strings.Replace(fmt.Sprintf(preloadedEverywhere, name), ", preloadConfig: {nodeSelector: {nodegroup: dev}}", "", 1))
		i.run("kubectl", "wait", "--for=condition=Ready", "mdist/"+name, "--timeout=3m")
		return model
	}
	step := func(name string, test func(t *testing.T, i *installation)) {
		t.Run(name, func(t *testing.T) {
			own := *i
			own.t = t
			test(t, &own)
		})
	}

	step("WrongBytes", func(t *testing.T, i *installation) {
		const size = 4 << 20 // one layer
		model := distribute(i, "wrong", size)
		flip := flipInBlob(t, s.registryDir[hangzhouHost], size)
		i.evictFromMirror()
		pod := i.create(reader("wrong", first.Name, claim("wrong")))
		i.reports("wrong", first.Name, "ImageDamaged", "models", "default/wrong", "in the registry's storage", "delete its tag")
		i.expect(i.condition("wrong", "Ready"), "False")
		flip()
		i.finishes(model, pod)
		i.isQuiet("wrong")
	})
	step("LostLayer", func(t *testing.T, i *installation) { // the hub repairs it long before its hourly check
		const size = 6 << 20 // larger than all earlier layers
		model := distribute(i, "lost", size)
		name, _ := largeBlob(t, s.registryDir[hangzhouHost], size)
		must(t, os.Remove(name))
		i.evictFromMirror()
		i.finishes(model, i.create(reader("lost", first.Name, claim("lost"))))
		i.expect(i.run("kubectl", "get", "mdist/lost", "--output=jsonpath={.status.warnings}"), "was lost")
		i.isQuiet("lost")
	})
	step("FullDisk", func(t *testing.T, i *installation) {
		model := distribute(i, "large", 32<<20)
		i.run(second.Inside("fallocate", "--length=160M", disk+"/other")...)
		pod := i.create(reader("large", second.Name, claim("large")))
		i.reports("large", second.Name, "NoRoom", "disks", "default/large", "no room", "peer.dir")
		hears(t, client, pod, "MountVolume", "no room")
		// The kubelet's call for the first Pod is still open, so only the controller can tell this one.
		later := i.create(reader("later", second.Name, claim("large")))
		hears(t, client, later, "for default.large", "no room")
		i.run(second.Inside("rm", disk+"/other")...)
		i.finishes(model, pod)
		i.finishes(model, later)
		i.isQuiet("large")
	})
	step("CutFile", func(t *testing.T, i *installation) {
		model := distribute(i, "cut", 2<<20)
		server := reader("server", first.Name, claim("cut"))
		server.Spec.Containers[0].Args = []string{"serve"}
		server = run(t, client, server, false)
		i.run(first.Inside("truncate", "--size=1000", disk+"/models/by-name/default.cut/weights-0.bin")...)
		model.reads(t, client, reader("cut", first.Name, claim("cut")))
		i.reports("cut", first.Name, "FilesDamaged", "disks", "default/server", "weights-0.bin", "restart the Pods")
		hears(t, client, server, "weights-0.bin", "restart the Pods")
		i.expect(i.run("kubectl", "describe", "pod", server.Name), "FilesDamaged")
		i.run("kubectl", "delete", "pod", server.Name, "--grace-period=1")
		i.isQuiet("cut")
	})
	step("NoPeer", func(_ *testing.T, i *installation) {
		model := distribute(i, "alone", 1<<20)
		selectNodes := func(selector string) {
			i.run("kubectl", "patch", "--namespace", shoalNS, "daemonset/shoal-peer",
				`--patch={"spec":{"template":{"spec":{"nodeSelector":{"kubernetes.io/hostname":`+selector+`}}}}}`)
			i.run("kubectl", "rollout", "status", "--namespace", shoalNS, "daemonset/shoal-peer", "--timeout=3m")
		}
		selectNodes(`"` + first.Name + `"`)
		i.prints("<>", "get", "pods", "--namespace", shoalNS, "--selector=app.kubernetes.io/component=peer",
			"--field-selector=spec.nodeName="+second.Name, "--output=jsonpath=<{.items[*].metadata.name}>")
		pod := i.create(reader("alone", second.Name, claim("alone")))
		i.reports("alone", second.Name, "NoPeer", "models", "default/alone", "no peer", "peer.nodeSelector")
		selectNodes("null")
		i.finishes(model, pod)
		i.isQuiet("alone")
	})
}

// flipInBlob changes a byte in the middle of a registry's only blob of at least this size. The result changes it back.
func flipInBlob(t *testing.T, storage string, size int) (flip func()) {
	t.Helper()
	name, content := largeBlob(t, storage, size)
	flip = func() {
		content[len(content)/4] ^= 1
		must(t, os.WriteFile(name, content, 0o644))
	}
	flip()
	return flip
}

// largeBlob returns the file and the content of a registry's only blob of at least this size.
func largeBlob(t *testing.T, storage string, size int) (string, []byte) {
	t.Helper()
	blobs, err := filepath.Glob(filepath.Join(storage, "docker/registry/v2/blobs/sha256/*/*/data"))
	must(t, err)
	for _, name := range blobs {
		content, err := os.ReadFile(name)
		must(t, err)
		if len(content) >= size {
			return name, content
		}
	}
	t.Fatalf("%s has no blob of %d bytes", storage, size)
	return "", nil
}

// evictFromMirror empties the mirror, which may have read a model while it was packed.
func (i *installation) evictFromMirror() {
	i.t.Helper()
	i.run("kubectl", "delete", "pod", "--namespace", shoalNS, "shoal-mirror-0")
	i.run("kubectl", "rollout", "status", "--namespace", shoalNS, "statefulset/shoal-mirror", "--timeout=3m")
}

func (i *installation) create(pod *corev1.Pod) *corev1.Pod {
	i.t.Helper()
	pod, err := i.client.CoreV1().Pods(pod.Namespace).Create(within(i.t), pod, metav1.CreateOptions{})
	must(i.t, err)
	return pod
}

// finishes waits until a reader has ended, and checks what it has read.
func (i *installation) finishes(model *sample, pod *corev1.Pod) {
	i.t.Helper()
	i.run("kubectl", "wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/"+pod.Name, "--timeout=3m")
	read := logs(i.t, i.client, pod)
	for name, content := range model.files {
		i.expect(read, fmt.Sprintf("%x %s\n", sha256.Sum256(content), name))
	}
}

// explanation returns the state and the sentences of shoal explain.
func (i *installation) explanation(name string) (state, says string) {
	i.t.Helper()
	var found struct{ State, Says string }
	must(i.t, json.Unmarshal([]byte(i.run("bin/shoal", "explain", name, "--json")), &found))
	return found.State, found.Says
}

// stuckSeries returns the controller's series of shoal_model_stuck for a model.
func (i *installation) stuckSeries(name string) (series string) {
	i.t.Helper()
	ip := i.run("kubectl", "get", "pods", "--namespace", shoalNS, "--selector=app.kubernetes.io/component=controller", "--output=jsonpath={.items[0].status.podIP}")
	for line := range strings.Lines(i.run(i.cluster.Nodes[0].Inside("curl", "--silent", "--fail", "--noproxy", "*", "http://"+ip+":7078/metrics")...)) {
		if strings.HasPrefix(line, `shoal_model_stuck{model="default.`+name+`"`) {
			series += line
		}
	}
	return series
}

// reports waits until explain, and this check of doctor, name the node and the words, and the metric has the reason.
func (i *installation) reports(name, node, reason, check string, words ...string) {
	i.t.Helper()
	began := time.Now()
	words = append(words, node)
	i.await(func() error {
		state, says := i.explanation(name)
		if state != "Held" || !containsAll(says, words) {
			return fmt.Errorf("explain: want %q in: %s: %s", words, state, says)
		}
		if series := i.stuckSeries(name); !containsAll(series, []string{`reason="` + reason + `"`, `stuck_node="` + node + `"`, "remedy="}) {
			return fmt.Errorf("want a series with %s and %s: %s", reason, node, series)
		}
		i.t.Logf("after %.0f s (target: 60 s), explain says: %s", time.Since(began).Seconds(), says)
		return nil
	})
	i.names(map[string][]string{name: append([]string{check}, words...)})
}

// isQuiet waits until explain and the metric report nothing about a model.
func (i *installation) isQuiet(name string) {
	i.t.Helper()
	i.await(func() error {
		if state, says := i.explanation(name); state != "Ready" || i.stuckSeries(name) != "" {
			return fmt.Errorf("after the repair, %s is %s: %s %s", name, state, says, i.stuckSeries(name))
		}
		return nil
	})
}
