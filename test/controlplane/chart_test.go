package controlplane

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/internal/testkit/scratch"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

const chart = "../../charts/shoal"

// helm runs helm and returns its output.
func helm(t *testing.T, kubeconfig string, args ...string) (string, error) {
	t.Helper()
	out, err := helmCommand(t, kubeconfig, args...).CombinedOutput()
	return string(out), err
}

func helmCommand(t *testing.T, kubeconfig string, args ...string) *exec.Cmd {
	t.Helper()
	if tools == "" {
		t.Skip("SHOAL_TOOLS is not set: run make test-controlplane")
	}
	cmd := toolCommand(t, "helm", args...)
	cache := scratch.Dir(t)
	cmd.Env = append(cmd.Env, "KUBECONFIG="+kubeconfig, "HELM_CACHE_HOME="+cache, "KUBECACHEDIR="+cache)
	return cmd
}

// chart installs or upgrades the chart, as a user would. Values are as in --set. No Pod runs, because there are no
// nodes.
func (s *server) chart(t *testing.T, values ...string) {
	t.Helper()
	args := []string{"upgrade", "--install", "--reset-values", "shoal", chart, "--namespace", shoalNS, "--create-namespace", "--set", strings.Join(values, ",")}
	if !tier.IsLong() { // the API server checks the objects, too
		args = append(args, "--disable-openapi-validation")
	}
	if out, err := helm(t, s.kubeconfig, args...); err != nil {
		t.Fatalf("helm %v: %v\n%s", args, err, out)
	}
}

// kinds are the values for each kind of installation. TestChartInstalls upgrades from each to the next.
// Mirrors cannot gain or lose volumes, so the neighbours of a kind with volumes have no mirrors.
var kinds = []struct{ name, values string }{
	{"default", ""},
	{"models by name", "byName.namespaces={*},byName.endpoints={minio:9000},steering.enabled=false,byName.enforce=true,forwarder.enabled=true"},
	{"shared endpoint", "sharedEndpoint.enabled=true,sharedEndpoint.tlsSecret=tls,sharedEndpoint.plainTokens=true," +
		"byName.huggingFaceEndpoint=hf.example.com,byName.modelScopeEndpoint=ms.example.com"},
	{"compile caches", "compileCaches.namespaces={*},steering.strong=true"},
	{"roles and a proxy", rolesAndProxy},
	{"signatures", signaturesAndSigning},
	{"Karmada", "hub.engine.name=karmada,hub.engine.secret=engine,hub.engine.policyGroup=policy.one.alibabacloud.com,member.createNamespaces=true"},
	{"hub only", "member.enabled=false,hub.id=old-hub,hub.packer=job,hub.secretNamespaces={default},hub.reach.oss=http://10.0.0.1:80"},
	{"member only", "hub.enabled=false,cluster.name=beijing-1,cluster.region=cn-beijing,mirror.replicas=3,mirror.storage.size=500Gi," +
		"peer.containerd.configure=false"},
	{"member of another cluster's region", "hub.enabled=false,cluster.name=beijing-2,certificates.existingCA=region-ca," +
		"region.tracker=https://10.0.0.1:7070,region.mirror={https://10.0.0.2:7071,https://10.0.0.3:7071}"},
	{"region for other clusters", "mirror.replicas=2,region.service.type=LoadBalancer,region.service.annotations.internal=yes," +
		"mirror.upstreams[0].name=registry.example.com,mirror.upstreams[0].secret=pull"},
}

func TestChartLint(t *testing.T) {
	t.Parallel()
	for _, k := range kinds {
		if out, err := helm(t, "", "lint", "--strict", chart, "--set", k.values); err != nil {
			t.Errorf("%s: %v\n%s", k.name, err, out)
		}
	}
}

