package modeluse

import (
	"strings"
	"testing"
)

const someCommit = "0123456789abcdef0123456789abcdef01234567"

func TestRepositoriesOfEnginesAreAdded(t *testing.T) {
	const draft, vllm, sglang = "hf://c/d container=c", "command: [vllm, serve, a/b, ", "command: [python3, -m, sglang.launch_server, --model-path, a/b, "
	tokenizer := "hf://c/d exclude=" + strings.Join(withoutWeights, ",") + " container=c"
	for _, c := range []struct{ annotation, container, want string }{
		{"hf://a/b", vllm + `--speculative-config, '{"method": "eagle3", "model": "c/d"}']`, draft},
		{"hf://a/b", vllm + `'--speculative_config={"model":"c/d","revision":"v2"}']`, "hf://c/d@v2 container=c"},
		{"hf://a/b", vllm + `--speculative-config.model, c/d]`, draft},
		{"hf://a/b", vllm + `--speculative-config, '{"method": "ngram", "model": "ngram"}']`, ""},
		{"hf://a/b", vllm + `--spec-model, c/d]`, draft},
		{"hf://a/b", "command: [llama-server, -hf, a/b, -hff, x.gguf, --spec-draft-hf, c/d]", "hf://c/d quantization=Q4_K_M container=c"},
		{"hf://a/b", vllm + `--tokenizer, c/d]`, tokenizer},
		{"hf://a/b", vllm + `--tokenizer, c/d, --speculative-model, c/d]`, draft},
		{"hf://a/b", vllm + `--lora-modules, x=c/d, y=/local, '{"name": "z", "path": "e/f"}']`, draft + "\nhf://e/f container=c"},
		{"hf://a/b", sglang + `--speculative-draft-model-path, c/d]`, draft},
		{"hf://a/b", "image: vllm/vllm-openai, args: [$(M), --revision=v1], env: [{name: M, value: c/d}]", "hf://c/d@v1 container=c"},
		{"hf://a/b", "command: [llama-server, -hf, 'a/b:Q8_0', -hfd, 'c/d:q4_0']", "hf://c/d quantization=Q4_0 container=c"},
		{"hf://a/b", script("set -e\nexec vllm serve a/b \\\n  -sc \"{\\\"model\\\": \\\"$D\\\"}\" # --tokenizer e/f") + ", env: [{name: D, value: c/d}]", draft},
		{"hf://a/b secret=s endpoint=own weights=one", vllm + "--speculative-model, c/d]", "hf://c/d endpoint=https://own secret=s container=c"},
		{"modelscope://a/b", vllm + "--speculative-model, c/d]", "modelscope://c/d container=c"},
		{"hf://a/b hf://c/d", vllm + "--speculative-model, c/d]", ""},
		{"hf://a/b online=true", vllm + "--speculative-model, c/d]", ""},
		{"hf://a/b container=other", vllm + "--speculative-model, c/d]", ""},
		{"s3://models/a", vllm + "--speculative-model, c/d]", ""},
		// These are guesses.
		{"hf://a/b", vllm + "--tokenizer, models/d]", ""},
		{"hf://a/b", vllm + "--tokenizer, c/d], workingDir: /w, volumeMounts: [{name: v, mountPath: /w}]", ""},
		{"hf://a/b", script("cd /w; vllm serve c/d"), ""},
		{"hf://a/b", script("vllm serve c/d --revision $R"), ""},
		{"hf://a/b", script("if test -e x; then vllm serve c/d; fi; vllm serve a/b || vllm serve e/f; echo vllm serve g/h"), ""},
		{"hf://a/b", "command: [litellm, --model, openai/gpt]", ""},
	} {
		t.Run(c.annotation+" "+c.container, func(t *testing.T) {
			pod, got := admit(t, withSidecars, c.annotation, podWith(c.container))
			checkWords(t, got, []string{"added [" + c.want + "]"}, []string{"is offline"})
			added, _ := parse(c.want)
			for _, m := range added {
				checkWords(t, got, []string{"container c also gets " + m.Address(), "c /shoal/models/" + m.ClaimName()}, nil)
			}
			if pod.Annotations[Annotation] != c.annotation {
				t.Errorf("the annotation has changed: %v", pod.Annotations)
			}
		})
	}
}

func TestOtherRevisionIsRefused(t *testing.T) {
	const vllm = "command: [vllm, serve, a/b, "
	for _, c := range []struct{ annotation, container, want string }{
		{"hf://a/b", vllm + "--revision, " + someCommit + "]", "would get hf://a/b: write hf://a/b@" + someCommit},
		{"hf://a/b@v1", vllm + "--revision=v2]", "asks for the revision v2, but would get hf://a/b@v1"},
		{"hf://a/b@v1 online=true", vllm + "--tokenizer-revision, v2]", "revision v2"},
		{"hf://a/b hf://c/d", vllm + `-sc, '{"model": "c/d", "revision": "v2"}']`, "write hf://c/d@v2"},
		{"hf://a/b", "image: ghcr.io/huggingface/text-embeddings-inference, args: [--revision, v2, --model-id, a/b]", "revision v2"},
		{"hf://a/b", script("python -m sglang.launch_server --model-path a/b --revision $R") + ", env: [{name: R, value: v2}]", "revision v2"},
		{"hf://a/b@v1", vllm + "--revision, v1]", ""},
		{"hf://a/b@v1", vllm + "--revision, main]", ""},
		{"hf://a/b@" + someCommit[:8], vllm + "--revision, " + someCommit + "]", ""},
		{"hf://a/b hf://a/b@v1 path=/old", vllm + "--revision, main]", ""},
		{"hf://a/b container=other", vllm + "--revision, v2]", ""},
		{"hf://a/b", script("R=main; vllm serve a/b --revision $R") + ", env: [{name: R, value: v2}]", ""},
		{"hf://a/b", script("hf download c/d --revision v2 && vllm serve a/b"), ""},
	} {
		_, got := admit(t, withSidecars, c.annotation, podWith(c.container))
		if strings.HasPrefix(got, "refused") != (c.want != "") || !strings.Contains(got, c.want) {
			t.Errorf("%s, %s: want %q, got %s", c.annotation, c.container, c.want, got)
		}
	}
}

