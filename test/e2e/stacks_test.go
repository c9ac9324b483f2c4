package e2e

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/s3test"
	"github.com/shoal-project/shoal/test/cluster"
)

// stacksFolder has what make e2e-stacks builds.
var stacksFolder = os.Getenv("SHOAL_STACKS")

const (
	// Admission recognizes programs by the names of their images.
	stackEngineImage     = "shoal.test/vllm:1"
	stackDownloaderImage = "shoal.test/storage-initializer:1"

	privateBucket, publicBucket = "models", "adapters"
)

// TestStacks: the Pods of serving stacks load tiny models with the real huggingface_hub. The source
// sends the weights once, and no Pod stores a copy.
//
// The controllers of LeaderWorkerSet and KubeRay are the real programs. KServe's controller and
// webhook do not run: the test creates Pods of the shape that they make. vLLM, Ray and KServe's
// downloader are the stand-ins in testdata/stacks.
func TestStacks(t *testing.T) {
	if stacksFolder == "" {
		t.Skip("SHOAL_STACKS is not set: run make e2e-stacks")
	}
	s := startStacks(t)
	t.Run("KServe", func(t *testing.T) { testKServe(t, s) })
	t.Run("LeaderWorkerSet", func(t *testing.T) { testLeaderWorkerSet(t, s) })
	t.Run("KubeRay", func(t *testing.T) { testKubeRay(t, s) })
}

// stacks is a cluster with Shoal, a model hub and a store of buckets.
type stacks struct {
	*platform

	hub      *modelhubtest.Server
	store    *s3test.Server
	endpoint string // of the store
}

func startStacks(t *testing.T) stacks {
	s := stacks{platform: newPlatform(t, platformConfig{nodes: 2}), hub: startModelHub(t)}
	s.store = s3test.New(s3test.Config{
		Keys:   map[string]buckettest.Key{accessKey: {Secret: accessSecret}},
		Public: []string{publicBucket},
	})
	s.endpoint = s.sample.serve(t, "store", s.store)
	s.run("kubectl", "create", "secret", "generic", "store",
		"--from-literal=AWS_ACCESS_KEY_ID="+accessKey,
		"--from-literal=AWS_SECRET_ACCESS_KEY="+accessSecret)
	s.run("helm", "install", "shoal", "charts/shoal", "--namespace", shoalNS, room,
		"--set=byName.namespaces={default},byName.enforce=true,byName.maxModels=20",
		"--set=byName.models={hf://Acme/*,s3://"+privateBucket+"/*}",
		"--set=byName.endpoints={"+s.endpoint+"},byName.huggingFaceEndpoint="+s.hub.HuggingFace,
		"--wait", "--timeout=5m")
	s.awaitAdmission()

	const engine = "testdata/stacks/engine.py"
	s.importImage(stackEngineImage, "/bin/vllm", cluster.Files{
		"/bin/vllm": engine, "/bin/ray": engine, "/bin/bash": "/bin/bash",
	})
	s.importImage(stackDownloaderImage, "/bin/download", cluster.Files{
		"/bin/download": "testdata/stacks/downloader.py", "/bin/sh": "/bin/sh",
	})
	return s
}

// in returns the same cluster for a subtest.
func (s stacks) in(t *testing.T) stacks {
	p, i := *s.platform, *s.installation
	p.t, i.t = t, t
	p.installation, s.platform = &i, &p
	return s
}

func (s stacks) importImage(reference, entrypoint string, files cluster.Files) {
	s.t.Helper()
	archive, err := os.Create(filepath.Join(s.t.TempDir(), "image.tar"))
	must(s.t, err)
	defer archive.Close()
	image := cluster.Image{Entrypoint: []string{entrypoint}, Layers: []cluster.Files{files}}
	must(s.t, image.WriteTar(archive, reference))
	for _, n := range s.cluster.Nodes {
		must(s.t, n.Import(within(s.t), archive.Name()))
	}
}

// stackModel is a tiny model. The name and the content of its weights are unique.
type stackModel struct {
	name, commit string // on the hub
	address      string
	weights      string
	files        map[string][]byte
	sent         func() int64 // bytes of the weights
}

const weightsIndex = "model.safetensors.index.json"

func newStackModel(name string) stackModel {
	weights := name + ".safetensors"
	return stackModel{weights: weights, files: map[string][]byte{
		weights:          safetensors(name, 1<<20),
		weightsIndex:     fmt.Appendf(nil, `{"weight_map": {"w": %q}}`, weights),
		"config.json":    []byte(`{"model_type": "llama"}`),
		"tokenizer.json": []byte(`{}`),
	}}
}

func (s stacks) onHub(name string) stackModel {
	m := newStackModel(name)
	m.name, m.address = "Acme/"+name, "hf://Acme/"+name
	m.commit = s.hub.Commit(m.name, m.files)
	m.sent = func() int64 { return s.hub.Sent(m.weights) }
	return m
}

