package controlplane

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

// chartObject is an object of the chart. Only workloads have a template, and only ConfigMaps have data.
type chartObject struct {
	Kind     string
	Metadata metav1.ObjectMeta
	Spec     struct{ Template corev1.PodTemplateSpec }
	Data     map[string]string
}

// render runs helm template, and returns its output and the objects by "KIND/NAME".
func render(t *testing.T, dir string, flags ...string) (string, map[string]chartObject) {
	t.Helper()
	out, err := helm(t, "", append([]string{"template", "shoal", dir, "--namespace", shoalNS}, flags...)...)
	if err != nil {
		t.Fatalf("helm template %v: %v\n%s", flags, err, out)
	}
	objects := map[string]chartObject{}
	for _, text := range regexp.MustCompile(`(?m)^---$`).Split(out, -1) {
		var o chartObject
		if err := yaml.Unmarshal([]byte(text), &o); err != nil {
			t.Fatalf("%v\n%s", err, text)
		}
		if o.Kind != "" {
			objects[o.Kind+"/"+o.Metadata.Name] = o
		}
	}
	return out, objects
}

// valuesFile returns the flag that gives helm these values.
func valuesFile(t *testing.T, values string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "values.yaml")
	writeFile(t, file, values)
	return "--values=" + file
}

// chartWithOldValues returns the chart as helm upgrade --reuse-values renders it: only with the defaults that
// release 0.1.0 had. Each such upgrade hands them on, so an installation of the last release may still have them.
func chartWithOldValues(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(chart)); err != nil {
		t.Fatal(err)
	}
	released, err := os.ReadFile("testdata/values-0.1.0.txt")
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, "values.yaml")
	raw, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var values map[string]any
	if err := yaml.Unmarshal(raw, &values); err != nil {
		t.Fatal(err)
	}
	var prune func(prefix string, group map[string]any)
	prune = func(prefix string, group map[string]any) {
		for key, value := range group {
			if !slices.Contains(strings.Fields(string(released)), prefix+key) {
				delete(group, key)
			} else if inner, ok := value.(map[string]any); ok {
				prune(prefix+key+".", inner)
			}
		}
	}
	prune("", values)
	if raw, err = yaml.Marshal(values); err != nil {
		t.Fatal(err)
	}
	writeFile(t, file, string(raw))
	return dir
}

// TestChartIsRepeatable: Argo CD renders the chart again and again, and must see no difference. An upgrade with
// --reuse-values gives the same objects as a new installation that serves no annotation.
func TestChartIsRepeatable(t *testing.T) {
	t.Parallel()
	const job = "--set=hub.packer=job"
	first, _ := render(t, chart, job)
	if again, _ := render(t, chart, job); again != first {
		t.Error("again, the chart gives other objects")
	}
	want, _ := render(t, chart, job, noAnnotations, "--set=byName.enforce=false")
	if out, _ := render(t, chartWithOldValues(t), job); out != want {
		t.Error("with the values of the last release, the chart gives other objects")
	}
}

const usualValues = `
hub: {packer: job, roles: {namespaces: [default]}}
commonLabels: {team: ml, app.kubernetes.io/name: another}
certificates: {extraCAs: "-----BEGIN CERTIFICATE-----"}
proxy: {https: "http://proxy.test"}
networkPolicy: {enabled: true, nodeCIDRs: ["10.0.0.0/8", "fd00::/8"], metricsFrom: [{namespaceSelector: {}}]}
jobs: &usual
  nodeSelector: {pool: system}
  tolerations: [{operator: Exists}]
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: Exists}]}]
  priorityClassName: high
  resources: {limits: {cpu: 10m}, requests: {memory: 2Gi}}
  env: [{name: HTTPS_PROXY, value: "http://own.test"}]
  extraArgs: [--verbose]
  podLabels: {label: "true"}
  podAnnotations: {note: "{{ text }}"}
  serviceAccountAnnotations: {role: one}
controller: &all {<<: *usual, annotations: {wave: "1"}}
tracker: *all
registry: *all
mirror: *all
peer: *all
uninstall: *all
`

// TestChartClientCertificate: the mirror has the files that its configuration names.
func TestChartClientCertificate(t *testing.T) {
	t.Parallel()
	out, objects := render(t, chart, valuesFile(t, "mirror: {upstreams: [{name: a.test, clientCertSecret: client}]}"))
	spec := objects["StatefulSet/shoal-mirror"].Spec.Template.Spec
	logins := spec.Volumes[slices.IndexFunc(spec.Volumes, func(v corev1.Volume) bool { return v.Name == "logins" })]
	secret := logins.Projected.Sources[0].Secret
	for i, field := range []string{"clientCert", "clientKey"} {
		item, key := secret.Items[i], []string{corev1.TLSCertKey, corev1.TLSPrivateKeyKey}[i]
		if secret.Name != "client" || item.Key != key || !strings.Contains(out, field+": /etc/shoal/logins/"+item.Path+"\n") {
			t.Errorf("%s is not the key %s of the Secret: %v", field, key, secret)
		}
	}
	if strings.Contains(out, "clientCertSecret") {
		t.Error("the mirror gets a field that it does not know")
	}
}

