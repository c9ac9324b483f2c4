package modeluse

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

func TestInject(t *testing.T) {
	const pod = `{initContainers: [{name: init}], containers: [{name: server, %s}],
volumes: [{name: fixed, persistentVolumeClaim: {claimName: a, readOnly: true}}]}`
	for _, c := range []struct {
		name, annotation, server string
		want, not                []string
	}{
		{"two models share a cache", "hf://a/b hf://c/d", "", []string{
			"server HF_HUB_CACHE=/shoal/huggingface\n", "init HF_HUB_OFFLINE=1", "server SHOAL_MODEL_2=/shoal/huggingface/models--c--d/",
			"server /shoal/huggingface/models--a--b<-models--a--b", "server /shoal/huggingface/models--c--d<-models--c--d",
		}, []string{"HF_HOME", "keeps"}},
		{"one container", "hf://a/b container=server", "", []string{"server HF_HUB_OFFLINE=1"}, []string{"init"}},
		{"a path before the variable that uses it", "s3://models/a env=DIR", "env: [{name: FILE, value: $(DIR)/x}]", []string{
			"server DIR=/shoal/models/use-a-9e2504e03daf81bf\nserver FILE=", "server /shoal/models/use-a-9e2504e03daf81bf<-\n",
		}, []string{"HF_", "SHOAL_MODEL"}},
		{
			"own variables", "hf://a/b", "env: [{name: HF_HUB_CACHE, value: /c/}, {name: LLAMA_CACHE, value: /l}, {name: HF_HUB_OFFLINE, value: '0'}]",
			[]string{"server /c/models--a--b<-", "server /l/models--a--b<-", "keeps its own HF_HUB_OFFLINE"},
			[]string{"server /shoal", "server HF_HUB_OFFLINE=1"},
		},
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
			var spec corev1.PodSpec
			if err := yaml.UnmarshalStrict(fmt.Appendf(nil, pod, c.server), &spec); err != nil {
				t.Fatal(err)
			}
			warnings, err := Inject(&spec, mustParse(t, c.annotation))
			got := fmt.Sprint(err)
			if err == nil {
				got = describe(&spec) + strings.Join(warnings, "\n")
				again := spec.DeepCopy() // as with kubectl debug --copy-to, or a restored backup
				if _, err := Inject(again, mustParse(t, c.annotation)); err != nil || !reflect.DeepEqual(again, &spec) {
					t.Errorf("the second call: %v\n%s", err, describe(again))
				}
			}
			for i, words := range append(c.want, c.not...) {
				if want := i < len(c.want); strings.Contains(got, words) != want {
					t.Errorf("%q should be there: %t, in:\n%s", words, want, got)
				}
			}
		})
	}
}

func describe(spec *corev1.PodSpec) string {
	var text strings.Builder
	for _, c := range append(spec.InitContainers, spec.Containers...) {
		for _, v := range c.Env {
			fmt.Fprintf(&text, "%s %s=%s\n", c.Name, v.Name, v.Value)
		}
		for _, m := range c.VolumeMounts {
			fmt.Fprintf(&text, "%s %s<-%s\n", c.Name, m.MountPath, m.SubPath)
		}
	}
	return text.String()
}
