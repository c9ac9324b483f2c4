package upstreams

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

func TestParse(t *testing.T) {
	for in, want := range map[string]string{
		"registry.example.com":                   "registry.example.com registry.example.com false",
		"docker.io=https://registry-1.docker.io": "docker.io registry-1.docker.io false",
		"127.0.0.1:5000=http://127.0.0.1:5000/":  "127.0.0.1:5000 127.0.0.1:5000 true",
		"a=https://b/v2/prefix/":                 "a b/prefix false",
		"a=https://b/v2":                         "a b false",
		"a=https://b/v2/v2":                      "a b/v2 false",
		"a=https://b/v2x":                        "a b/v2x false",
		" {name: 010}":                           "010 010 false",
		"a=https://b/prefix":                     "a b/prefix false",
		"{name: a, address: 'http://b'}":         "a b true",
	} {
		e, err := Parse(in)
		if err != nil {
			t.Errorf("%s: %v", in, err)
			continue
		}
		location, plainHTTP, err := e.Location()
		if got := fmt.Sprint(e.Name, " ", location, " ", plainHTTP); got != want || err != nil {
			t.Errorf("%s: %s, %v; want %s", in, got, err, want)
		}
	}
	for _, in := range []string{
		"a=https://b/api/v2", "https://u:hidden@x", "a,b", "{name: a}\n---\n{name: b}",
		"", "=http://x", "a=", "a=ftp://x", "a=x", "a=http://u:hidden@x", "{name: a, address: 'http://u:hidden@x'}", "{address: 'http://x'}",
	} {
		if e, err := Parse(in); err == nil {
			t.Errorf("%q is accepted as %+v", in, e)
		} else if strings.Contains(err.Error(), "hidden") {
			t.Errorf("%q: the password is printed: %v", in, err)
		}
	}
}

func TestOpenAll(t *testing.T) {
	open := func(values ...string) (string, error) {
		o := Opener{Reach: map[string]string{"far.test": "http://near.test"}, Registerer: prometheus.NewRegistry()}
		defer o.Close()
		all, err := o.OpenAll(values)
		var text []string
		for _, u := range all {
			text = append(text, fmt.Sprint(u.Name, " ", u.Registry, " ", u.PlainHTTP, " ", u.BytesPerSecond))
		}
		return strings.Join(text, "\n"), err
	}
	got, err := open("reg.test", "far.test",
		"{name: other.test, address: 'https://reg.internal:5000/prefix/', insecure: true, credentials: /etc/shoal/pull/.dockerconfigjson, rate: 200Mi}",
		"{name: models-registry-vpc.cn-hangzhou.cr.aliyuncs.com, acr: {instanceId: cri-1}}")
	want := `reg.test reg.test false 0
far.test near.test true 0
other.test reg.internal:5000/prefix false 209715200
models-registry-vpc.cn-hangzhou.cr.aliyuncs.com models-registry-vpc.cn-hangzhou.cr.aliyuncs.com false 0`
	if err != nil || got != want {
		t.Errorf("got %s, %v\nwant %s", got, err, want)
	}
	if _, err := open("a", "a=https://b"); err == nil || !strings.Contains(err.Error(), "--upstream a is given twice") {
		t.Errorf("one name twice: %v", err)
	}

	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "empty.crt"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for value, want := range map[string]string{
		"{name: a, addr: 'https://a'}":                                                                 "addr",
		"{name: a, insecure: perhaps}":                                                                 "insecure",
		"{name: a, address: 'http://a', insecure: true}":                                               "have no effect",
		"{name: a, ca: '" + filepath.Join(dir, "none.crt") + "'}":                                      "no such file",
		"{name: a, ca: '" + filepath.Join(dir, "empty.crt") + "'}":                                     "no certificate",
		"{name: a, rate: fast}":                                                                        `rate "fast": want bytes per second`,
		"{name: a, rate: '0'}":                                                                         "want bytes per second",
		"{name: a, credentials: x, acr: {instanceId: cri-1}}":                                          "exclude each other",
		"{name: a, acr: {instanceId: cri-1}}":                                                          "such as cn-hangzhou",
		"{name: a, acr: {instanceId: models, region: cn-hangzhou}}":                                    "not its name",
		"{name: a, acr: {instance: cri-1}}":                                                            "instance",
		"{name: a, acr: {instanceId: cri-1, region: cn-hangzhou, endpoint: 'https://u:hidden@a'}}":     "want http(s)://HOST",
		"{name: m-registry.cn-hangzhou.cr.aliyuncs.com, acr: {instanceId: cri-1, region: cn-beijing}}": "is in cn-hangzhou, not in cn-beijing",
		"{name: registry.cn-hangzhou.aliyuncs.com, acr: {instanceId: cri-1}}":                          "personal instance",
	} {
		if _, err := open(value); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hidden") {
			t.Errorf("%s: error %v, want one with %q", value, err, want)
		}
	}
}
