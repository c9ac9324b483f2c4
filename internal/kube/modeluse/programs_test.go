package modeluse

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func podWith(container string) string {
	return "containers: [{name: other}, {name: c, " + container + "}]"
}

func script(text string) string { return fmt.Sprintf("command: [sh, -c, %q]", text) }

func TestVLLMKeepsItsName(t *testing.T) {
	const added, advised = " --served-model-name a/b]", "add --served-model-name a/b"
	const image, unknown = "image: 'docker.io/vllm/vllm-openai:v1', ", "env: [{name: M, valueFrom: {}}], "
	for container, want := range map[string]string{
		"command: [vllm, serve], args: [a/b, --port, '80']":         added,
		"command: [/opt/venv/bin/vllm, serve, a/b]":                 added,
		"command: [python3, -m, " + vllmModule + ", --model=a/b]":   added,
		image + "args: [--port, '80', --model, a/b]":                added,
		image + "args: [a/b]":                                       added,
		image + "args: [$(M)], env: [{name: M, value: a/b}]":        " --served-model-name $(M)]",
		image + unknown + "args: [$(M)]":                            " --served-model-name $(M)]",
		image + unknown + "args: [a/b, $(M)]":                       advised,
		image + "args: [a/b, --config, c.yaml]":                     advised,
		"image: acme/my-vllm, args: [--model, a/b]":                 advised,
		script("ray start; vllm \\\n serve a/b"):                    advised,
		script("vllm serve $M") + ", env: [{name: M, value: a/b}]":  advised,
		unknown + script(`vllm serve "$M"`):                         "add --served-model-name NAME",
		image + "args: [a/b, --served_model_name=x]":                "",
		image + "args: [$(SHOAL_MODEL), --tokenizer, a/b]":          "",
		image + "args: [a/b], env: [{name: HF_HUB_OFFLINE}]":        "",
		image + "command: [python3, -m, dynamo.vllm, --model, a/b]": "",
		image + script("ray start --block"):                         "",
		script("vllm serve $SHOAL_MODEL"):                           "",
		"command: [sglang, serve, --model, a/b]":                    "",
	} {
		t.Run(container, func(t *testing.T) {
			not := []string{anyWarning}
			if want == "" {
				not = append(not, ServedNameFlag)
			} else if strings.HasPrefix(want, "add") {
				not = []string{added}
			}
			checkInject(t, "hf://a/b", podWith(container), list(want), not)
		})
	}
}

// KubeRay gives its init container the image and the variables of the worker.
func TestRayIsNotTakenForVLLM(t *testing.T) {
	const shared = "image: vllm/vllm-openai, env: [{name: MODEL, value: a/b}], "
	for _, text := range []string{"ray health-check --address h:6379", "ulimit -n 9; ray start --block"} {
		checkInject(t, "hf://a/b", podWith(shared+script(text)), nil, list(anyWarning))
	}
	both := podWith(shared + script("ray start --head; vllm serve $MODEL"))
	checkInject(t, "hf://a/b", both, list("add --served-model-name a/b"), nil)
}

func TestDownloadersAreNamed(t *testing.T) {
	const offline, online, without = "hf://a/b", "hf://a/b online=true", "hf://a/b container=other"
	const again, cannot = "c will download hf://a/b again", "c is offline, so it cannot download"
	for _, c := range []struct{ annotation, container, want string }{
		{offline, "image: 'ollama/ollama:latest'", "runs Ollama"},
		{online, "lifecycle: {postStart: {exec: {command: [/bin/ollama, pull, hf.co/a/b]}}}", "runs Ollama"},
		{offline, "image: ollama/ollama, " + script("ollama create m -f Modelfile"), ""},
		{offline, "image: lmcache/lmstack-sidecar", cannot},
		{offline, "image: acme/model-downloader", cannot},
		{online, "image: lmcache/lmstack-sidecar", ""},
		{without, "image: lmcache/lmstack-sidecar", ""},
		{"s3://models/a", "image: lmcache/lmstack-sidecar", ""},
		{offline, script("hf download a/b"), ""},
		{offline, script("hf download a/b; huggingface-cli download 'c/d'"), cannot + " c/d"},
		{offline, script(`python -c "snapshot_download(repo_id='c/d')"`), cannot + " c/d"},
		{offline, script("hf download hf://a/b/config.json"), ""},
		{offline, script("hf download hf://c/d"), cannot + " c/d: list"},
		{offline, script("hf download hf://models/c/d@v1/config.json"), cannot + " c/d: list"},
		{offline, script("hf download --quiet --include x/y --revision=v1 c/d"), cannot + " c/d: list"},
		{offline, script("hf download --include x/y a/b"), ""},
		{offline, script("hf download --include x/y $REPO"), ""},
		{offline, script("hf download hf://datasets/c/d"), cannot + " datasets/c/d: add online=true"},
		{offline, script("hf cp hf://a/b/config.json /tmp"), "cannot run hf cp"},
		{offline, script("hf cache verify a/b"), "cannot run hf cache verify"},
		{online, script("hf cp hf://c/d/config.json /tmp"), ""},
		{offline, script(`python -c "AutoModel.from_pretrained('a/b'); AutoTokenizer.from_pretrained('c/d')"`), cannot + " c/d"},
		{offline, script(`python -c "AutoModel.from_pretrained('models/mine'); T.from_pretrained('/c/d')"`), ""},
		{offline, "command: [vllm, serve, a/b, --tokenizer, c/d]", cannot + " c/d"},
		{offline, "command: [python, -m, sglang.launch_server, --model-path=c/d]", cannot + " c/d"},
		{offline, "command: [litellm, --model, openai/gpt]", ""},
		{offline, "args: [a/b, --attn-implementation, kernels-community/flash-attn2]", "cannot fetch kernels"},
		{online, "args: [a/b, --attn-implementation, kernels-community/flash-attn2]", ""},
		{"modelscope://a/b", script("ms download a/b --local-dir /m"), "path=FOLDER"},
		{"modelscope://a/b online=true", script("ms download a/b --local-dir /m"), "download modelscope://a/b again"},
		{"modelscope://a/b", script("modelscope download --model c/d"), "c/d into its cache without being root"},
		{"modelscope://a/b", script("from modelscope import *; snapshot_download('c/d')"), "c/d into its cache without being root"},
		{offline, script("from modelscope import *; snapshot_download('c/d', cache_dir='/m')"), ""},
		{offline, script("modelscope download --model c/d --local_dir /m"), ""},
		{offline, script("hf auth login --token $T"), "cannot log in"},
		{offline, script("hf download a/b --local-dir /m"), "path=FOLDER"},
		{online, script("hf download a/b --local-dir /m"), again},
		{online, script("hf download c/d --local-dir /m"), ""},
		{without, script("hf download a/b"), again},
		{without, "command: [vllm, serve, a/b]", again},
		{without, "args: [--label, a/b]", ""},
		{offline, script("git clone https://huggingface.co/a/b.git"), again},
		{offline, script("curl -O https://huggingface.co/a/b2/resolve/main/x"), ""},
		{offline, "args: [a/b, --download-dir=/d]", "set HF_HUB_CACHE"},
		{offline, "args: [a/b, --download-dir, /d/], env: [{name: HF_HUB_CACHE, value: /d}]", ""},
		{"s3://models/a", "command: [aibrix_download, --model-uri, 'tos://models/a/']", "download s3://models/a again"},
		{"s3://models/a", script("aws s3 sync $U /m") + ", env: [{name: U, value: 's3://models/a'}]", "again"},
		{"s3://models/a", script("aws s3 sync s3://models/adapters /models/a"), ""},
	} {
		t.Run(c.annotation+" "+c.container, func(t *testing.T) {
			not := anyWarning
			if c.want != "" {
				not += " container other"
			}
			checkInject(t, c.annotation, podWith(c.container), list(c.want), list(not))
		})
	}
}

