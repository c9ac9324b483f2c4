package controlplane

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	"sigs.k8s.io/yaml"
)

const strictValues = "--values=" + chart + "/platforms/strict.yaml"

// clusterWideRights returns what the cluster's bindings in a manifest grant, as sorted lines "ACCOUNT RESOURCE: VERBS".
// It leaves out Shoal's own kinds.
func clusterWideRights(t *testing.T, manifest string) (lines []string) {
	t.Helper()
	type roleOrBinding struct {
		rbacv1.ClusterRoleBinding `json:",inline"`
		Rules                     []rbacv1.PolicyRule `json:"rules"`
	}
	rules, bindings := map[string][]rbacv1.PolicyRule{}, []rbacv1.ClusterRoleBinding{}
	for text := range strings.SplitSeq(manifest, "\n---\n") {
		var o roleOrBinding
		if err := yaml.Unmarshal([]byte(text), &o); err != nil {
			t.Fatal(err)
		}
		switch o.Kind {
		case "ClusterRole":
			rules[o.Name] = o.Rules
		case "ClusterRoleBinding":
			bindings = append(bindings, o.ClusterRoleBinding)
		}
	}
	for _, b := range bindings {
		if rules[b.RoleRef.Name] == nil {
			t.Errorf("%s binds a role that is not the chart's", b.Name)
		}
		for _, subject := range b.Subjects {
			for _, rule := range rules[b.RoleRef.Name] {
				for _, resource := range rule.Resources {
					if !strings.HasPrefix(resource, "model") && resource != "retainedimages" {
						lines = append(lines, fmt.Sprintf("%s %s: %s", subject.Name, resource, strings.Join(rule.Verbs, " ")))
					}
				}
			}
		}
	}
	slices.Sort(lines)
	return lines
}

// TestStrictValues: with the file of each platform, the strict values leave only what docs/security.md lists. A new right
// of the chart has to be turned off in that file, or added here and there.
func TestStrictValues(t *testing.T) {
	t.Parallel()
	allowed := []string{
		"shoal-controller csinodes: get list watch",
		"shoal-controller events: create patch",
		"shoal-controller namespaces: get",
		"shoal-controller namespaces: get list watch",
		"shoal-controller nodes: get list watch",
		"shoal-controller persistentvolumeclaims: get list watch create patch delete",
		"shoal-controller persistentvolumes: get list watch create patch delete",
		"shoal-controller pods: list watch",
		"shoal-controller tokenreviews: create",
		"shoal-peer nodes/configz: get",
		"shoal-uninstall persistentvolumes: list",
		"shoal-uninstall pods: list",
	}
	files, err := filepath.Glob(chart + "/platforms/*.yaml")
	if err != nil || len(files) < 2 {
		t.Fatal(files, err)
	}
	for i, file := range files {
		version := []string{"1.36.0", "1.25.0"}[i%2]
		out, objects := render(t, chart, "--values="+file, strictValues, "--set=crds.enabled=false", "--kube-version="+version,
			"--api-versions=data.fluid.io/v1alpha1/ThinRuntimeProfile")
		rights := clusterWideRights(t, out)
		more := slices.DeleteFunc(slices.Clone(rights), func(right string) bool { return slices.Contains(allowed, right) })
		if len(rights) == 0 || len(more) > 0 {
			t.Errorf("%s: %d rights in all namespaces, among them %q", file, len(rights), more)
		}
		for _, wide := range []string{"kind: MutatingWebhookConfiguration", "system:authenticated", "role-namespaces=*"} {
			if strings.Contains(out, wide) {
				t.Errorf("%s: the chart has %s", file, wide)
			}
		}
		if _, ok := objects["NetworkPolicy/shoal-controller"]; !ok {
			t.Errorf("%s: the controller has no NetworkPolicy", file)
		}
		for _, folder := range hostPaths(objects) {
			if !strings.HasSuffix(folder, "/shoal") && !strings.Contains(folder, "/kubelet/") && folder != "/sys/fs/cgroup" {
				t.Errorf("%s: a Pod mounts %s", file, folder)
			}
		}
	}
}

