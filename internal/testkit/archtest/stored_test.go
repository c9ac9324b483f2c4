package archtest

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// namedInFile matches a link from the name of a function or template to its file.
var namedInFile = regexp.MustCompile("\\[`([\\w.]+)`\\]\\(([^)]+)\\)")

// TestConversionsOfStoredData checks that each function and test of docs/stored-data.md exists.
func TestConversionsOfStoredData(t *testing.T) {
	docs := filepath.Join(root, "docs")
	page := readFile(t, filepath.Join(docs, "stored-data.md"))
	for _, section := range []string{"### On disks", "### In registries", "### In Kubernetes"} {
		for _, row := range tableRows(t, page, section) {
			for _, cell := range row[len(row)-2:] { // the code and its test
				links := namedInFile.FindAllStringSubmatch(cell, -1)
				if len(links) == 0 {
					t.Errorf("%s: %q links no function", row[0], cell)
				}
				for _, link := range links {
					name, file := regexp.QuoteMeta(link[1]), link[2]
					declared := regexp.MustCompile(`(?m)^func (\(.*\) )?` + name + `\(|define "` + name + `"`)
					if text, err := os.ReadFile(filepath.Join(docs, file)); !declared.Match(text) {
						t.Errorf("%s: %s does not declare %s: %v", row[0], file, link[1], err)
					}
				}
			}
		}
	}
}
