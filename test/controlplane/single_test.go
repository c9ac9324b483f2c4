package controlplane

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

// daemon starts a component of Shoal and returns its address. It stops at the end of the test.
func (s *surroundings) daemon(what, command string, args ...string) (addr string) {
	s.t.Helper()
	home := s.t.TempDir()
	place := program.Place{Name: command, Logs: s.t.TempDir()}
	argv := []string{"env", "HOME=" + home, "DOCKER_CONFIG=" + home, s.binary, command, "--admin", "127.0.0.1:0"}
	p, err := place.Start(within(s.t), what, append(argv, args...)...)
	succeed(s.t, err)
	s.t.Cleanup(func() {
		p.Kill()
		if s.t.Failed() {
			log, _ := os.ReadFile(filepath.Join(place.Logs, command+".log")) // whatever there is
			s.t.Logf("%s %v:\n%s", command, args, log)
		}
	})
	return p.Addr()
}

// shoal runs a command until it ends.
func (s *surroundings) shoal(args ...string) {
	s.t.Helper()
	if out, err := exec.CommandContext(within(s.t), s.binary, args...).CombinedOutput(); err != nil {
		s.t.Fatalf("shoal %v: %v\n%s", args, err, out)
	}
}

// TestSingleCluster: a hub and a member in one cluster, with a real tracker, mirror and peers. A model in a bucket
// reaches the disks of the chosen nodes, and Pods get a PVC. Another cluster that is added later changes nothing here.
func TestSingleCluster(t *testing.T) {
	s := newSurroundings(t)
	files := modelFiles(1, tier.Pick(2<<20, 20<<20))
	s.put(folder, files)
	dir := t.TempDir()
	s.shoal("certs", "init", filepath.Join(dir, "ca"))
	issue := func(role string) string {
		to := filepath.Join(dir, filepath.FromSlash(role))
		s.shoal("certs", "issue", filepath.Join(dir, "ca"), to, role)
		return to
	}
	tracker := "https://" + s.daemon("tracker", "tracker", "--listen", "127.0.0.1:0", "--certs", issue("tracker"))
	upstreams := filepath.Join(dir, "upstreams.yaml")
	secret := filepath.Join(dir, "pull.json")
	writeFile(t, secret, dockerConfig(pushUser, pushPass))
	writeFile(t, upstreams, fmt.Sprintf("upstream: [{name: %s, address: 'http://%s', credentials: %s}]", hangzhou, s.members[hangzhou].Addr(), secret))
	mirror := "https://" + s.daemon("mirror", "mirror", "--listen", "127.0.0.1:0", "--certs", issue("mirror"), "--dir", filepath.Join(dir, "mirror"),
		"--tracker", tracker, "--config", upstreams) // has the address of the registry
	nodes := []string{"n1", "n2", "n3"}
	for i, n := range nodes {
		s.daemon("swarm", "peer", "--name", n, "--listen", fmt.Sprintf("127.0.0.%d:0", i+2), "--certs", issue("node/"+n),
			"--dir", filepath.Join(dir, n), "--tracker", tracker, "--mirror", mirror, "--no-yield")
		group := "dev"
		if n == "n3" {
			group = "other"
		}
		s.server.apply(t, map[string]any{"apiVersion": "v1", "kind": "Node", "metadata": map[string]any{"name": n, "labels": map[string]string{"nodegroup": group}}})
		s.server.driver(t, n) // there is no kubelet that would register it
	}
	s.start("--tracker", tracker, "--certs", issue("controller"), "--region", "cn-hangzhou")

	// One registry and the tier Disk, because the memory of this machine may be too small.
	s.server.create(t, theSample(t, "one", func(md *v1alpha1.ModelDistribution) {
		md.Spec.Targets.Registries = md.Spec.Targets.Registries[:1]
		md.Spec.Targets.Clusters.PreloadConfig.Tier = v1alpha1.TierDisk
	}))
	md := s.server.until(t, "one", "preloaded and Ready", func(md *v1alpha1.ModelDistribution) bool {
		return isTrue(v1alpha1.ConditionReady)(md) && isTrue(v1alpha1.ConditionPreloaded)(md)
	})
	if md.Status.Phase != v1alpha1.PhaseReady || md.Status.Summary.Preloaded != "2/2" || md.Status.Summary.Clusters != "1/1" {
		t.Errorf("%+v", md.Status)
	}
	t.Logf("%s", s.server.kubectl(t, "get", "mdist,mrep,pv,pvc"))
	for _, n := range nodes {
		tree := filepath.Join(dir, n, "models", "by-name", "default.one")
		if n == "n3" {
			if _, err := os.Stat(tree); err == nil {
				t.Error("a node that was not chosen has the model")
			}
			continue
		}
		for name, content := range files {
			if got, err := os.ReadFile(filepath.Join(tree, filepath.FromSlash(name))); err != nil || !bytes.Equal(got, content) {
				t.Errorf("%s on %s: %v", name, n, err)
			}
		}
	}
	pvc := s.server.get(t, "pvc", "one", "-o", "jsonpath={.spec.volumeName} {.spec.accessModes[0]}")
	pv := s.server.get(t, "pv", "default.one.default", "-o", "jsonpath={.spec.csi.driver} {.spec.csi.volumeAttributes.image} {.spec.claimRef.name}")
	if pvc != "default.one.default ReadOnlyMany" || pv != "csi.shoal.dev "+hangzhou+"/qwen/qwen3-8b@"+md.Status.Digest+" one" {
		t.Errorf("PVC %q, PV %q", pvc, pv)
	}

	before := s.server.replica(t)
	sent := s.members[hangzhou].Received()
	member := newMemberServer(t)
	s.join("beijing-1", "cn-beijing", member)
	s.server.until(t, "one", "a second cluster", func(md *v1alpha1.ModelDistribution) bool {
		return isTrue(v1alpha1.ConditionDistributed)(md) && len(md.Status.Clusters) == 2
	})
	if r := member.replica(t); !strings.HasSuffix(r.Spec.Reference, "@"+md.Status.Digest) {
		t.Errorf("the second cluster's replica is %s", r.Spec.Reference)
	}
	// Only the counts are compared. The member may write the status again at any time.
	if after := s.server.replica(t); after.UID != before.UID || after.Generation != before.Generation || len(after.Labels) != len(before.Labels) {
		t.Errorf("the first cluster's replica was touched")
	}
	if again := s.members[hangzhou].Received(); again != sent {
		t.Errorf("%d bytes were pushed again", again-sent)
	}

	// A PVC of somebody else is not changed, and the status mentions it.
	s.server.apply(t, map[string]any{
		"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": map[string]any{"name": "taken", "namespace": "default"},
		"spec": map[string]any{"accessModes": []string{"ReadWriteOnce"}, "resources": map[string]any{"requests": map[string]string{"storage": "1Gi"}}},
	})
	s.server.create(t, theSample(t, "taken", func(md *v1alpha1.ModelDistribution) {
		md.Spec.ModelVersion, md.Spec.Targets.Registries = "v2", md.Spec.Targets.Registries[:1]
	}))
	s.server.until(t, "taken", "the claim is somebody else's", func(md *v1alpha1.ModelDistribution) bool {
		return strings.Contains(clusterOf(md, "hub").Message, "PersistentVolumeClaim default/taken that does not belong to this model")
	})
}

func writeFile(t *testing.T, name, text string) {
	t.Helper()
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