func TestOtherHubIsRefused(t *testing.T) {
	for _, c := range []struct{ annotation, mirror, variable, want string }{
		{"hf://a/b", "", "HF_ENDPOINT, value: 'https://me:pass@own/'", "has HF_ENDPOINT=https://own, but would get hf://a/b from https://huggingface.co"},
		{"hf://a/b online=true", "https://mirror", "HF_ENDPOINT, value: 'https://own'", "add endpoint=https://own"},
		{"hf://a/b endpoint=own/a", "", "HF_ENDPOINT, value: 'https://own/b'", "from https://own/a"},
		{"modelscope://a/b", "", "MODELSCOPE_DOMAIN, value: own", "has MODELSCOPE_DOMAIN=https://own"},
		{"hf://a/b", "", "HF_ENDPOINT, value: 'HTTPS://HF.co:443/'", ""},
		{"hf://a/b", "https://mirror", "HF_ENDPOINT, value: 'https://mirror/'", ""},
		{"hf://a/b endpoint=own online=true", "https://mirror", "HF_ENDPOINT, value: 'https://own'", ""},
		{"modelscope://a/b endpoint=http://own:8080", "", "MODELSCOPE_DOMAIN, value: 'own:8080'", ""},
		{"hf://a/b container=other", "", "HF_ENDPOINT, value: 'https://own'", ""},
		{"s3://models/a", "", "HF_ENDPOINT, value: 'https://own'", ""},
	} {
		rules := withSidecars
		rules.Mirrors = map[Kind]string{HuggingFace: c.mirror}
		_, got := admit(t, rules, c.annotation, podWith("env: [{name: "+c.variable+"}]"))
		if strings.HasPrefix(got, "refused") != (c.want != "") || !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestWhoStaysOnline(t *testing.T) {
	const online, sidecar = "c HF_HUB_OFFLINE=0", "c HF_ENDPOINT=http://127.0.0.1:7090"
	narrowed, signed := withSidecars, withSidecars
	narrowed.Allows, signed.ChecksSignatures = func(m Model) bool { return m.MatchedBy("hf://a/*") }, true
	for container, note := range map[string]string{
		script("hf download c/d"):                "stays online, so that it can download c/d",
		script("hf download hf://datasets/c/d"):  "download datasets/c/d",
		script("hf auth login --token $T"):       "log in",
		script("hf upload c/d ."):                "run hf upload",
		script("hf download a/b --local-dir /m"): "will download hf://a/b again",
		"command: [vllm, serve, 'a/b:Q8_0']":     "a quantization of a/b",
		"args: [kernels-community/flash-attn2]":  "fetch kernels",
		script("ray start; vllm serve a/b"):      "", // for the name in its metrics
	} {
		t.Run(container, func(t *testing.T) {
			_, got := admit(t, withSidecars, "hf://a/b", podWith(container))
			checkWords(t, got, []string{online, sidecar, note, "other HF_HUB_OFFLINE=1"}, []string{"is offline", "runs vLLM offline"})
			for _, rules := range []Admission{narrowed, signed} {
				_, got = admit(t, rules, "hf://a/b", podWith(container))
				checkWords(t, got, []string{anyWarning}, []string{online})
			}
			_, got = admit(t, withSidecars, "hf://a/b online=false", podWith(container))
			checkWords(t, got, []string{anyWarning}, []string{online})
			_, got = admit(t, withSidecars, "hf://a/b", podWith(container+", env: [{name: HF_HUB_OFFLINE, value: '1'}]"))
			checkWords(t, got, []string{anyWarning}, []string{online})
		})
	}
	for container, warning := range map[string]string{
		"command: [vllm, serve, a/b]":                  "",
		script("vllm serve a/b --served-model-name x"): "",
		script("hf download a/b"):                      "",
		"image: acme/model-downloader":                 "is offline",
		script("vllm serve $M"):                        "runs vLLM offline",
	} {
		_, got := admit(t, withSidecars, "hf://a/b", podWith(container))
		checkWords(t, got, []string{warning}, []string{online, "shoal-program", "emptyDir"})
	}
	_, got := admit(t, narrowed, "hf://a/b", podWith(`command: [vllm, serve, a/b, -sc, '{"model": "c/d"}', --tokenizer, a/t]`))
	checkWords(t, got, []string{"added [hf://a/t ", "cannot download c/d"}, []string{online})
}
