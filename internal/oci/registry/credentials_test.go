package registry_test

import (
	"encoding/base64"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestSecretFile: Kubernetes mounts a pull secret as a link, and replaces the link when the secret changes.
func TestSecretFile(t *testing.T) {
	dir := t.TempDir()
	link := filepath.Join(dir, ".dockerconfigjson")
	mount := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		next := filepath.Join(dir, "next")
		if err := os.Symlink(name, next); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(next, link); err != nil {
			t.Fatal(err)
		}
	}
	config := func(password string) string {
		return fmt.Sprintf(`{"auths":{"reg.test:5000":{"auth":%q}}}`, base64.StdEncoding.EncodeToString([]byte("user:"+password)))
	}
	find := registry.SecretFile(link)
	if _, err := find(wait.Context(t), "reg.test:5000", "m"); err == nil || !strings.Contains(err.Error(), link) {
		t.Errorf("without a file: %v", err)
	}
	for _, password := range []string{"first", "other"} { // of the same length, and perhaps with the same time
		mount(password, config(password))
		got, err := find(wait.Context(t), "reg.test:5000", "m")
		if err != nil || got.Username != "user" || got.Password != password {
			t.Errorf("%s: %v", password, err)
		}
	}
	if got, err := find(wait.Context(t), "elsewhere.test", "m"); err != nil || got != auth.EmptyCredential {
		t.Errorf("another registry: %v", err)
	}
	mount("broken", `{"auths":{"reg.test:5000":{"auth":"topsecret"`)
	if _, err := find(wait.Context(t), "reg.test:5000", "m"); err == nil || strings.Contains(err.Error(), "topsecret") {
		t.Errorf("a broken file: %v", err)
	}
}

// TestSecretDockerHub: docker and kubectl use another name for Docker Hub than image references.
func TestSecretDockerHub(t *testing.T) {
	find, err := registry.Secret([]byte(`{"auths":{"https://index.docker.io/v1/":{"username":"u","password":"p"}}}`))
	if err != nil {
		t.Fatal(err)
	}
	for host, want := range map[string]string{"docker.io": "u", "registry-1.docker.io": "u", "registry.example.com": ""} {
		if got, err := find(wait.Context(t), host, "m"); err != nil || got.Username != want {
			t.Errorf("%s: %q, %v", host, got.Username, err)
		}
	}
}

// chosenKey returns which of the keys of a pull secret is used for an image.
func chosenKey(t *testing.T, keys []string, image string) string {
	t.Helper()
	var entries []string
	for _, key := range keys {
		entries = append(entries, fmt.Sprintf(`%q: {"username": %[1]q, "password": "p"}`, key))
	}
	find, err := registry.Secret([]byte(`{"auths": {` + strings.Join(entries, ",") + `}}`))
	if err != nil {
		t.Fatal(err)
	}
	host, repository, _ := strings.Cut(image, "/")
	found, err := find(wait.Context(t), host, repository)
	if err != nil {
		t.Fatal(err)
	}
	return found.Username
}

