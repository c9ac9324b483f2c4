//go:build linux

package podendpoint

import (
	"testing"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// TestUpstreamIsThatOfTheClients: a token goes where it would have gone, and never to the source of a listed model.
func TestUpstreamIsThatOfTheClients(t *testing.T) {
	for _, c := range []struct {
		modelScope          bool
		variables, upstream string
		isOfOtherHub        bool
	}{
		{false, "", "https://huggingface.co", false},
		{false, "HF_ENDPOINT=https://mirror/", "https://mirror", false},
		{false, "HF_ENDPOINT=https://own", "https://own", true},
		{true, "HF_ENDPOINT=https://own", "https://modelscope.cn", false},
		{true, "MODELSCOPE_PREFER_AI_SITE=true", "https://www.modelscope.ai", false},
		{true, "MODELSCOPE_DOMAIN=own", "https://own", true},
	} {
		cfg := options{modelScope: c.modelScope}.config([]string{"a/b=https://mirror"}, variables(c.variables))
		if cfg.Upstream != c.upstream || (cfg.OfOtherHub["a/b"] != "") != c.isOfOtherHub || cfg.Models[0] != "a/b" {
			t.Errorf("%+v: got %+v", c, cfg)
		}
	}
}

// A token for the container's own hub must not reach the source of the shared endpoint.
func TestSharedEndpointIsOnlyForItsSource(t *testing.T) {
	const shared = "http://shoal-endpoint.shoal.svc"
	for own, want := range map[string]struct {
		shared       string
		isOfOtherHub bool
	}{
		"": {shared, false}, "https://hf.co": {shared, false}, "https://own": {"", true}, "http://shoal-endpoint.shoal/": {"", false},
	} {
		env := map[string]string{"HF_ENDPOINT": own, modeluse.SharedVariable: shared, modeluse.SharedSourceVariable: "https://huggingface.co"}
		cfg := options{}.config([]string{"a/b=https://huggingface.co"}, func(name string) string { return env[name] })
		if cfg.Shared != want.shared || (cfg.OfOtherHub["a/b"] != "") != want.isOfOtherHub {
			t.Errorf("HF_ENDPOINT=%s: got %+v", own, cfg)
		}
	}
}
