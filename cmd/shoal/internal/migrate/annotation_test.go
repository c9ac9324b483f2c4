package migrate

import (
	"regexp"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/cmd/shoal/internal/firstobject"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// proposed returns the value of the annotation that a user gets by pasting the line of the notes, or "".
func proposed(t testing.TB, r Result) string {
	t.Helper()
	line := regexp.MustCompile(`(?m)^ +shoal\.dev/use: .*`).FindString(strings.Join(r.Notes, "\n"))
	var annotations map[string]string
	if err := yaml.Unmarshal([]byte(line), &annotations); err != nil {
		t.Fatal(line, err)
	}
	return annotations[modeluse.Annotation]
}

func TestAnnotationIsProposed(t *testing.T) {
	const plain, none = "hf://o/m", ""
	args := func(more string, fields ...string) string { return pod(empty, vllm("o/m, "+more, fields...)) }
	env := func(name, value string) string { return args("", "env: [{name: "+name+", "+value+"}]") }
	script := func(text string) string { return pod(empty, shell("app", text)) }
	for name, tc := range map[string]struct{ text, want string }{
		"only a name":        {args(""), plain},
		"usual options":      {args("-tp, '2', --max_model_len=8192, --enable-prefix-caching, --api-key, $(API_KEY)"), plain},
		"SGLang in a script": {script("set -e; export A=b; exec python3 -m sglang.launch_server --model-path o/m --tp 2"), plain},
		"a revision":         {args("--revision, v2"), "hf://o/m@v2"},
		"the default branch": {args("--revision=main"), plain},
		"an endpoint":        {env("HF_ENDPOINT", "value: 'https://hub.example.com/'"), "hf://o/m endpoint=https://hub.example.com"},
		"a token":            {env("HF_TOKEN", "valueFrom: {secretKeyRef: {name: s, key: token}}"), "hf://o/m secret=s"},
		"a home":             {env("HF_HOME", "value: /data"), plain},
		"a cache":            {env("HF_HUB_CACHE", "value: /data"), plain},
		"another container":  {pod(empty, "{name: router, restartPolicy: Always}", vllm("o/m")), "hf://o/m container=app"},

		"a tokenizer":         {args("--tokenizer, o/words"), none},
		"a draft model":       {args(`--speculative-config, '{"model":"o/draft"}'`), none},
		"adapters":            {args("--enable-lora"), none},
		"a download folder":   {args("--download_dir=/data"), none},
		"remote code":         {args("--trust-remote-code"), none},
		"an unknown option":   {args("--model-of-tomorrow"), none},
		"a hook":              {args("", "lifecycle: {postStart: {exec: {command: [warm]}}}"), none},
		"a token as text":     {env("HF_TOKEN", "value: hush"), none},
		"a token's file":      {env("HF_TOKEN_PATH", "value: /data/token"), none},
		"a token's other key": {env("HF_TOKEN", "valueFrom: {secretKeyRef: {name: s, key: k}}"), none},
		"ModelScope":          {env("VLLM_USE_MODELSCOPE", "value: 'true'"), none},
		"Parse refuses":       {env("HF_TOKEN", "valueFrom: {secretKeyRef: {name: S, key: token}}"), none},
		"Inject refuses":      {env("HF_HUB_CACHE", "value: cache"), none},
		"Inject warns":        {env("LLAMA_OFFLINE", "value: '0'"), none},
		"an online client":    {env("HF_HUB_OFFLINE", "value: '0'"), none},
		"an exported cache":   {script("export HF_HUB_CACHE=/data; vllm serve o/m"), none},
		"an assigned cache":   {script("HF_HUB_CACHE=/data vllm serve o/m"), none},
		"a cache after env":   {script("env HF_HUB_CACHE=/data vllm serve o/m"), none},
		"a removed variable":  {script("unset HF_HUB_CACHE; vllm serve o/m"), none},
		"another program":     {script("python embed.py & vllm serve o/m"), none},
		"a cache's reader":    {pod(empty, "{name: router, restartPolicy: Always, "+mounted+"}", vllm("o/m")), none},
	} {
		t.Run(name, func(t *testing.T) {
			result, err := migrate(t, tc.text, Options{})
			if got := proposed(t, result); err != nil || got != tc.want {
				t.Errorf("got %q and %v, want %q: %q", got, err, tc.want, result.Notes)
			}
			notes := strings.Join(result.Notes, "\n")
			if strings.Contains(notes, "byName.endpoints") != strings.Contains(tc.want, "endpoint=") {
				t.Errorf("the notes name the wrong values of the chart: %s", notes)
			}
			if strings.Contains(result.text(), modeluse.Annotation) {
				t.Errorf("the output has the annotation:\n%s", result.text())
			}
		})
	}
}

func TestAnnotationFollowsOptions(t *testing.T) {
	for _, tc := range []struct {
		opts Options
		want string
	}{
		{Options{Endpoint: "hub.example.com", Object: firstobject.Options{Secret: "s"}}, "hf://o/m endpoint=https://hub.example.com secret=s"},
		{Options{Source: "hf://o/other"}, ""},
		{Options{Registries: []string{"registry.example.com"}}, ""},
		{Options{Object: firstobject.Options{Preload: true}}, ""},
		{Options{Object: firstobject.Options{Clusters: []string{"a", "b"}}, PolicyGroup: "policy.karmada.io"}, ""},
	} {
		result, err := migrate(t, pod(empty, vllm("o/m")), tc.opts)
		if got := proposed(t, result); err != nil || got != tc.want {
			t.Errorf("%+v: got %q and %v, want %q", tc.opts, got, err, tc.want)
		}
	}
}

func TestAnnotationExists(t *testing.T) {
	const template, use = "template: {", "annotations: {shoal.dev/use: 'hf://o/m'}"
	for name, tc := range map[string]struct{ container, after, insert, note, proposal string }{
		"a server":        {vllm("o/m"), template, "metadata: {" + use + "}, ", "already has the annotation", ""},
		"another program": {"{name: app}", template, "metadata: {" + use + "}, ", "already has the annotation", ""},
		"a mistake":       {vllm("o/m"), template, "metadata: {annotations: {shoal.dev/use: 'ftp://o/m'}}, ", "hf://OWNER/NAME", ""},
		"the wrong place": {vllm("o/m"), "metadata: {", use + ", ", "move it to spec.template.metadata.annotations", "hf://o/m"},
	} {
		t.Run(name, func(t *testing.T) {
			text := pod(empty, tc.container)
			_, without := migrate(t, text, Options{})
			result, err := migrate(t, strings.Replace(text, tc.after, tc.after+tc.insert, 1), Options{})
			if (err == nil) != (without == nil) || !strings.Contains(result.Notes[0], tc.note) || proposed(t, result) != tc.proposal {
				t.Errorf("%v: %q", err, result.Notes)
			}
		})
	}
}
