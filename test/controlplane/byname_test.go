package controlplane

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

func use(text string) string { return fmt.Sprintf("annotations: {shoal.dev/use: %q}", text) }

// answer returns what kubectl says about new objects, whether it fails or not.
func (s *server) answer(t *testing.T, objects string, flags ...string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "objects.yaml")
	writeFile(t, file, objects)
	out, _ := s.try(t, append([]string{"create", "--filename", file}, flags...)...)
	return out
}

// lacks returns "" if text has all words.
func lacks(text string, words ...string) string {
	for _, w := range words {
		if !strings.Contains(text, w) {
			return fmt.Sprintf("want %q in: %s", w, text)
		}
	}
	return ""
}

// TestByName tests the admission of the annotation shoal.dev/use, with the chart's rights. Nothing is packed, because
// the built-in registry does not run; TestModelByName in test/e2e has one.
func TestByName(t *testing.T) {
	r := newIdleRegion(t)
	s := r.server
	const controller = "--as=system:serviceaccount:" + shoalNS + ":shoal-controller"
	mayCreate := func(namespace string) bool {
		_, err := s.try(t, "auth", "can-i", "create", "modeldistributions", controller, "--namespace", namespace)
		return err == nil
	}
	if !mayCreate("other") {
		t.Error("the controller lacks the right by default")
	}
	claim := func(name string) string {
		return "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: " + modeluse.Model{Kind: "hf", Name: name}.ClaimName() +
			"}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}"
	}
	s.applyText(t, claim("o/taken"))
	s.chart(t, "crds.enabled=false", "byName.namespaces={default}")
	down := httptest.NewServer(http.NotFoundHandler()) // stands for tracker, registry and model hub
	t.Cleanup(down.Close)
	address := "https://" + down.Listener.Addr().String()
	pointTo := r.runWebhook(t, "--dir", t.TempDir(), "--listen=127.0.0.1:0", "--certs", t.TempDir(), "--tracker", address,
		"--built-in-registry", address, "--by-name-namespaces=default", "--by-name-hugging-face", address)
	await(t, func() string { return lacks(s.answer(t, vllm(use("o/a"), ""), "--dry-run=server"), "denied") })
	if !mayCreate("default") || mayCreate("other") {
		t.Error("the controller should have the right in the allowed namespace alone")
	}

	template := func(text string) string {
		return "template: {metadata: {labels: {a: b}, " + use(text) + "}, spec: {containers: [{name: c, image: i}]}}"
	}
	const deployment = "{apiVersion: apps/v1, kind: Deployment, metadata: {name: a, %s}, spec: {selector: {matchLabels: {a: b}}, %s}}"
	const cronJob = "{apiVersion: batch/v1, kind: CronJob, metadata: {name: a}, spec: {schedule: '@daily', jobTemplate: {spec: {%s}}}}"
	for object, words := range map[string][]string{
		vllm(use("hf://o/a"), ""): {"HF_HUB_CACHE", "subPath: models--o--a", "claimName: use-a-"},
		vllm("labels: {shoal.dev/schedule: any}, "+use("hf://o/a"), ""): {"claimName: use-a-"},
		vllm(use("o/a"), ""):                                   {"denied", `such as "hf://Qwen/Qwen3-8B"`},
		vllm(use("s3://models"), ""):                           {"denied", "byName.models"},
		vllm(use("hf://o/taken"), ""):                          {"denied", "PersistentVolumeClaim with other content"},
		claim("o/a"):                                           {"denied", "choose another one"},
		fmt.Sprintf(deployment, "", template("o/a")):           {"denied", "does not begin with hf://"},
		fmt.Sprintf(deployment, use("hf://o/a"), template("")): {"Warning", "Pod template"},
		fmt.Sprintf(cronJob, template("o/a")):                  {"denied", "does not begin with hf://"},
	} {
		if wrong := lacks(s.answer(t, object, "--dry-run=server", "--output=yaml"), words...); wrong != "" {
			t.Errorf("%s: %s", object, wrong)
		}
	}
	// The policies leave the Pod to the webhook, so it requires one label for both of its models.
	name := modeluse.Model{Kind: "hf", Name: "o/a"}.ClaimName()
	got := s.admitted(t, vllm("labels: {shoal.dev/schedule: required}, "+use("hf://o/a"), "", "one"), "--dry-run=server")
	if want := "required one." + name + ".default.models.shoal.dev/available"; got != want {
		t.Errorf("the Pod has the affinity %q, want %q", got, want)
	}
	await(t, func() string {
		out, _ := s.try(t, "create", controller, "--dry-run=server", "--filename", filepath.Join(examples, "modeldistribution.yaml"))
		return lacks(out, "only the ModelDistributions of the annotation")
	})

	s.createTogether(t, 200, "hf://o/many", " https://huggingface.co/o/many\n", "hf://o/many@main")
	await(t, func() string {
		told := s.get(t, "events", "--field-selector=involvedObject.kind=Pod", "--output=jsonpath={.items[*].involvedObject.name} ")
		for i := range 200 {
			if wrong := lacks(told, fmt.Sprintf("many-%03d", i)); wrong != "" {
				return wrong
			}
		}
		return ""
	})
	if models := strings.Fields(s.get(t, "modeldistributions", "--output=name")); len(models) != 1 {
		t.Errorf("200 Pods and some dry runs have made %q", models)
	}
	s.acceptsWhatParseDoes(t)

	s.kubectl(t, "patch", "mutatingwebhookconfiguration/shoal-steering", "--patch", // as with byName.enforce=false
		`{"webhooks":[{"name":"standby.shoal.dev","failurePolicy":"Ignore"}]}`)
	pointTo("127.0.0.1:0")
	await(t, func() string { return lacks(s.answer(t, vllm(use("o/a"), ""), "--dry-run=server"), "pod/vllm created") })
	s.applyText(t, vllm(use("hf://o/late"), ""))
	await(t, func() string {
		return lacks(s.kubectl(t, "get", "events", "--field-selector=involvedObject.name=vllm"), "ModelNotMounted", "Create the Pod again")
	})
}

