package test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/registrytest"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/tracker/wire"
)

// TestReferrerHabits reads each form of signature with the commands, and with a node behind a mirror.
func TestReferrerHabits(t *testing.T) {
	tier.Slow(t)
	key := signaturetest.NewKey(t)
	policy := "--signature-policy=" + signaturetest.PolicyFile(t, signaturetest.Rule("enforce", "*", key))
	forms := map[string]func(testing.TB, *registry.Repository, digest.Digest){
		"bundle": key.Sign, "tag": key.SignLegacy, "layers": key.SignAsReferrer,
		"stranger": signaturetest.NewKey(t).Sign,
	}
	for name, habit := range registrytest.ReferrerHabits() {
		t.Run(name, func(t *testing.T) {
			if name != "403" { // TestHubWithReferrerHabits has all of them
				tier.Long(t)
			}
			t.Parallel()
			r := newEmptyRegion(t)
			front := registrytest.Front(t, r.upstream.host, habit)
			repo, err := registry.Open(front+"/models/m", registry.Config{PlainHTTP: true})
			must(t, err)
			defer repo.Close()
			var desired wire.Desired
			for form, sign := range forms {
				dir, copied := t.TempDir(), front+"/models/copy:"+form
				must(t, os.WriteFile(filepath.Join(dir, "weights"), []byte(form), 0o644))
				sign(t, repo, r.push(dir, form).Digest())
				args := []string{"copy", repo.Name() + ":" + form, copied}
				if name == "403" { // the API may have further signatures
					if res := finish(t, shoal(t, args...)); res.code == 0 || !strings.Contains(res.stderr, "may lack signatures") {
						t.Errorf("%v: %+v", args, res)
					}
					args = append(args, "--allow-lost-signatures")
				}
				succeed(t, args...)
				for _, args := range [][]string{{"verify", copied}, {"pull", copied, t.TempDir()}} {
					out, err := shoal(t, append(args, policy)...).CombinedOutput()
					if (err != nil) != (form == "stranger") {
						t.Errorf("%v: %v\n%s", args, err, out)
					}
				}
				desired.Models = append(desired.Models, wire.DesiredModel{Name: form, Reference: copied, AllNodes: true})
			}
			r.startTracker()
			must(t, r.Control.SetDesired(t.Context(), desired))
			r.startMirror("mirror", regiontest.Upstream(front), "--tracker", r.Tracker.URL())
			node := r.addNode(policy)
			r.until("the node has only the signed models", func() bool {
				right := 0
				for _, m := range r.status(node).Models {
					isRefused := strings.Contains(m.Error, "another key")
					if m.Name == "stranger" && isRefused || m.Name != "stranger" && m.State == "Ready" {
						right++
					}
				}
				return right == len(forms)
			})
		})
	}
}
