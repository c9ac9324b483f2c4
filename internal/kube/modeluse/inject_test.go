package modeluse

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

func TestInject(t *testing.T) {
	const pod = `{initContainers: [{name: init}], containers: [{name: server, %s}],
volumes: [{name: fixed, persistentVolumeClaim: {claimName: a, readOnly: true}}]}`
	const tgi = "image: 'ghcr.io/huggingface/text-generation-inference:3'"
	for _, c := range []struct {
		name, annotation, server string
		want, not                []string
	}{
		{"two models share a cache", "hf://a/b hf://c/d", "", []string{
			"server HF_HUB_CACHE=/shoal/huggingface\n", "init HF_HUB_OFFLINE=1", "server SHOAL_MODEL_2=/shoal/models/use-d-", "<-models--c--d/files\n",
			"server /shoal/huggingface/models--a--b<-models--a--b", "server /shoal/huggingface/models--c--d<-models--c--d",
		}, []string{"HF_HOME", "keeps"}},
		{"one container", "hf://a/b container=server", "", []string{"server HF_HUB_OFFLINE=1"}, []string{"init HF_", "init SHOAL_", "init /"}},
		{"a path before the variable that uses it", "s3://models/a env=DIR", "env: [{name: FILE, value: $(DIR)/x}]", []string{
			"server DIR=/shoal/models/use-a-9e2504e03daf81bf\nserver FILE=", "server /shoal/models/use-a-9e2504e03daf81bf<-\n",
		}, []string{"HF_", "SHOAL_MODEL"}},
		{
			"own variables", "hf://a/b", "env: [{name: HF_HUB_CACHE, value: /c/}, {name: LLAMA_CACHE, value: /l}, {name: HF_HUB_OFFLINE, value: '0'}]",
			[]string{"server /c/models--a--b<-", "server /l/models--a--b<-", "server HUGGINGFACE_HUB_CACHE=/c/\n", "server LLAMA_CACHE=/l\n"},
			[]string{"server /shoal/huggingface", "server HF_HUB_OFFLINE=1"},
		},
		{"variables that an image may set", "hf://a/b", "", []string{
			"server HUGGINGFACE_HUB_CACHE=/shoal/huggingface\n", "server TRANSFORMERS_CACHE=/shoal/huggingface\n",
			"server SENTENCE_TRANSFORMERS_HOME=/shoal/huggingface\n", "server LLAMA_CACHE=/shoal/huggingface\n",
		}, []string{"emptyDir", "/data", "PYANNOTE"}},
		{"pyannote", "hf://pyannote/segmentation-3.0", "", []string{"server PYANNOTE_CACHE=/shoal/huggingface\n"}, nil},
		{"TGI", "hf://a/b", tgi, []string{"server /data/hub/models--a--b<-models--a--b"}, []string{"init /data", "HF_HOME"}},
		{"TGI with a read-only home", "hf://a/b", tgi + ", volumeMounts: [{name: fixed, mountPath: /data}]", []string{"SHOAL_MODEL="}, []string{"/hub/"}},
		{"online", "hf://a/b hf://c/d online=true", "", []string{
			"server HF_HUB_OFFLINE=0", "emptyDir shoal-hub-downloads", "init /shoal/huggingface<-init/shoal/huggingface in shoal-hub-downloads\n",
			"server /shoal/huggingface<-server/shoal/huggingface in shoal-hub-downloads\nserver /shoal/huggingface/models--a--b<-models--a--b\n",
		}, []string{"OFFLINE=1", "keeps", "HF_HOME"}},
		{
			"online in one container", "hf://a/b hf://c/d online=true container=init", "",
			[]string{"init HF_HUB_OFFLINE=0", "server HF_HUB_OFFLINE=1"},
			[]string{"server /shoal/huggingface<-", "keeps"},
		},
		{
			"online by its own variable", "hf://a/b", "env: [{name: HF_HUB_OFFLINE, value: 'false'}]",
			[]string{"server /shoal/huggingface<-", "init HF_HUB_OFFLINE=1"},
			[]string{"server LLAMA_OFFLINE", "init /shoal/huggingface<-", "keeps"},
		},
		{"offline by its own variable", "hf://a/b online=true", "env: [{name: HF_HUB_OFFLINE, value: '1'}]", []string{"keeps its own HF_HUB_OFFLINE"}, nil},
		{
			"a variable that admission cannot read", "hf://a/b", "env: [{name: HF_HUB_OFFLINE, valueFrom: {configMapKeyRef: {key: k}}}]",
			[]string{"keeps its own HF_HUB_OFFLINE"},
			[]string{"emptyDir"},
		},
		{
			"online with a volume as the cache", "hf://a/b online=true container=server",
			"env: [{name: HF_HUB_CACHE, value: /c}], volumeMounts: [{name: own, mountPath: /c/}]",
			[]string{"server /c/models--a--b<-"},
			[]string{"emptyDir", "server /c<-"},
		},
		{
			"online with the cache inside a volume", "hf://a/b online=true container=server",
			"env: [{name: HF_HUB_CACHE, value: /c/x/y}], volumeMounts: [{name: own, mountPath: /c, subPath: s}]",
			[]string{"server /c/x<-s/x in own\nserver /c/x/y<-s/x/y in own\n"},
			[]string{"emptyDir"},
		},
		{
			"online with an expression", "hf://a/b online=true",
			"env: [{name: HF_HUB_CACHE, value: /c/x}], volumeMounts: [{name: own, mountPath: /c, subPathExpr: $(POD)}]",
			[]string{"server /c/x<-$(POD)/x in own\n"},
			nil,
		},
		{
			"online with the cache in HF_HOME", "hf://a/b online=true", "env: [{name: HF_HOME, value: /h}, {name: HF_HUB_CACHE, value: /h/hub}]",
			[]string{"server /h<-server/h in shoal-hub-downloads\nserver /h/hub<-server/h/hub in shoal-hub-downloads\n"},
			nil,
		},
		{
			"offline with the cache inside a volume", "hf://a/b container=server",
			"env: [{name: HF_HOME, value: /s/hf}, {name: HF_HUB_CACHE, value: /s/hf/hub}], volumeMounts: [{name: own, mountPath: /s}]",
			[]string{"server /s/hf<-hf in own\nserver /s/hf/hub<-hf/hub in own\nserver /s/hf/hub/models--a--b<-"},
			[]string{"emptyDir", anyWarning},
		},
		{
			"a path inside a volume", "s3://models/a path=/s/app/model", "volumeMounts: [{name: own, mountPath: /s}]",
			[]string{"server /s/app<-app in own\nserver /s/app/model<-\n"},
			nil,
		},
		{
			"offline with a temporary HF_HOME", "hf://a/b", "env: [{name: HF_HOME, value: /tmp/hf}, {name: HF_HUB_CACHE, value: /tmp/hf/hub}]",
			[]string{"server /tmp/hf<-server/tmp/hf in shoal-hub-downloads\nserver /tmp/hf/hub<-server/tmp/hf/hub in"},
			[]string{anyWarning},
		},
		{
			"offline with an HF_HOME that the image may have", "hf://a/b",
			"env: [{name: HF_HOME, value: /opt/hf}, {name: HF_HUB_CACHE, value: /opt/hf/hub}], securityContext: {runAsUser: 5}",
			[]string{"can write to its HF_HOME only if"},
			[]string{"emptyDir"},
		},
		{"online in a read-only claim", "hf://a/b online=true", "volumeMounts: [{name: fixed, mountPath: /shoal}]", []string{"read-only volume fixed"}, nil},
		{"ModelScope online", "modelscope://a/b online=true", "", []string{
			"server /shoal/modelscope/models/a<-server/shoal/modelscope/models/a in", "server /shoal/modelscope/models/._____temp<-",
			"server MODELSCOPE_HUB_FILE_LOCK=false",
		}, []string{"OFFLINE=1"}},
		{"another case in an argument", "hf://Acme/Tiny", "args: [--model=acme/tiny]", []string{"server names acme/tiny, but only Acme/Tiny"}, []string{"init names"}},
		{"another case in a script", "hf://Acme/Tiny", `command: [sh, -c, "run 'ACME/Tiny:Q8_0'"]`, []string{"names ACME/Tiny,"}, nil},
		{"another case in a variable", "hf://Acme/Tiny", "env: [{name: MODEL_ID, value: acme/Tiny}]", []string{"names acme/Tiny,"}, nil},
		{"another case as an alias", "hf://Acme/Tiny", "args: [--served-model-name=acme/tiny, Acme/Tiny]", nil, []string{"names"}},
		{"an alias for a path", "hf://Acme/Tiny", "args: [--served-model-name=acme/tiny, $(SHOAL_MODEL)]", nil, []string{"names"}},
		{"a longer name", "hf://Acme/Tiny", "args: [acme/tiny-2, /acme/tiny]", nil, []string{"names"}},
		{"a quantization for vLLM", "hf://a/b:Q8_0", "command: [vllm, serve, 'a/b:Q8_0']", []string{"add online=true"}, nil},
		{"a quantization for vLLM online", "hf://a/b:Q8_0 online=true", "command: [vllm, serve, 'a/b:Q8_0']", nil, []string{"names"}},
		{"a quantization for llama.cpp", "hf://a/b:Q8_0", "command: [llama-server, -hf, 'a/b:Q8_0']", nil, []string{"names"}},
		{"ModelScope", "modelscope://a/b.c", "", []string{"MODELSCOPE_CACHE=/shoal/modelscope\n", "/models/a/b___c<-", "/models/a--b.c<-"}, nil},
		{"an unknown cache", "hf://a/b", "env: [{name: HF_HUB_CACHE, value: /$(USER)}]", []string{"absolute path"}, nil},
		{
			"a read-only cache", "hf://a/b", "env: [{name: HF_HUB_CACHE, value: /c}], volumeMounts: [{name: old, mountPath: /c, readOnly: true}]",
			[]string{"read-only volume old"}, nil,
		},
		{"a folder in use", "hf://a/b", "volumeMounts: [{name: old, mountPath: /shoal/huggingface/models--a--b/}]", []string{"volume old is mounted"}, nil},
		{"a read-only claim", "hf://a/b", "volumeMounts: [{name: fixed, mountPath: /shoal}]", []string{"read-only volume fixed"}, nil},
		{"two revisions", "hf://a/b hf://a/b@v1", "", []string{"only once"}, nil},
		{"no such container", "hf://a/b container=vllm", "", []string{"no container vllm"}, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			checkInject(t, c.annotation, fmt.Sprintf(pod, c.server), c.want, c.not)
		})
	}
}