// TestChartRefuses: a wrong value is rejected with a message that names the value and what is allowed.
func TestChartRefuses(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ name, values, want string }{
		{"unknown value", "peers.dir=/data", "additional properties 'peers' not allowed"},
		{"unknown value of a group", "hub.enable=true", "at '/hub': additional properties 'enable' not allowed"},
		{"text for a number", "mirror.replicas=two", "at '/mirror/replicas': got string, want integer"},
		{"an empty group", "peer.containerd=null", "peer.containerd is empty"},
		{"no mirrors", "mirror.replicas=0", "at '/mirror/replicas': minimum: got 0, want 1"},
		{"unknown packer", "hub.packer=pod", "at '/hub/packer': value must be one of 'inprocess', 'job'"},
		{"address without a port", "region.tracker=tracker", "region.tracker=tracker is not an address: use https://HOST:PORT"},
		{"relative folder", "peer.dir=models", "peer.dir=models is not a folder for models: use an absolute path such as /var/lib/shoal"},
		{"folder of the system", "peer.dir=/var/lib", "peer.dir=/var/lib is not a folder for models"},
		{"size without a unit", "mirror.storage.size=500GB", "mirror.storage.size=500GB is not a size: use a number with a unit, such as 500Gi"},
		{"short certificates", "certificates.life=1m59s", "certificates.life=1m59s is too short: use at least 2m"},
		{"a file name for authorities", "certificates.extraCAs=ca.crt", "at '/certificates/extraCAs'"},
		{"a key among the authorities", "certificates.extraCAs=BEGIN CERTIFICATE BEGIN PRIVATE KEY", "contains a private key"},
		{"a number in the environment", "mirror.env[0].name=A,mirror.env[0].value=1", "got number, want string"},
		{"alerts without metrics", "metrics.alerts=true", "metrics.alerts is set, but metrics.enabled is not"},
		{"metrics on the peers' port", "metrics.enabled=true,metrics.port=7076", "metrics.port=7076 is another port of Shoal"},
		{"the forwarder on the kubelet's port", "forwarder.enabled=true,forwarder.ports.webhook=10250", "forwarder.ports.webhook=10250 is a port of"},
		{"one port of the forwarder twice", "forwarder.enabled=true,forwarder.ports.webhook=7081", "forwarder.ports.webhook=7081 is a port of"},
		{"Shoal's label for claims", `claims.labels.shoal\.dev/replica=a`, "claims has the key shoal.dev/replica"},
		{"a node's disk and a class", "registry.storage.nodeDisk=true,registry.storage.className=fast", "registry.storage.nodeDisk needs"},
		{"nothing to install", "hub.enabled=false,member.enabled=false", "hub.enabled and member.enabled are both false"},
		{"unknown engine", "hub.engine.name=ocm", "at '/hub/engine/name': value must be one of 'direct', 'karmada'"},
		{"engine without a kubeconfig", "hub.engine.name=karmada", "hub.engine.secret is not"},
		{"kubeconfig without an engine", "hub.engine.secret=engine", "hub.engine.name is direct"},
		{"shared endpoint without a mirror", "sharedEndpoint.enabled=true,member.enabled=false", "needs a mirror in this cluster"},
		{"shared endpoint as its own source", "sharedEndpoint.enabled=true,byName.huggingFaceEndpoint=http://shoal-endpoint:80/", "would ask itself"},
		{
			"the same by its other name", "sharedEndpoint.enabled=true,sharedEndpoint.url=https://m.test:8443/,byName.modelScopeEndpoint=M.test:8443",
			"byName.modelScopeEndpoint=M.test:8443 is the shared endpoint",
		},
		{"plain address for TLS", "sharedEndpoint.enabled=true,sharedEndpoint.tlsSecret=tls,sharedEndpoint.url=http://m.test", "write https://"},
		{"metrics on the shared endpoint's port", "sharedEndpoint.enabled=true,metrics.enabled=true,metrics.port=7084", "port of the shared endpoint"},
		{"half a region", "region.tracker=https://10.0.0.1:7070", "region.tracker is set, but region.mirror is not"},
		{"region of a hub", "member.enabled=false,region.tracker=https://a:1,region.mirror=https://a:2", "Only a member joins a region"},
		{"region with another authority", "cluster.name=b,region.tracker=https://a:1,region.mirror=https://a:2", "set certificates.existingCA to its name"},
		{"region without a name", "certificates.existingCA=ca,region.tracker=https://a:1,region.mirror=https://a:2", "set cluster.name"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			out, err := helm(t, "", "template", "shoal", chart, "--set", c.values)
			if err == nil || !strings.Contains(out, c.want) {
				t.Errorf("%s: %v, want %q\n%.2000s", c.values, err, c.want, out)
			}
		})
	}
}

