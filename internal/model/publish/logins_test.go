package publish_test

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/folder"
	"github.com/shoal-project/shoal/internal/source/modelhub"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

var secret = []byte("hf_dummy")

// unwritten returns a repository to which nothing may be sent.
func unwritten(t *testing.T) *registry.Repository {
	reg := newRegistry(t)
	reg.setFault(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			t.Errorf("%s %s", r.Method, r.URL)
		}
		return false
	})
	return reg.open("m")
}

// refusedLogins packs a source that has to be refused for these files, and returns the message.
func refusedLogins(t *testing.T, cfg publish.PackConfig, want ...string) string {
	t.Helper()
	cfg.Target, cfg.Tag, cfg.AllowIncomplete = unwritten(t), "v1", true
	_, err := publish.Pack(wait.Context(t), cfg)
	found, ok := errors.AsType[*publish.LoginError](err)
	if !ok || len(found.Logins) != len(want) || strings.Contains(err.Error(), string(secret)) {
		t.Fatalf("%v, want the logins %q", err, want)
	}
	for i, l := range found.Logins {
		if l.Path != want[i] || !strings.Contains(err.Error(), fmt.Sprintf("%q", l.Path)) {
			t.Errorf("%v, want the login %q", err, want[i])
		}
	}
	return err.Error()
}

func TestAdviceOnLoginsWorks(t *testing.T) {
	t.Parallel()
	kept := map[string][]byte{"hub/m/model.bin": bytesOf(1, 100), "hub/m/token/vocab.txt": []byte("a")}
	tree := map[string][]byte{"token": secret, "stored_tokens": secret, "it's [a], {b}/.s3cfg": secret, ".netrc": secret}
	maps.Copy(tree, kept)
	root := writeTree(t, tree)
	text := refusedLogins(t, publish.PackConfig{Source: newDir(t, root, "")}, "it's [a], {b}/.s3cfg", "stored_tokens", "token")
	if strings.Contains(text, "modelSource.exclude") {
		t.Errorf("a ModelDistribution refuses the pattern /token, but: %s", text)
	}

	var globs source.Globs
	for _, flag := range regexp.MustCompile(`--exclude '([^',]+)'`).FindAllStringSubmatch(text, -1) {
		globs.Exclude = append(globs.Exclude, flag[1])
	}
	dir, err := folder.Open(root, folder.Config{Files: globs})
	if err != nil {
		t.Fatal(err)
	}
	repo := newRegistry(t).open("m")
	if _, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: dir, Target: repo, Tag: "v1"}); err != nil {
		t.Fatal(err)
	}
	checkPulled(t, repo, "v1", kept)
}

func TestLoginsOfFolders(t *testing.T) {
	t.Parallel()
	home := writeTree(t, map[string][]byte{
		".docker/config.json": secret, "dotfiles/config": secret, "m/w.bin": {0}, "m/.cache/huggingface/token": secret,
		"n/w.bin": {0}, "n/.cache/huggingface/token": secret,
	})
	for link, target := range map[string]string{
		".kube": "dotfiles", "named": ".docker", "single.txt": ".docker/config.json", "m/notes": ".cache/huggingface/token",
	} {
		if err := os.Symlink(target, filepath.Join(home, link)); err != nil {
			t.Fatal(err)
		}
	}
	for root, want := range map[string]string{
		".docker": "config.json", ".docker/config.json": "config.json", "named": "config.json",
		"single.txt": "single.txt", ".kube": "config", "m": "notes",
	} {
		refusedLogins(t, publish.PackConfig{Source: newDir(t, filepath.Join(home, root), "")}, want)
	}
	leftOut := publish.PackConfig{Source: newDir(t, filepath.Join(home, "n"), ""), Target: newRegistry(t).open("m"), Tag: "v1"}
	if _, err := publish.Pack(wait.Context(t), leftOut); err != nil {
		t.Errorf("a login that is left out: %v", err)
	}
}

func TestLoginsOfHubsAndImages(t *testing.T) {
	t.Parallel()
	tree := map[string][]byte{"w.bin": {0}, "backup/token": secret}
	hubs := modelhubtest.Start(modelhubtest.Config{})
	defer hubs.Close()
	hubs.Commit("a/b", tree)
	hub, err := modelhub.HuggingFace(modelhub.Config{Model: "a/b", Endpoint: hubs.HuggingFace, Token: modelhubtest.Token})
	if err != nil {
		t.Fatal(err)
	}
	defer hub.Close()
	refusedLogins(t, publish.PackConfig{Source: hub}, "backup/token")

	from := newRegistry(t).open("from")
	pushArtifact(t, from, "tar", noConfig, pushBlob(t, from, ocispec.MediaTypeImageLayerGzip, gzipOf(t, tarOf(t, tree))))
	pushArtifact(t, from, "raw", noConfig, named(pushBlob(t, from, "text/plain", secret), ocispec.AnnotationTitle, "backup/token"))
	for tag, knownByManifest := range map[string]bool{"tar": false, "raw": true} {
		image, err := publish.OpenImageSource(wait.Context(t), from, tag)
		if err != nil {
			t.Fatal(err)
		}
		if err := image.CheckNamedFiles(wait.Context(t)); (err != nil) != knownByManifest {
			t.Errorf("%s: %v", tag, err)
		}
		if text := refusedLogins(t, publish.PackConfig{Source: image}, "backup/token"); strings.Contains(text, "--exclude") {
			t.Errorf("an image takes no patterns: %s", text)
		}
		image.Close()
	}
}

func TestLostImageWithLogin(t *testing.T) {
	t.Parallel()
	const pushedBy2e6de12 = "sha256:a15708b7352915c43ccff657a0c5fb22f323ddb29c2d4e82ffda30724fb74a0b"
	tree := map[string][]byte{"config.json": []byte("{}"), "token": secret}
	repo, warned := newRegistry(t).open("m"), ""
	_, err := publish.Pack(wait.Context(t), publish.PackConfig{
		Source: newDir(t, writeTree(t, tree), ""), Target: repo, Tag: "v1", Expect: pushedBy2e6de12,
		Warn: func(text string) { warned += text },
	})
	if err != nil || !strings.Contains(warned, `"token"`) || !strings.Contains(warned, "revoke") {
		t.Fatalf("%v, with the warning %q", err, warned)
	}
	checkPulled(t, repo, "v1", tree)

	tree["token"] = []byte("hf_newer")
	refusedLogins(t, publish.PackConfig{Source: newDir(t, writeTree(t, tree), ""), Expect: pushedBy2e6de12}, "token")
}
