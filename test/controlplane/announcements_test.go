package controlplane

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/osstest"
)

// TestNodeReadsWhileModelIsPacked: the bucket holds back the end of one shard. The other three reach mirror and node, with
// the cluster's login, before there is a tag. The registry sends each of them once.
func TestNodeReadsWhileModelIsPacked(t *testing.T) {
	const shard = 17 << 20
	s := newSurroundings(t)
	s.put(folder, modelFiles(1, shard))
	gate := make(chan struct{})
	s.failOSS(func(r *http.Request) osstest.Fault {
		var off, end int64
		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "model-3") && rangeOf(r, &off, &end) && end > shard*3/4 {
			return osstest.Fault{Fault: faults.Fault{Wait: gate}}
		}
		return osstest.Fault{}
	})
	dir, registry := t.TempDir(), s.members[hangzhou]
	s.shoal("certs", "init", filepath.Join(dir, "ca"))
	issue := func(role string) string {
		to := filepath.Join(dir, "certs", filepath.FromSlash(role))
		s.shoal("certs", "issue", filepath.Join(dir, "ca"), to, role)
		return to
	}
	tracker := "https://" + s.daemon("tracker", "tracker", "--listen", "127.0.0.1:0", "--certs", issue("tracker"))
	mirror := "https://" + s.daemon("mirror", "mirror", "--listen", "127.0.0.1:0", "--certs", issue("mirror"), "--dir", filepath.Join(dir, "mirror"),
		"--tracker", tracker, "--reach", hangzhou+"=http://"+registry.Addr().String())
	s.daemon("swarm", "peer", "--name", "n1", "--listen", "127.0.0.2:0", "--certs", issue("node/n1"),
		"--dir", filepath.Join(dir, "n1"), "--tracker", tracker, "--mirror", mirror, "--no-yield")
	s.server.apply(t, map[string]any{"apiVersion": "v1", "kind": "Node", "metadata": map[string]any{"name": "n1", "labels": map[string]string{"nodegroup": "dev"}}})
	s.server.driver(t, "n1")
	s.start("--tracker", tracker, "--mirror", mirror, "--certs", issue("controller"), "--region", "cn-hangzhou")

	// These are left from packings that have ended while the hub was away.
	for name, announcement := range map[string]string{
		"expired": `{"repository": "r.example.com/m", "expires": "2020-01-01T00:00:00Z"}`,
		"damaged": `{"repository": "", "expires": "2999-01-01T00:00:00Z"}`,
	} {
		s.server.apply(t, map[string]any{
			"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/dockerconfigjson",
			"metadata":   map[string]any{"name": clusters.LoginPrefix + name, "namespace": shoalNS, "labels": map[string]string{clusters.HubLabel: "other"}},
			"stringData": map[string]string{".dockerconfigjson": "{}", clusters.AnnouncementKey: announcement},
		})
	}

	s.server.create(t, theSample(t, "one", func(md *v1alpha1.ModelDistribution) {
		md.Spec.Targets.Registries = md.Spec.Targets.Registries[:1]
		md.Spec.Targets.Registries[0].PullSecret = "push-secret"
		md.Spec.Targets.Clusters.PreloadConfig.Tier = v1alpha1.TierDisk
	}))
	await(t, func() string {
		if sent := registry.SentTotal(); sent < 3*shard {
			return fmt.Sprintf("the registry has sent %d bytes", sent)
		}
		if layers, _ := filepath.Glob(filepath.Join(dir, "n1", "blobs", "*")); len(layers) < 3 {
			return fmt.Sprintf("the node has the layers %q", layers)
		}
		return ""
	})
	if replicas := s.server.get(t, "mrep", "-o", "name"); replicas != "" || s.tagged(hangzhou, "qwen/qwen3-8b", "v1") {
		t.Errorf("an incomplete image has a tag, or the replica %q", replicas)
	}
	close(gate)
	s.server.until(t, "one", "preloaded", isTrue(v1alpha1.ConditionPreloaded))
	if sent := registry.SentTotal(); sent > 4*shard+1<<20 {
		t.Errorf("the registry has sent %d bytes of %d", sent, 4*shard)
	}
	await(t, func() string {
		const template = `go-template={{range .items}}{{range .metadata.ownerReferences}}{{.name}}{{end}}:{{range $key, $_ := .data}} {{$key}}{{end}};{{end}}`
		if got := s.server.kubectl(t, "get", "secrets", "-n", shoalNS, "-l", clusters.HubLabel, "-o", template); got != "default.one: .dockerconfigjson;" {
			return "the owners and keys of the pull Secrets are " + got
		}
		return ""
	})
}