// TestChartFlags: the program knows all flags that the chart uses.
func TestChartFlags(t *testing.T) {
	t.Parallel()
	shoal := shoalProgram(t)
	for _, k := range kinds {
		out, err := helm(t, "", "template", "shoal", chart, "--set", k.values)
		if err != nil {
			t.Fatalf("%s: %v\n%s", k.name, err, out)
		}
		for _, object := range regexp.MustCompile(`(?m)^---$`).Split(out, -1) {
			var workload struct {
				Spec struct{ Template corev1.PodTemplateSpec }
			}
			if yaml.Unmarshal([]byte(object), &workload) != nil { // another kind, whose spec is different
				continue
			}
			for _, c := range append(workload.Spec.Template.Spec.InitContainers, workload.Spec.Template.Spec.Containers...) {
				out, err := exec.CommandContext(within(t), shoal, append(c.Args, "--help")...).CombinedOutput()
				if err != nil {
					t.Errorf("%s: shoal %v: %v\n%s", k.name, c.Args, err, out)
				}
			}
		}
	}
}

// noAnnotations leaves out the webhook and the rights that the annotation shoal.dev/use needs.
const noAnnotations = "--set-json=byName.namespaces=[]"

// TestChartSteers: policies steer Pods where the cluster knows them, and the webhook elsewhere. Without steering, the
// controller has none of the rights for it.
func TestChartSteers(t *testing.T) {
	t.Parallel()
	const knows = "--api-versions=admissionregistration.k8s.io/v1/MutatingAdmissionPolicy"
	parts := map[string]string{
		"policies": "kind: MutatingAdmissionPolicy\n", "webhook": "kind: MutatingWebhookConfiguration\n", "listens": "- --webhook=",
		"lists": "- --steer-pods\n", "nodes": "resources: [nodes]\n  verbs: [patch]", "pods": "resources: [pods, pods/status]\n  verbs: [patch]",
	}
	for flags, want := range map[string]string{
		knows:                                               "lists nodes policies",
		"--kube-version=1.25.0":                             "listens lists nodes webhook",
		knows + " --set=steering.webhook=true":              "listens lists nodes webhook",
		knows + " --set=steering.strong=true":               "listens lists nodes pods webhook",
		knows + " --set=steering.enabled=false":             "",
		"--set=steering.enabled=false,steering.strong=true": "",
		"--set=member.enabled=false":                        "",
	} {
		out, _ := render(t, chart, append(strings.Fields(flags), noAnnotations)...)
		var has []string
		for name, text := range parts {
			if strings.Contains(out, text) {
				has = append(has, name)
			}
		}
		if slices.Sort(has); strings.Join(has, " ") != want {
			t.Errorf("%s: the chart has %q, want %q", flags, has, want)
		}
	}
	if out, err := helm(t, "", "template", chart, "--kube-version=1.26.0", "--set=steering.strong=true"); err == nil || !strings.Contains(out, "Kubernetes 1.27") {
		t.Errorf("the strong mode without scheduling gates: %v", err)
	}
}

// TestChartContainerd: the configuration of containerd is restored when peers no longer write it.
func TestChartContainerd(t *testing.T) {
	t.Parallel()
	out, err := helm(t, "", "template", "shoal", chart, "--set", "peer.containerd.configure=false", "--show-only", "templates/peer.yaml")
	if err != nil {
		t.Fatal(out, err)
	}
	objects := strings.Split(out, "\n---\n")
	n := slices.IndexFunc(objects, func(o string) bool { return strings.Contains(o, "\nkind: DaemonSet\n") })
	if n < 0 {
		t.Fatalf("no DaemonSet in\n%s", out)
	}
	var set appsv1.DaemonSet
	if err := yaml.Unmarshal([]byte(objects[n]), &set); err != nil {
		t.Fatal(err)
	}
	pod := set.Spec.Template.Spec
	if strings.Contains(strings.Join(pod.Containers[0].Args, " "), "--containerd-config") {
		t.Errorf("the peer configures containerd: %v", pod.Containers[0].Args)
	}
	if len(pod.InitContainers) != 1 {
		t.Fatalf("%d init containers, want the one that restores containerd", len(pod.InitContainers))
	}
	c := pod.InitContainers[0]
	if want := []string{"peer", "uninstall", "--best-effort", "--containerd-config=auto", "--host-root=/host"}; !slices.Equal(c.Args, want) {
		t.Errorf("it runs %v, want %v", c.Args, want)
	}
	if !slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.MountPath == "/host/etc" && !m.ReadOnly }) {
		t.Errorf("it cannot write to the /etc of the node: %v", c.VolumeMounts)
	}
}

