package e2e

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/osstest"
)

// TestRollout: the ways to change the version of a running Deployment that delete a model while Pods use it.
func TestRollout(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	w := newWorld(t)
	s := newSample(t, 1<<20, nil)
	c, client := addCluster(t, w, "one", 1)
	i := newInstallation(t, c, client)
	versions := map[string]map[string][]byte{"v1": s.files, "v2": maps.Clone(s.files)}
	versions["v2"]["config.json"] = []byte(`{"version":2}`)
	for name, content := range versions["v2"] {
		s.oss.Put(sampleBucket, "qwen3-8b/v2/"+name, osstest.Bytes(content))
	}
	i.prepare()
	importReader(t, c.Nodes[0])
	s.secrets(i)
	i.install(map[string]any{
		"cluster": map[string]any{"region": "cn-hangzhou"},
		"hub":     map[string]any{"reach": s.reach}, "mirror": map[string]any{"reach": s.reach},
	})
	reads := func(step, version string) {
		t.Helper()
		began := time.Now()
		i.run("kubectl", "rollout", "status", "deployment/server", "--timeout=3m")
		want := fmt.Sprintf("%x config.json\n", sha256.Sum256(versions[version]["config.json"]))
		err := until(within(t), func(ctx context.Context) error { // the old Pod may still end
			found, err := i.command(ctx, "kubectl", "exec", "deployment/server", "--", "/testapp", "digests", "/model").CombinedOutput()
			if err != nil || !strings.Contains(string(found), want) {
				return fmt.Errorf("%s: the Pod does not read %s: %s", step, version, found)
			}
			return nil
		})
		if err != nil {
			t.Fatalf("%v\n%s", err, i.state())
		}
		t.Logf("%s: a Pod reads %s after %.1f s", step, version, time.Since(began).Seconds())
	}
	sync := func(version string) {
		i.apply(fmt.Sprintf(versioned, version) + "---\n" + fmt.Sprintf(server, version))
	}
	sync("v1")
	reads("first", "v1")

	// A GitOps tool prunes the old object, at worst before it applies anything else.
	i.run("kubectl", "delete", "mdist", "qwen-v1", "--timeout=1m")
	i.run("kubectl", "rollout", "restart", "deployment/server")
	reads("pruned, and restarted", "v1")
	sync("v2")
	reads("out", "v2")
	i.run("kubectl", "wait", "--for=delete", "pvc/qwen-v1", "mrep/default.qwen-v1", "--timeout=1m")
	i.run("kubectl", "delete", "mdist", "qwen-v2", "--timeout=1m")
	sync("v1")
	reads("back", "v1")

	// The object keeps its name, and gets another version.
	i.run("kubectl", "delete", "mdist", "qwen-v1", "--timeout=1m")
	i.apply(strings.Replace(fmt.Sprintf(versioned, "v2"), "name: qwen-v2", "name: qwen-v1", 1))
	i.run("kubectl", "wait", "--for=condition=Ready", "mdist/qwen-v1", "--timeout=3m")
	reads("replaced, and still running", "v1")
	i.run("kubectl", "rollout", "restart", "deployment/server")
	reads("replaced, and restarted", "v2")
}