// checkInject looks for words in the error, or in the changed Pod and its warnings.
func checkInject(t *testing.T, annotation, pod string, wanted, not []string) {
	t.Helper()
	var spec corev1.PodSpec
	if err := yaml.UnmarshalStrict([]byte(pod), &spec); err != nil {
		t.Fatal(err)
	}
	warnings, err := Inject(&spec, mustParse(t, annotation))
	got := fmt.Sprint(err)
	if err == nil {
		got = describe(&spec) + strings.Join(warnings, "\n")
		again := spec.DeepCopy() // as with kubectl debug --copy-to, or a restored backup
		if _, err := Inject(again, mustParse(t, annotation)); err != nil || !reflect.DeepEqual(again, &spec) {
			t.Errorf("the second call: %v\n%s", err, describe(again))
		}
	}
	checkWords(t, got, wanted, not)
}

func describe(spec *corev1.PodSpec) string {
	var text strings.Builder
	for _, c := range append(spec.InitContainers, spec.Containers...) {
		fmt.Fprintf(&text, "%s runs %v\n", c.Name, slices.Concat(c.Command, c.Args))
		for _, v := range c.Env {
			fmt.Fprintf(&text, "%s %s=%s\n", c.Name, v.Name, v.Value)
		}
		for _, m := range c.VolumeMounts {
			fmt.Fprintf(&text, "%s %s<-%s", c.Name, m.MountPath, m.SubPath+m.SubPathExpr)
			if !IsClaimName(m.Name) {
				fmt.Fprint(&text, " in ", m.Name)
			}
			fmt.Fprintln(&text)
		}
	}
	for _, v := range spec.Volumes {
		if v.EmptyDir != nil {
			fmt.Fprintln(&text, "emptyDir", v.Name)
		}
	}
	return text.String()
}

func TestVariablesOfLibraries(t *testing.T) {
	checkInject(t, "hf://a/b", "containers: [{name: c}]",
		[]string{"c FASTEMBED_CACHE_PATH=/shoal/huggingface\n", "c LLAMA_INDEX_CACHE_DIR=/shoal/huggingface\n"}, list(anyWarning))
	checkInject(t, "hf://a/b", "containers: [{name: c, env: [{name: FASTEMBED_CACHE_PATH, value: /own}]}]",
		list("c /own/models--a--b<-models--a--b"), list(anyWarning))
	// The library may load other models, so the Pod is not refused.
	checkInject(t, "hf://a/b", "containers: [{name: c, env: [{name: FASTEMBED_CACHE_PATH, value: cache}]}]",
		[]string{"c HF_HUB_OFFLINE=1", "does not find hf://a/b through its FASTEMBED_CACHE_PATH"}, nil)
}
