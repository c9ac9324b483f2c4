package publish_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/distribution/distribution/v3/configuration"
	_ "github.com/distribution/distribution/v3/registry/storage/cache/memory"
	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/testkit/registrytest"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func smallTree() map[string][]byte {
	return map[string][]byte{"weights.bin": bytesOf(1, 300<<10)}
}

// Push, pull and copy cope with all quirks, in both directions. A second push or copy sends nothing.
func TestQuirksOfRegistries(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	tree := smallTree()
	for name, quirk := range registrytest.Quirks() {
		t.Run(name, func(t *testing.T) {
			from, to := withRule(t, quirk), withRule(t, quirk)
			image := packTree(t, from, "v1", tree).Image
			if again := packTree(t, from, "v1", tree); again.BytesSent != 0 {
				t.Errorf("the second push sends %d bytes", again.BytesSent)
			}
			signature := attach(t, from, image.Index, "signature")
			mustCopy(t, publish.CopyConfig{From: from, To: to, Tag: "v1"})
			if again := mustCopy(t, publish.CopyConfig{From: from, To: to, Tag: "v1"}); again.BytesSent != 0 {
				t.Errorf("the second copy sends %d bytes", again.BytesSent)
			}
			if got := checkPulled(t, to, "v1", tree); got.Index.Digest != image.Index.Digest {
				t.Errorf("the copy is %s, want %s", got.Index.Digest, image.Index.Digest)
			}
			if got, err := to.ListReferrers(wait.Context(t), image.Index, 10); err != nil || len(got) != 1 || got[0].Digest != signature.Digest {
				t.Errorf("the referrers of the copy: %v, %v", got, err)
			}
		})
	}
}

// newRegistryIn returns a registry whose storage is dir. With a cache, it lists blobs whose files are gone.
func newRegistryIn(t *testing.T, dir string, cache bool) *testRegistry {
	return newRegistry(t, func(storage configuration.Storage) {
		storage["filesystem"]["rootdirectory"] = dir
		if cache {
			storage["cache"] = configuration.Parameters{"blobdescriptor": "inmemory"}
		}
	})
}

func blobFile(dir string, d digest.Digest) string {
	return filepath.Join(dir, "docker/registry/v2/blobs/sha256", d.Encoded()[:2], d.Encoded(), "data")
}

func overwriteByte(name string) error {
	raw, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	raw[len(raw)/2] ^= 1
	return os.WriteFile(name, raw, 0o644)
}

// followAdvice deletes the folder that err names in the storage dir.
func followAdvice(t *testing.T, dir string, err error) {
	t.Helper()
	folder := regexp.MustCompile(`first delete it .*(docker/registry/[\w/]+)`).FindStringSubmatch(fmt.Sprint(err))
	if folder == nil {
		t.Fatalf("no advice: %v", err)
	}
	if err := os.RemoveAll(filepath.Join(dir, folder[1])); err != nil {
		t.Fatal(err)
	}
}

// A push or copy over damaged content repairs it, or fails with advice that works.
func TestPushOverDamage(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	tree := smallTree()
	original := newRegistry(t).open("models/m")
	image := packTree(t, original, "v1", tree).Image
	layer := image.Layers[0]
	cut := func(name string) error { return os.Truncate(name, 10) }
	for name, c := range map[string]struct {
		part     digest.Digest
		damage   func(name string) error
		cache    bool
		repaired bool
	}{
		"a layer is gone":              {layer.Digest, os.Remove, false, true},
		"a layer is gone, but listed":  {layer.Digest, os.Remove, true, true},
		"a layer is short":             {layer.Digest, cut, false, false},
		"a layer is short, but listed": {layer.Digest, cut, true, false},
		"hashes have changed":          {layer.Hashes, overwriteByte, false, false},
		"the table is gone but listed": {image.Table.Digest, os.Remove, true, true},
		"the table has changed":        {image.Table.Digest, overwriteByte, false, false},
	} {
		for _, command := range []string{"push", "copy"} {
			t.Run(name+"/"+command, func(t *testing.T) {
				dir := t.TempDir()
				to := newRegistryIn(t, dir, c.cache).open("models/m")
				write := func(tag string) (err error) {
					if command == "copy" {
						_, err = publish.Copy(wait.Context(t), publish.CopyConfig{From: original, To: to, Tag: "v1", ToTag: tag})
					} else {
						_, err = publish.Pack(wait.Context(t), publish.PackConfig{Source: newDir(t, writeTree(t, tree), ""), Target: to, Tag: tag})
					}
					return err
				}
				if err := write("v1"); err != nil {
					t.Fatal(err)
				}
				if err := c.damage(blobFile(dir, c.part)); err != nil {
					t.Fatal(err)
				}
				err := write("v2")
				if !c.repaired {
					checkNoTag(t, to, "v2")
					followAdvice(t, dir, err)
					err = write("v2")
				}
				if err != nil {
					t.Fatal(err)
				}
				checkPulled(t, to, "v1", tree)
			})
		}
	}
}

// Only a reader of the whole layer finds a changed byte. Its advice repairs the layer.
func TestAdviceForChangedLayer(t *testing.T) {
	t.Parallel()
	for _, cache := range []bool{false, true} {
		dir, tree := t.TempDir(), smallTree()
		from, to := newRegistryIn(t, dir, cache).open("models/m"), newRegistry(t).open("models/m")
		image := packTree(t, from, "v1", tree).Image
		if err := overwriteByte(blobFile(dir, image.Layers[0].Digest)); err != nil {
			t.Fatal(err)
		}
		cfg := publish.CopyConfig{From: from, To: to, Tag: "v1"}
		_, err := publish.Copy(wait.Context(t), cfg)
		followAdvice(t, dir, err)
		packTree(t, from, "v1", tree)
		mustCopy(t, cfg)
		checkPulled(t, to, "v1", tree)
	}
}

// A login that may write blobs, but not read them, still reuses layers. A warning says what is not checked.
func TestPushWithoutReading(t *testing.T) {
	t.Parallel()
	to := withRule(t, registrytest.RefuseIf(http.StatusForbidden, "DENIED", "", func(r *http.Request) bool {
		return r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/blobs/sha256:")
	}))
	from := newRegistry(t).open("models/m")
	packTree(t, from, "v1", smallTree())
	mustCopy(t, publish.CopyConfig{From: from, To: to, Tag: "v1"})
	var warnings []string
	again := mustCopy(t, publish.CopyConfig{From: from, To: to, Tag: "v1", Warn: func(text string) { warnings = append(warnings, text) }})
	if again.BytesSent != 0 || len(warnings) != 1 || !strings.Contains(warnings[0], "only the sizes") {
		t.Errorf("%d bytes are sent; warnings: %q", again.BytesSent, warnings)
	}
}