// TestChartWorkloads: each workload takes each of the usual values.
func TestChartWorkloads(t *testing.T) {
	t.Parallel()
	_, objects := render(t, chart, valuesFile(t, usualValues))
	for name, o := range objects {
		if l := o.Metadata.Labels; l["team"] != "ml" || l["app.kubernetes.io/name"] != "shoal" {
			t.Errorf("%s has the labels %v", name, l)
		}
	}
	pods := map[string]corev1.PodTemplateSpec{"shoal-pack": jobPod(t, objects)}
	for _, name := range []string{
		"Deployment/shoal-controller", "Deployment/shoal-tracker", "StatefulSet/shoal-mirror", "DaemonSet/shoal-peer", "Job/shoal-uninstall",
		"StatefulSet/shoal-registry",
	} {
		pods[objects[name].Metadata.Name] = objects[name].Spec.Template
		if objects[name].Metadata.Annotations["wave"] != "1" {
			t.Errorf("%s lacks its annotation", name)
		}
	}
	for name, pod := range pods {
		spec, c := pod.Spec, pod.Spec.Containers[0]
		required := spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms[0].MatchExpressions
		proxies := slices.DeleteFunc(slices.Clone(c.Env), func(v corev1.EnvVar) bool { return v.Name != "HTTPS_PROXY" })
		trusts := slices.ContainsFunc(c.Env, func(v corev1.EnvVar) bool { return v.Name == "SSL_CERT_DIR" }) &&
			slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == "extra-cas" })
		for value, has := range map[string]bool{
			"nodeSelector":      spec.NodeSelector["pool"] == "system",
			"tolerations":       spec.Tolerations[len(spec.Tolerations)-1] == corev1.Toleration{Operator: corev1.TolerationOpExists},
			"affinity":          required[len(required)-1].Key == "disk",
			"priorityClassName": spec.PriorityClassName == "high",
			"resources": c.Resources.Limits.Cpu().String() == "10m" && c.Resources.Requests.Cpu().IsZero() &&
				c.Resources.Requests.Memory().String() == "2Gi",
			"env":                       len(proxies) == 1 && proxies[0].Value == "http://own.test",
			"extraArgs":                 c.Args[len(c.Args)-1] == "--verbose",
			"podLabels":                 pod.Labels["label"] == "true" && pod.Labels["team"] == "ml",
			"podAnnotations":            pod.Annotations["note"] == "{{ text }}",
			"serviceAccountAnnotations": objects["ServiceAccount/"+name].Metadata.Annotations["role"] == "one",
			"extraCAs":                  trusts == (name != "shoal-tracker" && name != "shoal-uninstall" && name != "shoal-registry"),
		} {
			if !has {
				t.Errorf("%s does not follow the value %s", name, value)
			}
		}
	}
	if first := pods["shoal-mirror"].Spec.Tolerations[0]; first.TolerationSeconds == nil {
		t.Errorf("the mirror's first toleration is %v, so it would stay on a lost node", first)
	}
	peers := pods["shoal-peer"].Spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms[0]
	if !slices.ContainsFunc(peers.MatchExpressions, func(r corev1.NodeSelectorRequirement) bool {
		return r.Operator == corev1.NodeSelectorOpNotIn && slices.Equal(r.Values, []string{"fargate"})
	}) {
		t.Errorf("Fargate's nodes get peers: %v", peers)
	}
}

// TestChartLetsNodesGo: Cluster Autoscaler keeps a node for each emptyDir that a Pod does not give up.
func TestChartLetsNodesGo(t *testing.T) {
	t.Parallel()
	_, objects := render(t, chart)
	for _, name := range []string{"Deployment/shoal-controller", "Deployment/shoal-tracker", "StatefulSet/shoal-mirror", "StatefulSet/shoal-registry"} {
		pod := objects[name].Spec.Template
		var local []string
		for _, v := range pod.Spec.Volumes {
			if v.EmptyDir != nil {
				local = append(local, v.Name)
			}
		}
		given := pod.Annotations["cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes"]
		if want := strings.Join(local, ","); given != want || want == "" {
			t.Errorf("%s gives up the volumes %q, want %q", name, given, want)
		}
	}
}

