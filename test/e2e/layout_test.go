package e2e

import (
	"bytes"
	"crypto/rand"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/test/cluster"
)

// TestLayouts: Shoal exchanges OCI layouts with skopeo, crane, oras and tar. The model keeps its digest and its files. An
// archive that is cut off writes no tag.
func TestLayouts(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	w := newWorld(t)
	from, err := w.AddRegistry(t.Context(), "from", cluster.RegistryOptions{})
	if err != nil {
		t.Fatal(err)
	}
	shoal := shoalProgram(t)
	t.Setenv("PATH", strings.Join([]string{filepath.Dir(shoal), tools, os.Getenv("PATH")}, string(os.PathListSeparator)))
	t.Setenv("HOME", t.TempDir())
	dir, files := t.TempDir(), map[string][]byte{"config.json": []byte("{}"), "model.safetensors": bytes.Repeat([]byte(rand.Text()), 700_000)}
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	src := from.Host + "/models/demo:v1"
	command(t, "shoal", "push", dir, src, "--plain-http")
	want, err := repository(t, from, "models/demo", "", "").Resolve(within(t), "v1")
	if err != nil {
		t.Fatal(err)
	}

	const skopeo = "skopeo copy --all --preserve-digests --src-tls-verify=false --dest-tls-verify=false "
	for name, lines := range map[string][]string{
		"skopeo-reads-folder":   {"shoal copy SRC oci:PATH --from-plain-http", skopeo + "oci:PATH:v1 docker://DST"},
		"skopeo-reads-archive":  {"shoal copy SRC oci-archive:PATH --from-plain-http", skopeo + "oci-archive:PATH:v1 docker://DST"},
		"oras-reads-archive":    {"shoal copy SRC oci-archive:PATH --from-plain-http", "oras copy --from-oci-layout PATH:v1 DST --to-plain-http"},
		"skopeo-writes-folder":  {skopeo + "docker://SRC oci:PATH:v1", "shoal copy oci:PATH DST --to-plain-http"},
		"skopeo-writes-archive": {skopeo + "docker://SRC oci-archive:PATH", "shoal copy oci-archive:PATH DST --to-plain-http"},
		"crane-writes-folder":   {"crane pull --insecure --format oci SRC PATH", "shoal copy oci:PATH DST --to-plain-http"},
		"tar-packs-folder":      {"shoal copy SRC oci:PATH --from-plain-http", "tar cf PATH.tar PATH", "shoal copy oci-archive:PATH.tar DST --to-plain-http"},
	} {
		t.Run(name, func(t *testing.T) {
			to, err := w.AddRegistry(t.Context(), name, cluster.RegistryOptions{})
			if err != nil {
				t.Fatal(err)
			}
			t.Chdir(t.TempDir())
			for _, line := range lines {
				command(t, strings.Fields(strings.NewReplacer("SRC", src, "DST", to.Host+copied, "PATH", "layout").Replace(line))...)
			}
			if got, err := repository(t, to, "copies/demo", "", "").Resolve(within(t), "v1"); err != nil || got.Digest != want.Digest {
				t.Errorf("the copy is %s, %v; want %s", got.Digest, err, want.Digest)
			}
			command(t, "shoal", "pull", to.Host+copied, "pulled", "--plain-http")
			sameFiles(t, "pulled", files)
		})
	}

	archive := filepath.Join(t.TempDir(), "demo.tar")
	command(t, "shoal", "copy", src, "oci-archive:"+archive, "--from-plain-http")
	if err := os.Truncate(archive, 10<<20); err != nil {
		t.Fatal(err)
	}
	out, err := exec.CommandContext(within(t), "shoal", "copy", "oci-archive:"+archive, from.Host+copied, "--to-plain-http").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "it is cut off after 10485760 bytes") {
		t.Errorf("an archive that is cut off: %v: %s", err, out)
	}
	if _, err := repository(t, from, "copies/demo", "", "").Resolve(within(t), "v1"); !errors.Is(err, errdef.ErrNotFound) {
		t.Errorf("its tag: %v", err)
	}
}
