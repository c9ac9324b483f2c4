package controlplane

import (
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// TestRolesOfTheHub: a bucket without a Secret is read only when the operator has allowed both the
// namespace and the endpoint. A Job then runs with the namespace's ServiceAccount for roles.
func TestRolesOfTheHub(t *testing.T) {
	s := newJobSurroundings(t)
	files := modelFiles(1, 1<<10)
	s.put(folder, files)
	create := func(name string) {
		s.server.create(t, theSample(t, name, func(md *v1alpha1.ModelDistribution) {
			md.Spec.ModelName, md.Spec.ModelSource.OSS.Secret = v1alpha1.ModelName(name), ""
		}))
	}
	refused := func(name, value string) {
		s.server.until(t, name, value, func(md *v1alpha1.ModelDistribution) bool {
			_, _, message := conditionOf(md, v1alpha1.ConditionSourceResolved)
			return strings.Contains(message, value)
		})
	}
	allow := []string{"--role-namespaces=default", "--role-endpoints=" + strings.TrimPrefix(s.reach[1], endpoint+"=")}

	create("hub")
	for i, value := range []string{"hub.roles.namespaces", "hub.roles.endpoints"} {
		h := s.start(allow[:i]...)
		refused("hub", value)
		h.end(syscall.SIGTERM)
	}
	h := s.start(allow...)
	s.server.until(t, "hub", "Synced", isTrue(v1alpha1.ConditionSynced))
	h.end(syscall.SIGTERM)

	s.server.kubectl(t, "create", "serviceaccount", "shoal-pack")
	k := newKubelet(s)
	h = s.start(k.inJobs...)
	create("job")
	job := k.job()
	if job.Spec.Template.Spec.ServiceAccountName != job.Name {
		t.Error("a namespace that is not listed gets the ServiceAccount for roles")
	}
	k.run(job)
	refused("job", "hub.roles.namespaces")
	h.end(syscall.SIGTERM)

	s.start(slices.Concat(k.inJobs, allow, []string{"--packer-env=HOME", "--packer-pod-labels=injection=on"})...)
	for job.Spec.Template.Spec.ServiceAccountName != "shoal-pack" { // the last hub may have left another Job
		job = k.job()
	}
	pod := job.Spec.Template
	if env := pod.Spec.Containers[0].Env; len(env) != 1 || env[0].Value != s.dir || pod.Labels["injection"] != "on" {
		t.Errorf("environment %v, labels %v", env, pod.Labels)
	}
	k.run(job)
	s.server.until(t, "job", "Synced", isTrue(v1alpha1.ConditionSynced))
	s.holds(hangzhou, "qwen/job", "v1", files)
}

const rolesAndProxy = "hub.packer=job,hub.roles.namespaces={default},proxy.https=http://proxy.test:3128,proxy.noProxy={corp.test}," +
	"cloudIdentity.podLabels.injection=on,cloudIdentity.controller.serviceAccountAnnotations.role=push," +
	"cloudIdentity.jobs.serviceAccountAnnotations.role=pack,cloudIdentity.mirror.serviceAccountAnnotations.role=pull,peer.keepFree=10Gi"

func TestChartRolesAndProxy(t *testing.T) {
	t.Parallel()
	const noACR = `"--acr-role-namespaces="`
	for _, dir := range []string{chart, chartWithOldValues(t)} {
		for flag, want := range map[string]map[string]int{
			"--set=hub.packer=job":              {"_PROXY": 0, "name: shoal-pack\n": 0, noACR: 1},
			"--set=hub.roles.acrNamespaces={a}": {noACR: 0, "--acr-role-namespaces=a": 1},
			"--set=" + rolesAndProxy: {
				"http://proxy.test:3128": 3, ".svc,.cluster.local,$(KUBERNETES_SERVICE_HOST),": 3, ",corp.test\n": 3,
				"--packer-env=HTTPS_PROXY": 1, `injection: "on"`: 2, `injection: \"on\"`: 1,
				"role: push": 1, "role: pack": 1, "role: pull": 1, "shoal.dev/identity": 2,
				"--role-namespaces=default": 1, noACR: 1,
			},
		} {
			out, err := helm(t, "", "template", "shoal", dir, flag, noAnnotations)
			if err != nil {
				t.Fatal(out, err)
			}
			for text, n := range want {
				if got := strings.Count(out, text); got != n {
					t.Errorf("%s %s: %d times %s, want %d", dir, flag, got, text, n)
				}
			}
		}
	}
}