func (s stacks) inBucket(bucket, name string) stackModel {
	m := newStackModel(name)
	m.address = "s3://" + bucket + "/" + name
	for file, content := range m.files {
		s.store.Put(bucket, name+"/"+file, s3test.Bytes(content))
	}
	m.sent = func() int64 { return s.store.Sent(bucket, name+"/"+m.weights) }
	return m
}

// template returns a Pod with one engine, and the label app. The annotation may be empty.
func (s stacks) template(app, annotation string, engine corev1.Container) corev1.PodTemplateSpec {
	pod := corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": app}},
		Spec: corev1.PodSpec{
			Containers:                    []corev1.Container{engine},
			SecurityContext:               &corev1.PodSecurityContext{RunAsUser: new(int64(1000))},
			TerminationGracePeriodSeconds: new(int64(1)),
			Volumes:                       []corev1.Volume{scratchVolume("tmp")},
		},
	}
	if annotation != "" {
		pod.Annotations = map[string]string{modeluse.Annotation: annotation}
	}
	// Python comes from the node, in place of an image of several GB.
	for _, v := range []struct{ name, folder string }{
		{"python", os.Getenv("SHOAL_HUB_LIBRARY")}, {"lib", "/lib"}, {"lib64", "/lib64"},
	} {
		source := corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: v.folder}}
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: v.name, VolumeSource: source})
	}
	return pod
}

func scratchVolume(name string) corev1.Volume {
	source := corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}
	return corev1.Volume{Name: name, VolumeSource: source}
}

// container returns a container for a template. It can reach both sources, and store downloads.
func (s stacks) container(name, image string) corev1.Container {
	return corev1.Container{
		Name: name, Image: image,
		Env: []corev1.EnvVar{
			{Name: "HOME", Value: "/tmp"},
			{Name: "HF_ENDPOINT", Value: s.hub.HuggingFace},
			{Name: "HF_HUB_DISABLE_TELEMETRY", Value: "1"},
			{Name: "AWS_ENDPOINT_URL", Value: s.endpoint},
		},
		VolumeMounts: []corev1.VolumeMount{
			{Name: "tmp", MountPath: "/tmp"},
			{Name: "python", MountPath: "/python", ReadOnly: true},
			{Name: "lib", MountPath: "/lib", ReadOnly: true},
			{Name: "lib64", MountPath: "/lib64", ReadOnly: true},
		},
		SecurityContext: &corev1.SecurityContext{ReadOnlyRootFilesystem: new(true)},
	}
}

// vllm returns a container that is ready when it has loaded its model.
func (s stacks) vllm(name string, command ...string) corev1.Container {
	c := s.container(name, stackEngineImage)
	c.Command = command
	answers := corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Port: intstr.FromInt32(8000)}}
	c.ReadinessProbe = &corev1.Probe{ProbeHandler: answers, PeriodSeconds: 1, TimeoutSeconds: 60}
	return c
}

// output returns what the engine of a Pod has printed.
func (s stacks) output(pod *corev1.Pod) string {
	s.t.Helper()
	return s.run("kubectl", "logs", pod.Name, "--container", pod.Spec.Containers[0].Name)
}

// hasRead checks that the engine of a Pod has read exactly the files of the models.
func (s stacks) hasRead(pod *corev1.Pod, models ...stackModel) {
	s.t.Helper()
	var got, want []string
	for line := range strings.Lines(s.output(pod)) {
		if strings.HasPrefix(line, "read ") {
			got = append(got, line)
		}
	}
	for _, m := range models {
		for name, content := range m.files {
			want = append(want, fmt.Sprintf("read %x %s\n", sha256.Sum256(content), name))
		}
	}
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		s.t.Errorf("%s has printed\n%s\nwant\n%s", pod.Name, got, want)
	}
}

// wasSentOnce checks the source's count, and how many copies of the weights the Pods store.
func (s stacks) wasSentOnce(m stackModel, copiesInPods int) {
	s.t.Helper()
	// Before it packs weights, Shoal reads their header to see that they are complete.
	const header = 8 + 64<<10
	content := m.files[m.weights]
	if size := int64(len(content)); m.sent() < size || m.sent() > size+header {
		s.t.Errorf("the source has sent %d bytes of %s, which has %d", m.sent(), m.weights, size)
	}
	// Containers can write only to emptyDirs. A cache would give the file another name.
	search := fmt.Sprintf("find /var/lib/kubelet/pods/*/volumes/kubernetes.io~empty-dir "+
		"-type f -size %dc -exec sha256sum {} +", len(content))
	found := ""
	for _, n := range s.cluster.Nodes {
		found += s.run(n.Inside("/bin/sh", "-c", search)...)
	}
	if got := strings.Count(found, fmt.Sprintf("%x", sha256.Sum256(content))); got != copiesInPods {
		s.t.Errorf("Pods store %d copies of %s, want %d:\n%s", got, m.weights, copiesInPods, found)
	}
}
