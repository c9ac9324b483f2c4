package doctor

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"
)

func TestPlatformValues(t *testing.T) {
	files, err := filepath.Glob("../../../../charts/shoal/platforms/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	for _, file := range files {
		v, err := ReadValues([]string{file}, nil)
		if err != nil || v.Peer.KeepFree == "" || strings.HasSuffix(file, "k3s.yaml") && !strings.Contains(v.Peer.Containerd.ConfigFile, "k3s") {
			t.Errorf("%s: %+v, %v", file, v.Peer, err)
		}
	}
}

// TestValuesMerge: the last value counts, and the others keep their defaults.
func TestValuesMerge(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 50 {
		port, apiPort, text := 7076, 7075, "mirror: {replicas: 2}\n"
		for range random.IntN(4) {
			name, value := "port", &port
			if random.IntN(2) == 0 {
				name, value = "apiPort", &apiPort
			}
			*value = random.IntN(65536)
			text += fmt.Sprintf("---\npeer: {gossip: {%s: %d}}\n", name, *value)
		}
		v, err := ReadValues([]string{"-"}, strings.NewReader(text))
		if g := v.Peer.Gossip; err != nil || g.Port != port || g.APIPort != apiPort || !g.Enabled || v.Peer.Dir != "/var/lib/shoal" {
			t.Fatalf("%s: %+v, %v", text, v.Peer, err)
		}
	}
}

func TestWrongValues(t *testing.T) {
	for text, want := range map[string]string{
		"peer:\n  dir: [a]":   "stdin, line 2",
		"peer: {dir: models}": "peer.dir",
		"- peer":              "stdin, line 1",
	} {
		if _, err := ReadValues([]string{"-"}, strings.NewReader(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func FuzzValues(f *testing.F) {
	f.Add("peer: {dir: /data/shoal, nodeSelector: {a: b}}")
	f.Fuzz(func(t *testing.T, text string) {
		if v, err := ReadValues([]string{"-"}, strings.NewReader(text)); err == nil && !strings.HasPrefix(v.Peer.Dir, "/") {
			t.Errorf("peer.dir is %q", v.Peer.Dir)
		}
	})
}

func TestRegistryAddress(t *testing.T) {
	for text, want := range map[string]string{
		"registry.example.com/models/a:v1": "https://registry.example.com", " http://10.0.0.1:5000/ ": "http://10.0.0.1:5000",
		"docker.io": "https://registry-1.docker.io", "user:password@host": "", "oss://bucket": "", "": "",
	} {
		if got, err := RegistryAddress(text); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
}
