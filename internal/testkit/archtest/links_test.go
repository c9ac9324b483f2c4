package archtest

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"
)

// ownFiles returns the files with one of the extensions, without those of other projects.
func ownFiles(t *testing.T, extensions ...string) []string {
	t.Helper()
	var files []string
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && path != root && (strings.HasPrefix(d.Name(), ".") || d.Name() == "bin" || d.Name() == "testdata") {
			return filepath.SkipDir
		}
		if slices.Contains(extensions, filepath.Ext(path)) {
			files = append(files, path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

var (
	codeBlock = regexp.MustCompile("(?ms)^```.*?^```$")
	link      = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	// address is a page of the manual in a message or a comment. Write that of another project as PROJECT/docs/...
	address = regexp.MustCompile(`(?:[^/\w-]|\.\./|shoal/blob/main/)(docs/[a-z0-9/-]+\.md(?:#[a-z0-9-]+)?)`)
	heading = regexp.MustCompile(`(?m)^#+ (.*)$`)
)

// anchor returns the fragment by which GitHub links to a heading: "Is it done? `shoal apply`" has
// is-it-done-shoal-apply.
func anchor(heading string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == ' ':
			return '-'
		case r == '-' || r == '_' || unicode.IsLetter(r) || unicode.IsDigit(r):
			return unicode.ToLower(r)
		}
		return -1
	}, heading)
}

// follow returns an error unless a link in the file from leads to a file, and to exactly one heading if it names one.
func follow(from, to string) error {
	target, fragment, _ := strings.Cut(to, "#")
	path := from
	if target != "" {
		path = filepath.Join(filepath.Dir(from), target)
	}
	if fragment == "" {
		_, err := os.Stat(path)
		return err
	}
	page, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	found := 0
	for _, h := range heading.FindAllStringSubmatch(codeBlock.ReplaceAllString(string(page), ""), -1) {
		if anchor(h[1]) == fragment {
			found++
		}
	}
	if found != 1 {
		return fmt.Errorf("%s has %d headings for #%s", path, found, fragment)
	}
	return nil
}

func TestFollow(t *testing.T) {
	page := filepath.Join(t.TempDir(), "page.md")
	text := "# Is it `done`?\n## Twice\n## Twice\n```sh\n# comment\n```\n"
	if err := os.WriteFile(page, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for to, works := range map[string]bool{
		"page.md": true, "page.md#is-it-done": true, "#is-it-done": true,
		"other.md": false, "other.md#is-it-done": false, "#done": false, "#twice": false, "#comment": false,
	} {
		if err := follow(page, to); (err == nil) != works {
			t.Errorf("%s: %v", to, err)
		}
	}
}

// TestLinks follows all links between the pages, to headings as well.
func TestLinks(t *testing.T) {
	for _, file := range ownFiles(t, ".md") {
		text := codeBlock.ReplaceAllString(readFile(t, file), "")
		for _, m := range link.FindAllStringSubmatch(text, -1) {
			if strings.Contains(m[1], "://") {
				continue
			}
			if err := follow(file, m[1]); err != nil {
				t.Errorf("%s links to %s: %v", file, m[1], err)
			}
		}
	}
}

// The pages for users and operators have what their reader needs. A decision is for those who change Shoal.
func TestTaskPagesLinkNoDecision(t *testing.T) {
	_, tasks, _ := strings.Cut(readFile(t, filepath.Join(root, "mkdocs.yml")), "\n- Use:")
	tasks, _, found := strings.Cut(tasks, "\n- Reference:")
	if !found {
		t.Fatal("mkdocs.yml has no sections from Use to Reference")
	}
	for word := range strings.FieldsSeq(tasks) {
		if strings.HasSuffix(word, ".md") && strings.Contains(readFile(t, filepath.Join(root, "docs", word)), "](adr/") {
			t.Errorf("docs/%s links to a decision: move what its reader needs into the manual", word)
		}
	}
}

func addressesIn(text string) (all []string) {
	for line := range strings.Lines(text) {
		if !strings.Contains(line, "docs/") { // the pattern alone takes seconds for the whole tree
			continue
		}
		for _, m := range address.FindAllStringSubmatch(" "+line, -1) {
			all = append(all, m[1])
		}
	}
	return all
}

// TestAddresses follows the addresses of the manual in messages, alerts and comments.
func TestAddresses(t *testing.T) {
	followed := 0
	for _, file := range ownFiles(t, ".go", ".yaml", ".tpl", ".txt", ".json", ".js", ".mk") {
		for _, to := range addressesIn(readFile(t, file)) {
			followed++
			if err := follow(filepath.Join(root, "README.md"), to); err != nil {
				t.Errorf("%s names %s: %v", file, to, err)
			}
		}
	}
	if followed == 0 {
		t.Error("no file names a page: the test looks at the wrong place")
	}
}
