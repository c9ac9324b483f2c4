package e2e

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
)

// TestVLLM: vLLM's own package serves a published model from an annotated Pod. It gives the same tokens, and has the same
// name in its metrics, as in a Pod that downloads the model. testdata/clients/on-cpu replaces its kernels for GPUs.
func TestVLLM(t *testing.T) {
	environment := clientEnvironment(t, "vllm")
	p := newPlatform(t, platformConfig{nodes: 1})
	relay := startHubRelay(t, new(sample).listen(t), publishedHub)
	_, install, _, _ := readmeLines(t)
	p.follow([]string{strings.Join([]string{install, room, "--set byName.huggingFaceEndpoint=" + relay.URL}, " ")})
	p.awaitAdmission()
	importPrograms(t, librariesImage, cluster.Files{"/bin/sh": "/bin/sh"}, nil, p.cluster.Nodes...)

	direct := vllmPod(t, "direct", environment)
	delete(direct.Annotations, modeluse.Annotation)
	c := &direct.Spec.Containers[0]
	c.Env = append(c.Env, corev1.EnvVar{Name: "HF_ENDPOINT", Value: relay.URL}, corev1.EnvVar{Name: "HF_HUB_DISABLE_XET", Value: "1"})
	want := askVLLM(p, direct, environment)
	t.Logf("without Shoal:\n%s", want)
	p.expect(want, "Paris", `model_name="`+exampleModel+`"`)
	p.run("kubectl", "delete", "pod", direct.Name, "--now")

	// This Pod has no way to Hugging Face.
	if got := askVLLM(p, vllmPod(t, "annotated", environment), environment); got != want {
		t.Errorf("with Shoal:\n%s", got)
	}
	p.run("kubectl", "delete", "pod", "annotated", "--now")

	// Admission cannot add --served-model-name to a script, so this Pod gets the endpoint.
	scripted := vllmPod(t, "scripted", environment)
	c = &scripted.Spec.Containers[0]
	c.Command, c.Args = []string{"/bin/sh", "-c"}, []string{"exec " + strings.Join(slices.Concat(c.Command, c.Args), " ")}
	if got := askVLLM(p, scripted, environment); got != want {
		t.Errorf("in a script:\n%s", got)
	}
}

func vllmPod(t *testing.T, name, environment string) *corev1.Pod {
	t.Helper()
	kernels, err := filepath.Abs("testdata/clients/on-cpu")
	must(t, err)
	var example appsv1.Deployment
	text, err := os.ReadFile(filepath.Join(root, "examples/vllm-cpu.yaml"))
	must(t, errors.Join(err, yaml.UnmarshalStrict(text, &example)))
	template := example.Spec.Template
	pod := environmentPod(name, template.Annotations[modeluse.Annotation], environment, environment+"/bin/vllm",
		append([]string{"serve"}, template.Spec.Containers[0].Args...)...)
	pod.Spec.EnableServiceLinks, pod.Spec.SecurityContext = new(false), &corev1.PodSecurityContext{RunAsUser: new(int64(1000))}
	c := &pod.Spec.Containers[0]
	c.Env[slices.IndexFunc(c.Env, func(v corev1.EnvVar) bool { return v.Name == "PATH" })].Value += ":/usr/bin"
	c.Env = append(c.Env, corev1.EnvVar{Name: "PYTHONPATH", Value: "/on-cpu"})
	for at, source := range map[string]corev1.VolumeSource{
		"/on-cpu":  {HostPath: &corev1.HostPathVolumeSource{Path: kernels}},
		"/usr":     {HostPath: &corev1.HostPathVolumeSource{Path: "/usr"}}, // vLLM runs lscpu
		"/dev/shm": {EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}},
	} {
		volume := filepath.Base(at)
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: volume, MountPath: at, ReadOnly: source.HostPath != nil})
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: volume, VolumeSource: source})
	}
	health := &corev1.HTTPGetAction{Path: "/health", Port: intstr.FromInt(8000)}
	c.ReadinessProbe = &corev1.Probe{ProbeHandler: corev1.ProbeHandler{HTTPGet: health}, PeriodSeconds: 2}
	return pod
}

// askVLLM starts a server, and returns its answers.
func askVLLM(p *platform, pod *corev1.Pod, environment string) string {
	p.t.Helper()
	create(p.t, p.client, pod)
	err := wait.PollEvery(wait.Within(p.t, publishedPatience), time.Second, func(ctx context.Context) error {
		now, err := p.client.CoreV1().Pods(pod.Namespace).Get(ctx, pod.Name, metav1.GetOptions{})
		switch {
		case err != nil:
			return err
		case now.Status.Phase == corev1.PodFailed:
			return wait.Final(errors.New("vLLM has failed"))
		case len(now.Status.ContainerStatuses) == 0 || !now.Status.ContainerStatuses[0].Ready:
			return errors.New("vLLM is not ready")
		}
		return nil
	})
	if err != nil {
		p.t.Fatalf("%v\n%s\n%s", err, p.run("kubectl", "logs", pod.Name, "--tail=150"), describe(p.client, pod))
	}
	script, err := os.ReadFile("testdata/clients/ask.py")
	must(p.t, err)
	return p.run("kubectl", "exec", pod.Name, "--container=app", "--", environment+"/bin/python", "-c", string(script), exampleModel)
}
