package archtest

import (
	"os/exec"
	"strings"
	"testing"
)

// dependencies returns all that the packages of a pattern import, also indirectly. The paths of
// this module's packages begin with "./".
func dependencies(t *testing.T, pattern string) map[string][]string {
	t.Helper()
	watchTree(t, root)
	const format = `{{.ImportPath}} {{join .Deps " "}}`
	cmd := exec.CommandContext(t.Context(), "go", "list", "-f", format, pattern)
	cmd.Dir, cmd.Stderr = root, t.Output()
	out, err := cmd.Output()
	if err != nil || len(out) == 0 {
		t.Fatalf("go list %s: %v", pattern, err)
	}
	all := map[string][]string{}
	for line := range strings.Lines(strings.ReplaceAll(string(out), module, ".")) {
		paths := strings.Fields(line)
		all[paths[0]] = paths[1:]
	}
	return all
}

func isTestHelper(path string) bool {
	return matches(path, []string{"./internal/testkit/..."}) ||
		strings.HasPrefix(path, "./") && strings.HasSuffix(path, "test")
}

func TestProgramsLinkNoTestHelper(t *testing.T) {
	for importer, paths := range dependencies(t, "./cmd/...") {
		for _, path := range paths {
			if isTestHelper(path) {
				t.Errorf("%s links %s", importer, path)
			}
		}
	}
}

// TestInternalImportsNoComponent holds whatever the table of rules allows. A component is what runs
// as a process, with its parts. Formats, and the clients of sources and of the tracker, are none.
func TestInternalImportsNoComponent(t *testing.T) {
	shared := []string{
		"./internal/...", "./api/...",
		"./tracker/wire", "./tracker/client", "./tracker/internal/delta",
	}
	for importer, paths := range dependencies(t, "./internal/...") {
		for _, path := range paths {
			if strings.HasPrefix(path, "./") && !matches(path, shared) && !isTestHelper(importer) {
				t.Errorf("%s depends on %s", importer, path)
			}
		}
	}
}
