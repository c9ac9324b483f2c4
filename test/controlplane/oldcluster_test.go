package controlplane

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/tracker/client"
)

// TestWithoutPolicies: with the objects that the chart has for Kubernetes 1.25, only RBAC keeps a hub from the key of
// the certificate authority. The login for pulling still reaches the mirrors.
func TestWithoutPolicies(t *testing.T) {
	s := newBareSurroundings(t)
	out, _ := render(t, chart, "--kube-version=1.25.0", "--no-hooks", "--set=crds.enabled=false")
	if strings.Contains(out, "kind: ValidatingAdmissionPolicy") {
		t.Error("the chart has policies, which Kubernetes 1.25 does not know")
	}
	old := s.server
	old.install(t)
	old.kubectl(t, "create", "namespace", shoalNS)
	manifest := filepath.Join(t.TempDir(), "manifest.yaml")
	writeFile(t, manifest, out)
	old.kubectl(t, "apply", "--server-side", "-f", manifest)

	const pullNS = shoalNS + "-pull"
	for _, account := range []string{"shoal-hub", "shoal-controller"} {
		as := "--as=system:serviceaccount:" + shoalNS + ":" + account
		await(t, func() string { // the API server uses new roles only after a moment
			if out, err := old.try(t, "auth", "can-i", "patch", "secrets", "-n", pullNS, as); err != nil {
				return out
			}
			return ""
		})
		if _, err := old.try(t, "auth", "can-i", "patch", "secrets/cluster-b", "-n", shoalNS, as); err == nil {
			t.Errorf("%s may change the credentials of other clusters", account)
		}
	}
	for _, verb := range []string{"get", "list", "create", "patch", "update", "delete"} {
		if _, err := old.try(t, "auth", "can-i", verb, "secrets/shoal-ca", "-n", shoalNS, "--as=system:serviceaccount:"+shoalNS+":shoal-hub"); err == nil {
			t.Errorf("a hub may %s the Secret of the certificate authority", verb)
		}
	}

	for _, weaker := range [][]string{ // docs/security.md lists these
		{"shoal-controller", "persistentvolumes", "default"}, {"shoal-controller", "secrets", shoalNS}, {"shoal-hub", "secrets", pullNS},
	} {
		old.kubectl(t, "auth", "can-i", "create", weaker[1], "-n", weaker[2], "--as=system:serviceaccount:"+shoalNS+":"+weaker[0])
	}
	old.kubectl(t, "create", "token", "shoal-viewer", "-n", shoalNS, "--as=system:serviceaccount:"+shoalNS+":shoal-hub")
	old.kubectl(t, "auth", "can-i", "patch", "nodes", "--as=system:serviceaccount:"+shoalNS+":shoal-controller")

	url := "http://" + s.daemon("tracker", "tracker", "--listen", "127.0.0.1:0", "--plaintext")
	track, err := client.New(client.Config{URL: url})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(track.Close)
	s.account = old.account(t, "shoal-controller")
	s.start("--tracker", url, "--plaintext", "--pull-secret-namespace", pullNS)
	s.put(folder, modelFiles(1, 1<<10))
	old.secret(t, "access", "Opaque", map[string]string{"akId": accessKey, "akSecret": accessPass})
	old.pushSecret(t, "push-secret", pushUser, pushPass)
	old.pushSecret(t, "pull", "puller", "pull-pass")
	md := theSample(t, "one")
	md.Spec.Targets.Registries = md.Spec.Targets.Registries[:1]
	md.Spec.Targets.Registries[0].PullSecret = "pull"
	old.create(t, md)
	await(t, func() string {
		set, err := track.Desired(within(t), "", "", 0)
		if err != nil || len(set.Models) != 1 || set.Models[0].Login == nil || set.Models[0].Login.Password != "pull-pass" {
			return fmt.Sprintf("the mirrors are told %v, %v", set, err)
		}
		return ""
	})
	if out := old.get(t, "secrets", "-A", "-l", "shoal.dev/hub", "-o", "jsonpath={.items[*].metadata.namespace}"); out != pullNS {
		t.Errorf("the pull Secrets are in %q, want %s", out, pullNS)
	}
}
