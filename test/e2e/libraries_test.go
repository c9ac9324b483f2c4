package e2e

import (
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/test/cluster"
)

const (
	librariesImage = "shoal.test/libraries:1"
	libraryModels  = "hf://Acme/Chat hf://Acme/Embed hf://Acme/Paint hf://Acme/Shards hf://Acme/Style hf://Acme/Tiny:Q4_K_M"
)

// TestRealLibraries: transformers, sentence-transformers, diffusers and other clients load tiny models in annotated
// Pods, without root. No weights of these models come from the model hub.
func TestRealLibraries(t *testing.T) {
	if os.Getenv("SHOAL_LIBRARIES") == "" {
		t.Skip("SHOAL_LIBRARIES is not set: run make e2e-libraries")
	}
	l := libraries{folder: os.Getenv("SHOAL_LIBRARIES")}
	l.files = l.makeModels(t)
	l.platform, l.hub = newPlatform(t, platformConfig{nodes: 1}), startModelHub(t)
	commits := map[string]string{}
	for name, files := range l.files {
		commits[name] = l.hub.Commit(name, files)
	}
	l.hub.Restrict("Acme/Private", modelhubtest.Private)
	l.install(map[string]any{"byName": map[string]any{
		"namespaces": []string{"default"}, "weights": "one",
		"onlineEndpoint":      map[string]any{"enabled": false}, // TestClients and TestOnlineAfterMovedBranch have it
		"huggingFaceEndpoint": l.hub.HuggingFace, "modelScopeEndpoint": l.hub.ModelScope,
	}})
	l.awaitAdmission()
	importPrograms(t, librariesImage, cluster.Files{"/bin/sh": "/bin/sh"}, nil, l.cluster.Nodes...)

	// This Pod has all models packed. The others mount folders of the node, which the restricted level forbids.
	l.run("kubectl", "label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
	l.succeeds(t, restricted(annotated("default", "restricted", libraryModels+" modelscope://Acme/Embed online=true")))
	l.run("kubectl", "label", "namespace", "default", "pod-security.kubernetes.io/enforce-")
	l.awaitAllPacked()
	packed := l.weightsSent()

	t.Run("Offline", func(t *testing.T) {
		before := l.hub.Requests()
		// Like those of an image, these variables are hidden from admission.
		l.run("kubectl", "create", "configmap", "image", "--from-literal=HF_HOME=/tmp/home", "--from-literal=HUGGINGFACE_HUB_CACHE=/data",
			"--from-literal=TRANSFORMERS_CACHE=/data", "--from-literal=SENTENCE_TRANSFORMERS_HOME=/data")
		short := `AutoTokenizer.from_pretrained("Acme/Chat", revision="` + commits["Acme/Chat"][:7] + `")`
		pod := l.pod("offline", libraryModels, l.folder, "python", "-c", libraryScript(t, "quickstarts.py")+short)
		image := &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "image"}}
		pod.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{ConfigMapRef: image}}
		l.succeeds(t, pod)
		l.llamaAnswers(t, "llama-offline", "hf://Acme/Tiny:Q4_K_M")
		if after := l.hub.Requests(); !maps.Equal(before, after) {
			t.Errorf("the clients have asked the hub: %v, and before them %v", after, before)
		}
	})
	t.Run("Online", func(t *testing.T) {
		script := libraryScript(t, "quickstarts.py") + libraryScript(t, "online.py")
		l.succeeds(t, l.pod("online", libraryModels+" online=true", l.folder, "python", "-c", script))
		l.llamaAnswers(t, "llama-online", "hf://Acme/Tiny:Q4_K_M online=true")
	})
	t.Run("CacheInVolume", func(t *testing.T) {
		pod := l.pod("in-volume", "hf://Acme/Chat", l.folder, "python", "-c",
			`from huggingface_hub import snapshot_download as get; get("Acme/Chat"); get("Acme/Words")`)
		c := &pod.Spec.Containers[0]
		c.Env = append(c.Env, corev1.EnvVar{Name: "HF_HUB_OFFLINE", Value: "0"}, corev1.EnvVar{Name: "HF_HUB_CACHE", Value: "/tmp/a/hub"})
		l.succeeds(t, pod)
	})
	t.Run("ModelScope", func(t *testing.T) {
		script := libraryScript(t, "modelscope_online.py")
		l.succeeds(t, l.pod("modelscope", "modelscope://Acme/Embed online=true", os.Getenv("SHOAL_HUB_LIBRARY"), "python", "-c", script))
	})
	if now := l.weightsSent(); !maps.Equal(now, packed) {
		t.Errorf("the hub has sent %v bytes of weights, and only %v for packing", now, packed)
	}

	t.Run("MovedBranch", func(t *testing.T) {
		files := maps.Clone(l.files["Acme/Chat"])
		files["README.md"] = []byte("new")
		next := l.hub.Commit("Acme/Chat", files)
		script := libraryScript(t, "moved.py")
		l.succeeds(t, l.pod("moved", "hf://Acme/Chat online=true", l.folder, "python", "-c", script, commits["Acme/Chat"], next))
		l.hub.Commit("Acme/Tiny", map[string][]byte{"tiny-Q4_K_M.gguf": []byte("no model")})
		l.llamaAnswers(t, "llama-moved", "hf://Acme/Tiny:Q4_K_M online=true")
	})
}

// libraries runs real clients in Pods. They come from folders of the node, in place of images of several GB.
type libraries struct {
	*platform
	hub    *modelhubtest.Server
	folder string
	files  map[string]map[string][]byte // by model and path
}

