package archtest

import (
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	testName = regexp.MustCompile(`\b(?:[a-z0-9]+\.)?Test[A-Z]\w+`)
	testFunc = regexp.MustCompile(`(?m)^func (Test\w+)\(`)
	// constantNames are in brackets behind their value: "512, 64 per address (`maxNewConns`)".
	constantNames = regexp.MustCompile("\\(`\\w+`(?:, `\\w+`)*\\)")
	identifier    = regexp.MustCompile(`\w+`)
)

// TestSecurityPage checks that each row of the tables in docs/security-evidence.md names a test, and that all tests and constants on the page exist.
// If several packages have a test of the same name, the page has to name the package, too: tracker.TestRoles.
func TestSecurityPage(t *testing.T) {
	tests, identifiers := map[string]int{}, map[string]bool{}
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && d.Name() == "bin" { // benchmarks keep the source of releases there
			return filepath.SkipDir
		}
		if err != nil || !strings.HasSuffix(path, ".go") {
			return err
		}
		text := readFile(t, path)
		if strings.HasSuffix(path, "_test.go") {
			for _, m := range testFunc.FindAllStringSubmatch(text, -1) {
				tests[m[1]]++
				tests[filepath.Base(filepath.Dir(path))+"."+m[1]]++
			}
			return nil
		}
		for _, name := range identifier.FindAllString(text, -1) {
			identifiers[name] = true
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	page := readFile(t, filepath.Join(root, "docs", "security-evidence.md"))
	for _, name := range testName.FindAllString(page, -1) {
		if tests[name] != 1 {
			t.Errorf("docs/security-evidence.md names %s, but there are %d tests of that name", name, tests[name])
		}
	}
	for _, names := range constantNames.FindAllString(page, -1) {
		for _, name := range identifier.FindAllString(names, -1) {
			if !identifiers[name] {
				t.Errorf("docs/security-evidence.md names the constant %s, which does not exist", name)
			}
		}
	}
	lines := strings.Split(page, "\n")
	for i, line := range lines {
		isHead := i+1 < len(lines) && strings.HasPrefix(lines[i+1], "|---")
		if strings.HasPrefix(line, "|") && !strings.HasPrefix(line, "|---") && !isHead && !testName.MatchString(line) {
			t.Errorf("docs/security-evidence.md has no test for: %s", line)
		}
	}
}
