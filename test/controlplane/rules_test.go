package controlplane

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	applycorev1 "k8s.io/client-go/applyconfigurations/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	ctrlclient "sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/internal/kube/extrameta"
)

const governedValues = `
commonLabels: {team: ml, app.kubernetes.io/instance: shoal}
commonAnnotations: {owner: "$(HOME), a=b"}
claims: {labels: {backup: "no"}}
forwarder: {enabled: true, ports: {webhook: 9443}}
hub: {packer: job, roles: {namespaces: [default]}, secretNamespaces: [default]}
member: {createNamespaces: true}
byName: {namespaces: [default], onlineEndpoint: {enabled: true}}
compileCaches: {namespaces: [default]}
certificates: {extraCAs: "-----BEGIN CERTIFICATE-----"}
mirror: {storage: {size: 1Gi}, upstreams: [{name: registry.test}]}
metrics: {enabled: true, podMonitor: true, alerts: true, dashboard: true}
networkPolicy: {enabled: true}
openShift: true
`

// TestChartMeetsRules: on each kind of cluster, all objects get the common annotations, and all containers a limit.
func TestChartMeetsRules(t *testing.T) {
	t.Parallel()
	for _, cluster := range []string{
		"--kube-version=1.29.0",
		"--api-versions=admissionregistration.k8s.io/v1/MutatingAdmissionPolicy,data.fluid.io/v1alpha1/ThinRuntimeProfile",
	} {
		out, objects := render(t, chart, cluster, "--values="+chart+"/platforms/limits.yaml", valuesFile(t, governedValues))
		for name, o := range objects {
			pod := o.Spec.Template
			if o.Metadata.Annotations["owner"] != "$(HOME), a=b" || len(pod.Spec.Containers) > 0 && pod.Annotations["owner"] == "" {
				t.Errorf("%s lacks the common annotation", name)
			}
			for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
				if c.Resources.Limits.Memory().IsZero() || c.Resources.Requests.Memory().IsZero() {
					t.Errorf("%s has the resources %v", name, c.Resources)
				}
			}
			if mayUseNode := name == "DaemonSet/shoal-peer" || name == "Deployment/shoal-forwarder"; pod.Spec.HostNetwork != mayUseNode {
				t.Errorf("%s has hostNetwork: %v", name, pod.Spec.HostNetwork)
			}
		}
		args := strings.Join(objects["Deployment/shoal-controller"].Spec.Template.Spec.Containers[0].Args, "\n")
		for _, want := range []string{"--label=team=ml", "--annotation=owner=$$(HOME), a=b", "--claim-label=backup=no"} {
			if !strings.Contains(args, want) || strings.Contains(args, "app.kubernetes.io/instance") {
				t.Errorf("want %s, and not Argo CD's label, in:\n%s", want, args)
			}
		}
		if hook := objects["Job/shoal-uninstall"].Spec.Template; hook.Labels["sidecar.istio.io/inject"] != "false" {
			t.Errorf("the hook gets a sidecar: %v", hook.Labels)
		}
		if jobPod(t, objects).Annotations["owner"] == "" || !strings.Contains(out, ":9443=shoal-webhook.") {
			t.Error("packing Jobs lack the annotation, or the forwarder its port")
		}
	}
}

// TestNewObjectsGetMetadata: the transport works with both encodings of a real API server, and with its reviews.
func TestNewObjectsGetMetadata(t *testing.T) {
	t.Parallel()
	s := newBareServer(t)
	extra := extrameta.Config{
		All: extrameta.Metadata{Labels: map[string]string{"team": "ml", "own": "no"}, Annotations: map[string]string{"owner": "a"}},
	}
	for _, encoding := range []string{"application/json", "application/vnd.kubernetes.protobuf"} {
		config, err := clientcmd.BuildConfigFromFlags("", s.kubeconfig)
		if err != nil {
			t.Fatal(err)
		}
		config.ContentType = encoding
		config.Wrap(extra.Wrap)
		client, dry := kubernetes.NewForConfigOrDie(config), metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}
		meta := metav1.ObjectMeta{GenerateName: "a-", Labels: map[string]string{"own": "yes"}}
		secret := &corev1.Secret{ObjectMeta: meta, Data: map[string][]byte{"key": {0, 255}}}
		got, err := client.CoreV1().Secrets("default").Create(within(t), secret, dry)
		if want := "map[own:yes team:ml] map[owner:a] map[key:[0 255]]"; err != nil || fmt.Sprint(got.Labels, got.Annotations, got.Data) != want {
			t.Errorf("%s: %v, want %s: %v", encoding, got, want, err)
		}
		writer, err := ctrlclient.New(config, ctrlclient.Options{})
		if err != nil {
			t.Fatal(err)
		}
		got = secret.DeepCopy()
		got.Namespace = "default"
		if err := extrameta.DryRun(within(t), writer, got); err != nil || len(got.Labels) != 1 {
			t.Errorf("%s, without metadata: %v: %v", encoding, got, err)
		}
		apply := metav1.ApplyOptions{DryRun: dry.DryRun, FieldManager: "test"}
		got, err = client.CoreV1().Secrets("default").Apply(within(t), applycorev1.Secret("a", "default"), apply)
		if err != nil || got.Labels["team"] != "ml" {
			t.Errorf("%s, applied: %v: %v", encoding, got, err)
		}
		review := &authenticationv1.TokenReview{Spec: authenticationv1.TokenReviewSpec{Token: "none"}}
		if review, err = client.AuthenticationV1().TokenReviews().Create(within(t), review, metav1.CreateOptions{}); err != nil || review.Labels != nil {
			t.Errorf("%s: the review %v: %v", encoding, review, err)
		}
	}
}