// strictChart installs or upgrades the chart with the strict values, and further flags.
func (s *server) strictChart(t *testing.T, flags ...string) {
	t.Helper()
	args := []string{"upgrade", "--install", "shoal", chart, "--namespace", shoalNS, "--create-namespace", strictValues}
	if out, err := helm(t, s.kubeconfig, append(args, flags...)...); err != nil {
		t.Fatalf("helm %v: %v\n%s", args, err, out)
	}
}

// TestStrictSecrets: no account of the chart reads a Secret of another namespace, except the controller in those named.
func TestStrictSecrets(t *testing.T) {
	t.Parallel()
	s := newBareServer(t)
	for _, namespace := range []string{"named", "other"} {
		s.kubectl(t, "create", "namespace", namespace)
		s.kubectl(t, "create", "secret", "generic", "login", "-n", namespace)
	}
	as := func(account string) string { return "--as=system:serviceaccount:" + shoalNS + ":" + account }
	refused := func(account string, args ...string) {
		t.Helper()
		if out, err := s.try(t, append(args, as(account))...); err == nil || !strings.Contains(out, "Forbidden") {
			t.Errorf("%s may %v: %s", account, args, out)
		}
	}
	s.strictChart(t)
	s.prints(t, "yes", "auth", "can-i", "list", "pods", "-A", as("shoal-controller")) // the roles are in effect
	refused("shoal-controller", "get", "secret", "login", "-n", "named")

	s.strictChart(t, "--set=hub.secretNamespaces={named}")
	s.prints(t, "login", "get", "secret", "login", "-n", "named", as("shoal-controller"))
	refused("shoal-controller", "get", "secrets", "-n", "named")
	accounts := s.get(t, "serviceaccounts", "-n", shoalNS, "-o", "jsonpath={.items[*].metadata.name}")
	if !strings.Contains(accounts, "shoal-peer") {
		t.Fatalf("the accounts are %s", accounts)
	}
	for account := range strings.FieldsSeq(accounts) {
		refused(account, "get", "secret", "login", "-n", "other")
		refused(account, "get", "secrets", "-A")
	}
}

// TestDoctorNamesUnusedRights: doctor's advice follows the bindings and models of the cluster, and ends when it is taken.
func TestDoctorNamesUnusedRights(t *testing.T) {
	t.Parallel()
	s := newBareServer(t)
	c := &commands{server: s, binary: shoalProgram(t)}
	advises := func(want ...string) {
		t.Helper()
		out, stderr, _ := c.run(t, "", "doctor", "--json") // it fails, because no Pod runs here
		type finding struct{ Check, Level, Says, Do string }
		var report struct{ Findings []finding }
		if err := json.Unmarshal([]byte(out), &report); err != nil {
			t.Fatalf("%v\n%s%s", err, out, stderr)
		}
		found := slices.DeleteFunc(report.Findings, func(f finding) bool { return f.Check != "rights" })
		if !slices.EqualFunc(found, want, func(f finding, text string) bool {
			return f.Level == "ok" && strings.Contains(f.Says+" "+f.Do, text)
		}) {
			t.Errorf("%+v, want %q", found, want)
		}
	}
	s.chart(t, "mirror.upstreams[0].name=docker.io", "byName.namespaces={default}", "hub.roles.acrNamespaces={*}")
	s.kubectl(t, "wait", "--for=condition=Established", "crd", "--all")
	s.create(t, theSample(t, "one"))
	const secrets, roles = "hub.secretNamespaces={default}", "hub.roles.acrNamespaces={default}"
	advises(secrets, roles, "registry.uploadGroups", claimsOnly, "steering.placeholders=false")

	s.apply(t, map[string]any{"apiVersion": "v1", "kind": "Node", "metadata": map[string]any{"name": "n1"}})
	s.kubectl(t, "patch", "node", "n1", "--subresource=status", "-p", `{"status":{"images":[{"names":["docker.io/a/b:1"]}]}}`)
	s.kubectl(t, "create", "serviceaccount", "default")
	s.kubectl(t, "run", "server", "--image=server", "--labels=shoal.dev/schedule=required")
	advises(secrets, roles, "registry.uploadGroups")

	s.strictChart(t, "--set=peer.containerd.restore=true,hub.secretNamespaces={default,kube-public},"+roles)
	advises("read Secrets in kube-public, where no model needs that")
	s.strictChart(t, "--set=peer.containerd.restore=true,"+secrets+","+roles)
	advises("no wide right was found")
}