// createTogether creates Pods at the same time, with the annotations in turn. All have to get a volume.
func (s *server) createTogether(t *testing.T, count int, annotations ...string) {
	t.Helper()
	config, err := clientcmd.BuildConfigFromFlags("", s.kubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	config.QPS = -1
	pods, ctx := kubernetes.NewForConfigOrDie(config).CoreV1().Pods("default"), within(t)
	var group errgroup.Group
	for i := range count {
		group.Go(func() error {
			pod := &corev1.Pod{Spec: corev1.PodSpec{AutomountServiceAccountToken: new(false), Containers: []corev1.Container{{Name: "c", Image: "i"}}}}
			pod.Name, pod.Annotations = fmt.Sprintf("many-%03d", i), map[string]string{modeluse.Annotation: annotations[i%len(annotations)]}
			pod, err := pods.Create(ctx, pod, metav1.CreateOptions{})
			if err == nil && len(pod.Spec.Volumes) != 1 {
				err = fmt.Errorf("%s has the volumes %v", pod.Name, pod.Spec.Volumes)
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		t.Fatal(err)
	}
}

// acceptsWhatParseDoes checks the ModelDistributions of annotations with random changes.
func (s *server) acceptsWhatParseDoes(t *testing.T) {
	t.Helper()
	random, marks := rand.New(rand.NewPCG(1, 2)), strings.Split("/ . .. - -- _ A 0 : @ * é "+strings.Repeat("a", 70), " ")
	var objects []string
	for _, annotation := range []string{
		"hf://o/a@v1 include=*.b secret=s", "modelscope://o/a endpoint=e/p", "oss://bbb/p region=r", "s3://bbb/p",
		"gs://bbb/p", "az://ccc/p account=aaa", "oci://r:1/a/b:v",
	} {
		for found := 0; found < 30; {
			at := random.IntN(len(annotation) + 1)
			models, _ := modeluse.Parse(annotation[:at] + marks[random.IntN(len(marks))] + annotation[at:])
			for _, m := range models {
				md := v1alpha1.ModelDistribution{Spec: m.Spec("hub", "")}
				md.APIVersion, md.Kind, md.Name = v1alpha1.GroupVersion().String(), "ModelDistribution", m.ClaimName()
				raw, _ := yaml.Marshal(md)
				objects, found = append(objects, string(raw)), found+1
			}
		}
	}
	if out := s.answer(t, strings.Join(objects, "---\n"), "--dry-run=server"); strings.Count(out, " created ") != len(objects) {
		t.Errorf("the API server refuses some objects:\n%s", out)
	}
}