// TestChartInstalls: an API server accepts every kind of installation, and upgrades between them. Only the peer
// needs privileges. An upgrade that would add volumes to the mirrors is refused with the command that helps.
func TestChartInstalls(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	s := newBareServer(t)
	s.kubectl(t, "create", "namespace", shoalNS)
	s.kubectl(t, "label", "namespace", shoalNS, "pod-security.kubernetes.io/enforce=privileged", "pod-security.kubernetes.io/warn=restricted")
	for _, k := range kinds {
		s.chart(t, k.values)
		manifest, err := helm(t, s.kubeconfig, "get", "manifest", "shoal", "--namespace", shoalNS)
		if err != nil {
			t.Fatal(manifest, err)
		}
		if strings.Contains(manifest, "shoal-uninstall") { // hooks are not part of the manifest
			t.Errorf("%s: the account that may change the peers exists before an uninstallation", k.name)
		}
		file := filepath.Join(t.TempDir(), "manifest.yaml")
		writeFile(t, file, manifest)
		// Helm does not show the warnings of the API server, kubectl does.
		out := s.kubectl(t, "apply", "--server-side", "--force-conflicts", "--dry-run=server", "-f", file)
		for line := range strings.Lines(out) {
			if strings.Contains(line, "Warning") && !strings.Contains(line, "hostNetwork=true") {
				t.Errorf("%s: %s", k.name, line)
			}
		}
	}
	out, err := helm(t, s.kubeconfig, "upgrade", "shoal", chart, "--namespace", shoalNS, "--set", "mirror.storage.size=500Gi")
	if err == nil || !strings.Contains(out, "delete statefulset shoal-mirror") {
		t.Errorf("volumes for existing mirrors: %v\n%s", err, out)
	}
}

// TestChartForeignCRD: the chart does not change a CRD of the same name from another product. It adopts its own CRDs
// after an uninstallation that has kept them.
func TestChartForeignCRD(t *testing.T) {
	t.Parallel()
	s := newBareServer(t)
	const name = "modeldistributions.ack.alibabacloud.com"
	s.kubectl(t, "apply", "--server-side", "-f", filepath.Join(crds, "ack.alibabacloud.com_modeldistributions.yaml"))
	s.kubectl(t, "label", "crd", name, "app.kubernetes.io/part-of-")
	install := []string{"install", "shoal", chart, "--namespace", shoalNS, "--create-namespace", "--take-ownership"}
	if out, err := helm(t, s.kubeconfig, install...); err == nil || !strings.Contains(out, "belongs to another product") {
		t.Errorf("over another product's CRD: %v\n%s", err, out)
	}
	s.chart(t, "hub.enabled=false")
	s.deleteCRDs(t, name)
	s.chart(t, "")
	if out, err := helm(t, s.kubeconfig, "uninstall", "shoal", "--namespace", shoalNS, "--no-hooks"); err != nil || !strings.Contains(out, name) {
		t.Errorf("the uninstallation does not name what it keeps: %v\n%s", err, out)
	}
	s.chart(t, "")
	if out, err := helm(t, s.kubeconfig, "uninstall", "shoal", "--namespace", shoalNS, "--no-hooks"); err != nil {
		t.Fatal(out, err)
	}
	install[1] = "another-name"
	if out, err := helm(t, s.kubeconfig, install...); err != nil {
		t.Errorf("a release with another name does not adopt them: %v\n%s", err, out)
	}
}

