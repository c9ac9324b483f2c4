package modeluse

import (
	"strings"
	"testing"
)

func TestSpellingsOfTheSharedEndpoint(t *testing.T) {
	const service = "http://shoal-endpoint.shoal-system.svc"
	for _, c := range []struct {
		address, shared string
		want            bool
	}{
		{service, service, true},
		{service + ":80/", service, true},
		{"http://shoal-endpoint.shoal-system", service, true},
		{"http://Shoal-Endpoint.shoal-system.svc.cluster.local/", service, true},
		{"shoal-endpoint.shoal-system.svc.cluster.local.:443", "https://shoal-endpoint.shoal-system.svc", true},
		{"https://models.example.com/", "https://models.example.com", true},
		{"http://shoal-endpoint", service, false},
		{"http://shoal-endpoint.other.svc", service, false},
		{service + ".example.com", service, false},
		{service + ":8080", service, false},
		{service + "/other", service, false},
		{"https://models.example.svc", "https://models.example", false},
		{"", service, false},
		{"", "", false},
	} {
		if got := IsSharedEndpoint(c.address, c.shared); got != c.want {
			t.Errorf("IsSharedEndpoint(%q, %q) = %v", c.address, c.shared, got)
		}
	}
}

func TestPodMayNameTheSharedEndpoint(t *testing.T) {
	const shared = "http://shoal-endpoint.shoal-system.svc"
	for _, c := range []struct{ name, annotation, variable, shared, refusal string }{
		{"the operator's source", "hf://a/b", "HF_ENDPOINT", shared, ""},
		{"the same source in the annotation", "hf://a/b endpoint=mirror online=true", "HF_ENDPOINT", shared, ""},
		{"ModelScope itself", "modelscope://a/b", "MODELSCOPE_ENDPOINT", shared, ""},
		{"another source", "hf://a/b endpoint=own", "HF_ENDPOINT", shared, "which reads https://mirror, but would get hf://a/b from https://own"},
		{"the source of the other hub", "modelscope://a/b endpoint=mirror", "MODELSCOPE_ENDPOINT", shared, "which reads https://modelscope.cn"},
		{"no shared endpoint", "hf://a/b", "HF_ENDPOINT", "", "but would get hf://a/b from https://mirror"},
	} {
		t.Run(c.name, func(t *testing.T) {
			rules := withSidecars
			rules.Mirrors, rules.Shared.URL = map[Kind]string{HuggingFace: "https://mirror"}, c.shared
			_, got := admit(t, rules, c.annotation, podWith("env: [{name: "+c.variable+", value: '"+shared+".cluster.local/'}]"))
			if strings.HasPrefix(got, "refused") != (c.refusal != "") || !strings.Contains(got, c.refusal) {
				t.Error(got)
			}
		})
	}
}

func TestSidecarsLearnOfTheSharedEndpoint(t *testing.T) {
	const annotation, pod = "hf://a/b endpoint=own online=true\nmodelscope://c/d", "containers: [{name: c}]"
	rules := withSidecars
	rules.Mirrors = map[Kind]string{HuggingFace: "mirror/"}
	_, got := admit(t, rules, annotation, pod)
	checkWords(t, got, nil, []string{SharedVariable})

	rules.Shared = SharedEndpoint{URL: "http://shared", PlainTokens: true}
	_, got = admit(t, rules, annotation, pod)
	checkWords(t, got, []string{
		"huggingface-7090 SHOAL_SHARED=http://shared\n", "huggingface-7090 SHOAL_SHARED_SOURCE=https://mirror\n",
		"huggingface-7090 SHOAL_SHARED_PLAIN_TOKENS=true\n", "modelscope-7091 SHOAL_SHARED_SOURCE=https://modelscope.cn\n",
	}, []string{"\nc SHOAL_SHARED", "--shared"}) // the program of an earlier peer would refuse a flag
}