// checkCommand: whatever a Pod runs, it is admitted, keeps its arguments, and is changed only once.
func checkCommand(t *testing.T, line string) {
	t.Helper()
	args, models := strings.Fields(line), mustParse(t, "hf://a/b s3://models/a")
	server := corev1.Container{
		Name: "server", Image: "vllm/vllm-openai", Args: args, Env: []corev1.EnvVar{{Name: "M", Value: line}},
		VolumeMounts: []corev1.VolumeMount{{Name: "shared", MountPath: "/m"}},
	}
	downloader := server.DeepCopy()
	downloader.Name = kserveDownloader
	spec := &corev1.PodSpec{InitContainers: []corev1.Container{*downloader}, Containers: []corev1.Container{server}}
	if _, err := withSidecars.Inject(spec, models); err != nil || !slices.Equal(spec.Containers[0].Args[:len(args)], args) {
		t.Fatalf("%q: %v\n%s", line, err, describe(spec))
	}
	again := spec.DeepCopy()
	if _, err := withSidecars.Inject(again, models); err != nil || !reflect.DeepEqual(again, spec) {
		t.Fatalf("%q: %v\n%s\nand then\n%s", line, err, describe(spec), describe(again))
	}
}

var commandParts = list("a/b|--model|$(M)|$(X)|--config|vllm serve|hf://a/b /m|hf://a/b /m/x|hf://c/d /m/x|" +
	"s3://models/a /m/x/y|s3://models/a /m|s3://models/a /n|hf://a/b /")

func TestRandomCommands(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		parts := make([]string, random.IntN(5))
		for i := range parts {
			parts[i] = commandParts[random.IntN(len(commandParts))]
		}
		checkCommand(t, strings.Join(parts, " "))
	}
	checkCommand(t, "a/b "+strings.Repeat("x", 2*maxText))
}

// checkScript: whatever a shell runs, admission adds only entries that it can read again.
func checkScript(t *testing.T, text string) {
	t.Helper()
	pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Command: []string{"sh", "-c", text}}}}}
	pod.Annotations = map[string]string{Annotation: "hf://a/b"}
	notes := withSidecars.AddModels(pod)
	if models, err := OfPod(pod.Annotations); err != nil || len(models) != 1+len(notes) {
		t.Fatalf("%q: %v, %q, %v", text, models, notes, err)
	}
}

var scriptParts = []string{
	"vllm serve", "c/d", "e/f:Q8_0", "--revision", "--tokenizer", "-sc", `'{"model": "g/h", "revision": "a b"}'`, "--lora-modules",
	"x=i/j", "-hf", ";", "||", "if", "$X", "$(", ")", `"`, "\n", "#",
}

func TestRandomScripts(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	for range 2000 {
		parts := []string{scriptParts[0]}
		for range random.IntN(8) {
			parts = append(parts, scriptParts[random.IntN(len(scriptParts))])
		}
		checkScript(t, strings.Join(parts, " "))
	}
	checkScript(t, strings.Repeat("(", maxScript))
}

func FuzzScript(f *testing.F) {
	f.Add(strings.Join(scriptParts[:9], " "))
	f.Fuzz(checkScript)
}

func FuzzCommand(f *testing.F) {
	for _, part := range commandParts {
		f.Add(part)
	}
	f.Fuzz(checkCommand)
}
