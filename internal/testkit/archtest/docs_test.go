package archtest

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const root = "../../.."

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// tableRows returns the cells of all tables that follow the heading, up to the next one. The heads of the tables are left out.
func tableRows(t *testing.T, page, title string) [][]string {
	t.Helper()
	_, section, ok := strings.Cut(page, "\n"+title+"\n")
	if !ok {
		t.Fatalf("there is no heading %q", title)
	}
	section, _, _ = strings.Cut(section, "\n#")
	var rows [][]string
	lines := strings.Split(section, "\n")
	for i, line := range lines {
		isHead := i+1 < len(lines) && strings.HasPrefix(lines[i+1], "|---")
		if !strings.HasPrefix(line, "|") || strings.HasPrefix(line, "|---") || isHead {
			continue
		}
		var cells []string
		for cell := range strings.SplitSeq(strings.Trim(line, "|"), "|") {
			cells = append(cells, strings.TrimSpace(cell))
		}
		rows = append(rows, cells)
	}
	return rows
}

var code = regexp.MustCompile("`([^`]+)`")

// TestPackagesOfArchitecture checks that docs/architecture.md names every package, and no other.
func TestPackagesOfArchitecture(t *testing.T) {
	page := readFile(t, filepath.Join(root, "docs", "architecture.md"))
	named := map[string]bool{}
	for _, row := range tableRows(t, page, "## Packages") {
		for _, m := range code.FindAllStringSubmatch(row[0], -1) {
			named[m[1]] = true
		}
	}
	for _, row := range tableRows(t, page, "## Where to find what") {
		names := code.FindAllStringSubmatch(row[1], -1)
		if len(names) == 0 {
			continue // a link, which TestLinks follows
		}
		source, err := os.ReadFile(filepath.Join(root, names[0][1]))
		if err != nil {
			t.Errorf("docs/architecture.md: %v", err)
		}
		for _, m := range names[1:] {
			if !strings.Contains(string(source), m[1]) {
				t.Errorf("docs/architecture.md: %s does not contain %s", names[0][1], m[1])
			}
		}
	}
	for _, dir := range []string{"api", "charts", "cmd", "controller", "mirror", "internal/model", "internal/source", "peer", "tracker"} {
		for _, pkg := range packagesBelow(t, dir) {
			if !named[pkg] && !strings.HasSuffix(pkg, "test") { // peertest, storetest
				t.Errorf("docs/architecture.md lacks the package %s", pkg)
			}
			delete(named, pkg)
		}
	}
	for pkg := range named {
		if _, err := os.Stat(filepath.Join(root, strings.TrimSuffix(pkg, "/..."))); err != nil {
			t.Errorf("docs/architecture.md names the package %s, which does not exist", pkg)
		}
	}
}

// packagesBelow returns all folders with Go files that are not tests.
func packagesBelow(t *testing.T, dir string) (packages []string) {
	t.Helper()
	err := filepath.WalkDir(filepath.Join(root, dir), func(path string, d fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		pkg, err := filepath.Rel(root, filepath.Dir(path))
		if pkg = filepath.ToSlash(pkg); !slices.Contains(packages, pkg) {
			packages = append(packages, pkg)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return packages
}
