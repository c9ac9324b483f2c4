package archtest

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/semver"
)

// versions returns the versions that the module in a folder of the repository requires.
func versions(t *testing.T, dir string) map[string]string {
	t.Helper()
	name := filepath.Join("../../..", dir, "go.mod")
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	file, err := modfile.Parse(name, text, nil)
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]string{}
	for _, r := range file.Require {
		all[r.Mod.Path] = r.Mod.Version
	}
	return all
}

// Go compiles a package again if anything below it has another version. So no tool has an older
// module than the product. It may need a newer one, except below the largest common libraries.
func TestToolsHaveTheVersionsOfTheProduct(t *testing.T) {
	list := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f={{with .Module}}{{.Path}}{{end}}",
		"k8s.io/client-go/kubernetes", "google.golang.org/grpc")
	list.Stderr = t.Output()
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	common, product := strings.Fields(string(out)), versions(t, ".")
	for _, dir := range []string{"test/tools", "tools/generate"} {
		for path, version := range versions(t, dir) {
			switch order := semver.Compare(version, product[path]); {
			case order < 0:
				t.Errorf("%s has the older %s: go -C %s get %s@%s", dir, version, dir, path, product[path])
			case order > 0 && slices.Contains(common, path):
				t.Errorf("the product has the older %s: go get %s@%s", product[path], path, version)
			}
		}
	}
}