func TestBestLogin(t *testing.T) {
	for name, c := range map[string]struct{ keys, image, want string }{
		"project":              {"r.test/red r.test/blue", "r.test/blue/m", "r.test/blue"},
		"longest path":         {"r.test r.test/a r.test/a/b/", "r.test/a/b", "r.test/a/b/"},
		"another project":      {"r.test/red r.test/blue", "r.test/green/m", ""},
		"whole names first":    {"r.test r.test/red", "r.test/redwood/m", "r.test"},
		"part of a name":       {"r.test/team- r.test/x", "r.test/team-a/m", "r.test/team-"},
		"the only login":       {"https://r.test/harbor", "r.test/m", "https://r.test/harbor"},
		"scheme and version":   {"http://r.test/v2/a r.test", "r.test/a/m", "http://r.test/v2/a"},
		"docker's spelling":    {"https://a.test a.test", "a.test/m", "a.test"},
		"capitals":             {"R.test", "r.TEST/m", "R.test"},
		"wildcard":             {"*.r.test", "eu.r.test/m", "*.r.test"},
		"wildcard in a label":  {"e*.*.test *.*.test", "eu.r.test/m", "e*.*.test"},
		"wildcard: one label":  {"*.test *.*.r.test", "eu.r.test/m", ""},
		"wildcard: other path": {"*.test/a", "r.test/b/m", ""},
		"host before wildcard": {"*.test/a r.test", "r.test/a/m", "r.test"},
		"port":                 {"r.test *.test:5000", "r.test:5000/m", "*.test:5000"},
		"another port":         {"r.test:5000", "r.test/m", ""},
		"IPv6":                 {"[::1]:5000 [::1]", "[::1]/m", "[::1]"},
		"Docker Hub":           {"docker.io/a index.docker.io", "registry-1.docker.io/a/m", "docker.io/a"},
	} {
		if got := chosenKey(t, strings.Fields(c.keys), c.image); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

// TestLongestPathWins: among random paths, the longest one that contains the repository is chosen.
func TestLongestPathWins(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	name := func(depth int) string {
		name := "r.test"
		for range depth {
			name += []string{"/a", "/ab", "/b"}[random.IntN(3)]
		}
		return name
	}
	for range 300 {
		image, keys, want := name(3), []string{"r.test"}, "r.test"
		for range 8 {
			key := name(random.IntN(4))
			keys = append(keys, key)
			if strings.HasPrefix(image+"/", key+"/") && len(key) > len(want) {
				want = key
			}
		}
		if got := chosenKey(t, keys, image); got != want {
			t.Fatalf("%s among %v: %s, want %s", image, keys, got, want)
		}
	}
}

// TestDockerLogins: one function follows all changes of the file.
func TestDockerLogins(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("DOCKER_CONFIG", dir)
	t.Setenv("PATH", dir)
	helper := "#!/bin/sh\nread host\necho '{\"Username\": \"'$host'\", \"Secret\": \"p\"}'\n"
	if err := os.WriteFile(filepath.Join(dir, "docker-credential-echo"), []byte(helper), 0o700); err != nil {
		t.Fatal(err)
	}
	find, err := registry.DockerLogins()
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct{ config, user, problem string }{
		"empty":           {},
		"byte order mark": {config: "\ufeff" + `{"auths": {"docker.io": {"auth": "dTpw"}}}`, user: "u"},
		"no padding":      {config: `{"auths": {"docker.io": {"auth": "dXU6cA"}, "x": {"auth": "?"}}}`, user: "uu"},
		"store":           {config: `{"credsStore": "echo"}`, user: "https://index.docker.io/v1/"},
		"helper":          {config: `{"credsStore": "gone", "credHelpers": {"docker.io": "echo"}}`, user: "https://index.docker.io/v1/"},
		"missing helper":  {config: `{"credsStore": "gone"}`, problem: "docker-credential-gone"},
		"not base64":      {config: `{"auths": {"docker.io": {"auth": "u:topsecret"}}}`, problem: "base64"},
		"not JSON":        {config: `topsecret`, problem: "format"},
		"too long":        {config: strings.Repeat(" ", 1<<20+1), problem: "cannot be read"},
	} {
		if err := os.WriteFile(filepath.Join(dir, "config.json"), []byte(c.config), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := find(wait.Context(t), "registry-1.docker.io", "m")
		_, typed := errors.AsType[*registry.LoginError](err)
		text := fmt.Sprint(err)
		if got.Username != c.user || typed != (c.problem != "") || !strings.Contains(text, c.problem) || strings.Contains(text, "topsecret") {
			t.Errorf("%s: %q, %v", name, got.Username, err)
		}
	}
}

func FuzzSecret(f *testing.F) {
	f.Add([]byte(`{"auths": {"https://*.test:1/v2/a": {"auth": "dTpw"}}}`), "r.test:1", "a/m")
	f.Fuzz(func(t *testing.T, raw []byte, host, repository string) {
		find, err := registry.Secret(raw)
		if err != nil {
			return
		}
		first, _ := find(t.Context(), host, repository)
		if second, _ := find(t.Context(), host, repository); first != second {
			t.Error("the choice of the login is random")
		}
	})
}