func libraryScript(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata/libraries", name))
	must(t, err)
	return string(text)
}

func (l libraries) makeModels(t *testing.T) map[string]map[string][]byte {
	models := l.modelsOf(t, libraryScript(t, "models.py"))
	models["Acme/Tiny"] = map[string][]byte{"tiny-Q4_K_M.gguf": tinyLlama(), "tiny-Q8_0.gguf": tinyLlama()}
	models["Acme/Words"] = map[string][]byte{"words.txt": []byte("public")}
	models["Acme/Private"] = map[string][]byte{"words.txt": []byte("private")}
	return models
}

// modelsOf returns the folders that a script writes, as models of the owner Acme.
func (l libraries) modelsOf(t *testing.T, script string) map[string]map[string][]byte {
	cmd := exec.CommandContext(within(t), l.folder+"/bin/python", "-c", script)
	cmd.Dir, cmd.Env = t.TempDir(), []string{"HF_HUB_OFFLINE=1", "HOME=" + t.TempDir()}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	models := map[string]map[string][]byte{}
	must(t, fs.WalkDir(os.DirFS(cmd.Dir), ".", func(at string, e fs.DirEntry, err error) error {
		switch name, file, isInside := strings.Cut(at, "/"); {
		case err != nil || at == ".":
		case !isInside:
			models["Acme/"+name] = map[string][]byte{}
		case !e.IsDir():
			models["Acme/"+name][file], err = os.ReadFile(filepath.Join(cmd.Dir, at))
		}
		return err
	}))
	return models
}

// weightsSent returns how many bytes the hub has sent of the weights that programs read.
func (l libraries) weightsSent() map[string]int64 {
	sent := map[string]int64{}
	for _, files := range l.files {
		for name := range files {
			if strings.HasSuffix(name, ".safetensors") || strings.HasSuffix(name, ".gguf") {
				sent[name] = l.hub.Sent(name)
			}
		}
	}
	return sent
}

// restricted gives a Pod what the restricted level of Pod Security requires, and a read-only image.
func restricted(pod *corev1.Pod) *corev1.Pod {
	pod.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{
		RunAsNonRoot: new(true), RunAsUser: new(int64(1000)), RunAsGroup: new(int64(1000)),
		AllowPrivilegeEscalation: new(false), ReadOnlyRootFilesystem: new(true),
		Capabilities:   &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}},
		SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault},
	}
	return pod
}

// pod returns a Pod that runs a program of a conda environment. Its clients know only the imitation hub.
func (l libraries) pod(name, annotation, environment, program string, args ...string) *corev1.Pod {
	pod := restricted(environmentPod(name, annotation, environment, environment+"/bin/"+program, args...))
	c := &pod.Spec.Containers[0]
	for name, value := range map[string]string{
		"TOKEN": modelhubtest.Token, "HF_ENDPOINT": l.hub.HuggingFace, "HF_HUB_DISABLE_UPDATE_CHECK": "1", "HF_HUB_DISABLE_TELEMETRY": "1",
		"MODELSCOPE_DOMAIN": strings.TrimPrefix(l.hub.ModelScope, "http://"), "INTRA_CLOUD_ACCELERATION": "false",
	} {
		c.Env = append(c.Env, corev1.EnvVar{Name: name, Value: value})
	}
	return pod
}

// environmentPod returns an annotated Pod of librariesImage that mounts a conda environment of its node.
func environmentPod(name, annotation, environment, program string, args ...string) *corev1.Pod {
	pod := annotated("default", name, annotation)
	c := &pod.Spec.Containers[0]
	c.Image, c.Command, c.Args = librariesImage, []string{program}, args
	for name, value := range map[string]string{"PATH": environment + "/bin", "HOME": "/tmp", "USER": "app", "OMP_NUM_THREADS": "1"} {
		c.Env = append(c.Env, corev1.EnvVar{Name: name, Value: value})
	}
	mount := func(name, at string, source corev1.VolumeSource) {
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: name, MountPath: at, ReadOnly: source.HostPath != nil})
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: source})
	}
	mount("tmp", "/tmp", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}})
	for name, dir := range map[string]string{"environment": environment, "lib": "/lib", "lib64": "/lib64"} {
		mount(name, dir, corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: dir}})
	}
	return pod
}

// succeeds runs a Pod to its end, and returns its output.
func (l libraries) succeeds(t *testing.T, pod *corev1.Pod) string {
	t.Helper()
	if ended := run(t, l.client, pod, true); ended.Status.Phase != corev1.PodSucceeded {
		t.Fatalf("Pod %s has failed: %s", pod.Name, describe(l.client, pod))
	}
	return logs(t, l.client, pod)
}

func (l libraries) llamaAnswers(t *testing.T, name, annotation string) {
	t.Helper()
	flags := strings.Replace(llamaFlags, "--offline", "-hf Acme/Tiny:Q4_K_M", 1)
	// Its log comes last, so that it cannot get between the tokens.
	script := "log=$(llama-completion " + flags + ` 2>&1 >&3); echo "$log"`
	pod := l.pod(name, annotation, os.Getenv("SHOAL_LLAMA"), "", "-c", "exec 3>&1; "+script)
	pod.Spec.Containers[0].Command = []string{"/bin/sh"}
	if !sixteenWords.MatchString(l.succeeds(t, pod)) {
		t.Error("llama.cpp has not generated sixteen words")
	}
}