// TestChartPermissions: what the controller's account may do after each kind of installation, and nothing more.
func TestChartPermissions(t *testing.T) {
	t.Parallel()
	s := newBareServer(t)
	client, err := kubernetes.NewForConfig(s.control.Config())
	if err != nil {
		t.Fatal(err)
	}
	s.kubectl(t, "create", "namespace", "team")
	const (
		hubs  = "default hub jobs team"
		all   = hubs + " member"
		none  = ""
		ack   = "ack.alibabacloud.com"
		shoal = "shoal.dev"
	)
	rights := []struct{ verb, group, resource, name, namespace, granted string }{
		{"create", "authentication.k8s.io", "tokenreviews", "", "", all},
		{"update", "", "secrets", "shoal-ca", shoalNS, all},
		{"update", "", "secrets", "cluster-b", shoalNS, hubs}, // to renew its token; a policy limits that to the Secrets of clusters,
		{"list", "", "secrets", "", shoalNS, all},
		{"list", "", "secrets", "", "team", none},
		{"get", "", "secrets", "push-secret", "team", hubs},
		{"get", "", "secrets", "push-secret", "other", "default hub jobs"},
		{"update", "", "configmaps", "shoal-ca", shoalNS, all},
		{"update", "", "configmaps", "packing", shoalNS, hubs},
		{"get", "", "configmaps", "settings", "team", none},
		{"patch", ack, "modeldistributions", "m", "team", hubs},
		{"update", ack, "modeldistributions/status", "m", "team", hubs},
		{"delete", ack, "modeldistributions", "m", "team", "default"},
		{"create", shoal, "retainedimages", "", "team", hubs},
		{"create", "batch", "jobs", "", "team", "jobs team"},
		{"create", "batch", "jobs", "", "other", "jobs"},
		{"create", "", "pods", "", "team", none},
		{"list", "", "pods", "", "other", "default member"},
		{"create", shoal, "modelreplicas", "", "", "default member"}, // for what an engine delivers
		{"create", shoal, "modeldeliveries", "", "", none},
		{"create", "", "namespaces", "", "", none},
		{"update", shoal, "modelreplicas/status", "m", "", "default member"},
		{"list", "", "nodes", "", "", "default member"},
		{"patch", "", "nodes", "n1", "", "default member"},
		{"create", "", "persistentvolumes", "", "", "default member"},
		{"get", "", "persistentvolumeclaims", "m", "team", "default jobs team member"},
		{"delete", "", "persistentvolumeclaims", "m", "team", "default member"},
		{"get", "", "secrets", "shoal-pull-1", shoalNS, all},
		{"patch", "", "secrets", "shoal-pull-1", shoalNS, "default member"},
		{"delete", "", "secrets", "shoal-pull-1", shoalNS, "default member"},
		{"delete", "", "pods", "shoal-mirror-0", shoalNS, "default member"},
		{"delete", "", "pods", "shoal-registry-0", shoalNS, hubs},
		{"patch", "apps", "statefulsets", "shoal-registry", shoalNS, none},
		{"delete", "", "pods", "shoal-peer-abcde", shoalNS, "default"}, // a policy limits these three to placeholders
		{"create", "", "pods", "", shoalNS, "default"},
		{"patch", "", "pods/status", "shoal-peer-abcde", shoalNS, "default"},
		{"patch", "", "pods", "shoal-peer-abcde", shoalNS, none},
		{"patch", "apps", "daemonsets", "shoal-peer", shoalNS, none},
	}
	wrong := func(install string) (wrong []string) {
		for _, r := range rights {
			resource, sub, _ := strings.Cut(r.resource, "/")
			review, err := client.AuthorizationV1().SubjectAccessReviews().Create(within(t), &authorizationv1.SubjectAccessReview{
				Spec: authorizationv1.SubjectAccessReviewSpec{
					User: "system:serviceaccount:" + shoalNS + ":shoal-controller",
					ResourceAttributes: &authorizationv1.ResourceAttributes{
						Verb: r.verb, Group: r.group, Resource: resource, Subresource: sub, Name: r.name, Namespace: r.namespace,
					},
				},
			}, metav1.CreateOptions{})
			if err != nil {
				t.Fatal(err)
			}
			if review.Status.Allowed != slices.Contains(strings.Fields(r.granted), install) {
				wrong = append(wrong, fmt.Sprintf("%s %s %s in %q: %v", r.verb, r.resource, r.name, r.namespace, review.Status.Allowed))
			}
		}
		return wrong
	}
	for _, install := range []struct{ name, values string }{
		{"default", ""},
		{"hub", "member.enabled=false"},
		{"member", "hub.enabled=false,steering.placeholders=false"},
		{"jobs", "member.enabled=false,hub.packer=job"},
		{"team", "member.enabled=false,hub.packer=job,hub.secretNamespaces={team}"},
	} {
		s.chart(t, "crds.enabled=false", install.values)
		t.Log(install.name)
		// The API server uses changed roles only after a moment.
		await(t, func() string { return strings.Join(wrong(install.name), "\n") })
	}
}
