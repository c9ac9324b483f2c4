// Package clients has the lists of Python packages that make test-clients installs.
package clients

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func read(t *testing.T, names ...string) (text string) {
	t.Helper()
	for _, name := range names {
		content, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		text += string(content)
	}
	return text
}

func TestManualListsThePinnedVersions(t *testing.T) {
	pinned := strings.Fields(read(t, "libraries.txt", "vllm.txt"))
	var listed []string
	for _, row := range regexp.MustCompile("(?m)^\\| `([\\w-]+)` \\| ([\\d.]+) \\|").FindAllStringSubmatch(read(t, "../../docs/tested.md"), -1) {
		if listed = append(listed, row[1]); !slices.Contains(pinned, row[1]+"=="+row[2]) {
			t.Errorf("the manual lists %s %s, which no test installs", row[1], row[2])
		}
	}
	for library := range strings.FieldsSeq(read(t, "libraries.in", "vllm.in")) {
		if !slices.Contains(listed, library) {
			t.Errorf("the manual lacks %s", library)
		}
	}
}
