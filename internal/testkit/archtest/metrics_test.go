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

var (
	// In the source, the name of a metric is one string (wholeName), or only its end (endOfName). In the second case, the
	// same file adds "shoal" and the component (component).
	wholeName = regexp.MustCompile(`"(shoal_[a-z_]+)"`)
	component = regexp.MustCompile(`BuildFQName\("shoal", "([a-z]+)", n\)`)
	endOfName = regexp.MustCompile(`\b(?:counters?|gauge|name)\("([a-z_]+)"`)
	written   = regexp.MustCompile("`(shoal_[a-z_]+)")
)

// TestMetricsAreDocumented compares docs/monitoring.md with the metrics in the source.
func TestMetricsAreDocumented(t *testing.T) {
	var built []string
	for _, dir := range []string{"internal", "mirror", "tracker", "peer", "controller", "cmd"} {
		err := filepath.WalkDir(filepath.Join(root, dir), func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			text, err := os.ReadFile(path)
			for _, m := range wholeName.FindAllSubmatch(text, -1) {
				built = append(built, string(m[1]))
			}
			if c := component.FindSubmatch(text); c != nil {
				for _, m := range endOfName.FindAllSubmatch(text, -1) {
					built = append(built, "shoal_"+string(c[1])+"_"+string(m[1]))
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	page, err := os.ReadFile(filepath.Join(root, "docs", "monitoring.md"))
	if err != nil {
		t.Fatal(err)
	}
	var documented []string
	for _, m := range written.FindAllSubmatch(page, -1) {
		documented = append(documented, string(m[1]))
	}
	for _, name := range built {
		if !slices.Contains(documented, name) {
			t.Errorf("docs/monitoring.md lacks %s", name)
		}
	}
	for _, name := range documented {
		if !slices.Contains(built, name) {
			t.Errorf("docs/monitoring.md has %s, which no component has", name)
		}
	}
}