// TestChartRegistry: one value removes all of the built-in registry. It follows the controller to its nodes.
func TestChartRegistry(t *testing.T) {
	t.Parallel()
	for _, value := range []string{"registry.enabled=false", "hub.enabled=false"} {
		out, objects := render(t, chart, "--set=networkPolicy.enabled=true,"+value)
		for name := range objects {
			if strings.Contains(name, "shoal-registry") || strings.Contains(name, "shoal-upload") {
				t.Errorf("with %s, there is %s", value, name)
			}
		}
		if strings.Contains(out, "--built-in-registry") {
			t.Errorf("with %s, a component looks for the registry", value)
		}
	}
	for values, want := range map[string]string{"": "system", ",registry.nodeSelector.pool=disks": "disks"} {
		out, objects := render(t, chart, "--set=controller.nodeSelector.pool=system"+values)
		if strings.Contains(out, "- kind: ServiceAccount\n  name: shoal-registry") {
			t.Error("a role is bound to the registry, which needs no rights in the API server")
		}
		if got := objects["StatefulSet/shoal-registry"].Spec.Template.Spec.NodeSelector["pool"]; got != want {
			t.Errorf("the registry runs in the pool %q, want %q", got, want)
		}
	}
}

// jobPod returns what the chart adds to the Pods of packing Jobs, and checks that the controller can read it.
func jobPod(t *testing.T, objects map[string]chartObject) (pod corev1.PodTemplateSpec) {
	t.Helper()
	text := objects["ConfigMap/shoal-job-pod"].Data["pod.yaml"]
	file := filepath.Join(t.TempDir(), "pod.yaml")
	writeFile(t, file, text)
	if _, err := packing.ReadPodPatch(file); err != nil {
		t.Error(err)
	}
	if err := yaml.UnmarshalStrict([]byte(text), &pod); err != nil {
		t.Fatal(err)
	}
	return pod
}

// TestChartPlatforms: an API server accepts the output of helm template for each platform, and with all usual values.
func TestChartPlatforms(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	s := newBareServer(t)
	s.kubectl(t, "create", "namespace", shoalNS)
	files, err := filepath.Glob(chart + "/platforms/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	flags := []string{valuesFile(t, usualValues)}
	for _, file := range files {
		flags = append(flags, "--values="+file)
	}
	for _, flag := range flags {
		out, objects := render(t, chart, flag, "--set=hub.packer=job,crds.enabled=false")
		jobPod(t, objects)
		manifest := filepath.Join(t.TempDir(), "manifest.yaml")
		writeFile(t, manifest, out)
		s.kubectl(t, "apply", "--server-side", "--dry-run=server", "-f", manifest)
	}
}

// TestChartOnOpenShift: OpenShift refuses Pods that choose their user, unless they may be privileged.
func TestChartOnOpenShift(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"--set=openShift=true", "--api-versions=security.openshift.io/v1"} {
		out, objects := render(t, chart, flag, "--set=hub.packer=job")
		if strings.Contains(out, "65532") || !strings.Contains(objects["ConfigMap/shoal-job-pod"].Data["pod.yaml"], "runAsUser: null") {
			t.Errorf("%s: a Pod chooses its user", flag)
		}
		if _, ok := objects["RoleBinding/shoal-peer-privileged"]; !ok {
			t.Errorf("%s: peers may not be privileged", flag)
		}
	}
}

// TestSubchart: a parent chart can switch Shoal off, and can give it a namespace of its own.
func TestSubchart(t *testing.T) {
	t.Parallel()
	parent := t.TempDir()
	if err := os.CopyFS(filepath.Join(parent, "charts", "shoal"), os.DirFS(chart)); err != nil {
		t.Fatal(err)
	}
	writeFile(t, filepath.Join(parent, "Chart.yaml"), `{apiVersion: v2, name: platform, version: 1.0.0,
  dependencies: [{name: shoal, alias: models, version: "*", condition: models.enabled}]}`)
	writeFile(t, filepath.Join(parent, "values.yaml"), "{global: {domain: example.com}, models: {enabled: true, namespaceOverride: own}}")
	for _, version := range []string{"1.25.0", "1.36.0"} {
		out, objects := render(t, parent, "--kube-version="+version, "--set=models.crds.enabled=false", "--no-hooks",
			"--api-versions=admissionregistration.k8s.io/v1/MutatingAdmissionPolicy")
		if objects["DaemonSet/shoal-peer"].Metadata.Namespace != "own" {
			t.Errorf("%s: the peers are not in the namespace own", version)
		}
		if !strings.Contains(out, "- --subchart=models\n") {
			t.Errorf("%s: the controller would advise to replace the parent with Shoal's chart", version)
		}
		for line := range strings.Lines(out) {
			if strings.Contains(line, shoalNS) {
				t.Errorf("%s: the namespace of the release remains in %q", version, line)
			}
		}
	}
	if _, objects := render(t, parent, "--set=models.enabled=false"); len(objects) > 0 {
		t.Errorf("%d objects although it is switched off", len(objects))
	}
}