// TestEndOfPackingCutsNoRequest: the packing ends while layers are on their way to the second registry. None of them is
// read or begun twice.
func TestEndOfPackingCutsNoRequest(t *testing.T) {
	const shard = 17 << 20
	s := newSurroundings(t)
	files := modelFiles(1, shard)
	s.put(folder, files)
	copying, packaged := make(chan struct{}), make(chan struct{})
	s.failOSS(func(r *http.Request) osstest.Fault {
		var off, end int64
		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "model-3") && rangeOf(r, &off, &end) && end > shard*3/4 {
			return osstest.Fault{Fault: faults.Fault{Wait: copying}}
		}
		return osstest.Fault{}
	})
	var begun atomic.Int64
	s.fail(beijing, func(r *http.Request) faults.Fault {
		if r.Method != http.MethodPatch || r.ContentLength < 1<<20 || !strings.HasPrefix(r.Header.Get("Content-Range"), "0-") {
			return faults.Fault{}
		}
		if begun.Add(1) == 1 {
			close(copying)
		}
		return faults.Fault{Wait: packaged}
	})
	s.start()
	s.server.create(t, theSample(t, "one"))
	s.server.until(t, "one", "Packaged", isTrue(v1alpha1.ConditionPackaged))
	close(packaged)
	s.server.until(t, "one", "Synced", isTrue(v1alpha1.ConditionSynced))
	s.holds(beijing, "test/qwen3-8b", "v1", files)
	if read := s.members[hangzhou].SentTotal(); begun.Load() != 4 || read > 4*shard+1<<20 {
		t.Errorf("%d uploads of four shards have begun, and have read %d bytes of %d", begun.Load(), read, 4*shard)
	}
}

// TestFailureEndsAnnouncement: the packing begins again after its announcement, and fails before it has anything to
// announce. The cluster must not keep its nodes for the model until the announcement expires.
func TestFailureEndsAnnouncement(t *testing.T) {
	r := newRegion(t)
	r.put(folder, modelFiles(1, 17<<20))
	r.failOSS(func(req *http.Request) osstest.Fault {
		var off, end int64
		if req.Method == http.MethodGet && strings.Contains(req.URL.Path, "model-3") && rangeOf(req, &off, &end) && end > 12<<20 {
			return osstest.Fault{Fault: faults.Fault{Wait: t.Context().Done()}}
		}
		return osstest.Fault{}
	})
	r.server.create(t, theSample(t, "one", func(md *v1alpha1.ModelDistribution) {
		md.Spec.Targets.Registries = md.Spec.Targets.Registries[:1]
	}))
	announcements := func() string {
		return r.server.get(t, "secrets", "-n", shoalNS, "-l", clusters.HubLabel, "-o", "name")
	}
	await(t, func() string { return lacks(announcements(), clusters.LoginPrefix) })
	r.server.kubectl(t, "patch", "mdist", "one", "--type=merge", "--patch", `{"spec":{"modelSource":{"oss":{"secret":"missing"}}}}`)
	r.server.until(t, "one", "Failed", func(md *v1alpha1.ModelDistribution) bool { return md.Status.Phase == v1alpha1.PhaseFailed })
	await(t, func() string { return announcements() })
}