// TestControllerLabelsObjects: what the controller creates gets the operator's labels, and so do old claims.
func TestControllerLabelsObjects(t *testing.T) {
	r := newRegion(t)
	r.create(t, "old", "default")
	r.bound(t, "default", "old")
	r.controller.end(syscall.SIGTERM)
	r.controller = r.start("--tracker", r.trackerURL, "--plaintext", "--region", "cn-hangzhou",
		"--label=team=ml", "--claim-label=backup=no", "--claim-annotation=owner=a, b")
	r.create(t, "new", "default")
	r.bound(t, "default", "new")
	const claim = "--output=jsonpath={.metadata.labels.team} {.metadata.labels.backup} {.metadata.annotations.owner}"
	for _, name := range []string{"new", "old"} {
		r.server.prints(t, "ml no a, b", "get", "pvc", name, claim)
	}
	r.server.prints(t, "default.new", "get", "pv", "--selector=team=ml,!backup", "--output=name")
}

// testPlaceholderSidecars: with placeholders.allowSidecars, the controller's Pods may have harmless sidecars.
func (r *region) testPlaceholderSidecars(t *testing.T, keeper *corev1.Pod) {
	create := func(sidecar, volume string) (string, error) {
		pod := &corev1.Pod{TypeMeta: keeper.TypeMeta, Spec: *keeper.Spec.DeepCopy()}
		pod.Name, pod.Namespace, pod.Labels = "shoal-placeholder-x", shoalNS, keeper.Labels
		added := fmt.Sprintf(`{"initContainers": [{"name": "s", "image": "s", "restartPolicy": "Always", %s}], "volumes": [{"name": "v", %s}]}`, sidecar, volume)
		if err := json.Unmarshal([]byte(added), &pod.Spec); err != nil {
			t.Fatal(err)
		}
		raw, err := json.Marshal(pod)
		if err != nil {
			t.Fatal(err)
		}
		file := filepath.Join(t.TempDir(), "pod.json")
		writeFile(t, file, string(raw))
		return (&server{kubeconfig: r.account}).try(t, "create", "--dry-run=server", "--filename", file)
	}
	const harmless, empty = `"ports": [{"containerPort": 80}], "readinessProbe": {"httpGet": {"port": 80}}`, `"emptyDir": {}`
	if out, err := create(harmless, empty); err == nil || !strings.Contains(out, "placeholders.allowSidecars=true") {
		t.Errorf("a sidecar by default: %s", out)
	}
	policy, _ := render(t, chart, "--show-only=templates/placeholders.yaml", "--set=placeholders.allowSidecars=true")
	file := filepath.Join(t.TempDir(), "policy.yaml")
	writeFile(t, file, policy)
	r.server.kubectl(t, "apply", "--server-side", "--force-conflicts", "--filename", file)
	await(t, func() string {
		if out, err := create(harmless, empty); err != nil {
			return out
		}
		return ""
	})
	for _, c := range []struct{ sidecar, volume string }{
		{harmless, `"hostPath": {"path": "/"}`},
		{harmless, `"secret": {"secretName": "shoal-ca"}`},
		{harmless, `"projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}`},
		{`"env": [{"name": "K", "valueFrom": {"secretKeyRef": {"name": "shoal-ca", "key": "tls.key"}}}]`, empty},
		{`"envFrom": [{"secretRef": {"name": "shoal-ca"}}]`, empty},
		{`"securityContext": {"privileged": true}`, empty},
		{`"securityContext": {"runAsNonRoot": false}`, empty},
		{`"securityContext": {"capabilities": {"add": ["NET_ADMIN"]}}`, empty},
		{`"ports": [{"containerPort": 80, "hostPort": 80}]`, empty},
		{`"livenessProbe": {"httpGet": {"host": "node.test", "port": 80}}`, empty},
		{`"resources": {"limits": {"nvidia.com/gpu": "1"}}`, empty},
	} {
		if out, err := create(c.sidecar, c.volume); err == nil || !strings.Contains(out, "the controller creates no") {
			t.Errorf("%s, %s: %s", c.sidecar, c.volume, out)
		}
	}
}

// TestClusterAddMeetsRules: the command's Secrets get the common keys of their cluster. A common label of the hub must
// not choose a member, so the hub's Secret gets none.
func TestClusterAddMeetsRules(t *testing.T) {
	s := newSurroundings(t)
	a := newMemberServer(t)
	a.issueTokens(t)
	for _, cluster := range []*server{s.server, a} {
		cluster.kubectl(t, "patch", "deployment/shoal-controller", "-n", shoalNS, "--type=json", "--patch",
			`[{"op": "add", "path": "/spec/template/spec/containers/0/args", "value": ["--label=team=ml", "--annotation=owner=$$(A)"]}]`)
	}
	c := &commands{server: &server{kubeconfig: contexts(t, map[string]*server{"hub": s.server, "a": a})}, binary: s.binary}
	if out, stderr, code := c.run(t, "", "cluster", "add", "a", "--context=a", "--hub-context=hub"); code != 0 {
		t.Fatal(out, stderr)
	}
	const owners = "--output=jsonpath={.items[*].metadata.annotations.owner}"
	a.prints(t, "$(A)", "get", "secrets", "-n", shoalNS, "--selector=team=ml", owners)
	s.server.prints(t, "$(A)", "get", "secrets", "-n", shoalNS, "--selector=!team", owners)
}
