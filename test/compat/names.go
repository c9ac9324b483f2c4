package main

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// A name is a line such as "flag shoal apply --file" or "value byName.maxSize". The names come from the
// manual's references. make test compares those with the product, so a name that they show also works.

// listing is a page that lists one kind of name.
type listing struct {
	kind, page string
	// name finds a name in a line. Where names repeat, section finds the heading that tells them apart.
	name, section *regexp.Regexp
}

var (
	commandHeading = regexp.MustCompile(`^## (shoal.*)`)
	codeSpan       = regexp.MustCompile("`([^`]+)`")
	firstCell      = regexp.MustCompile("^\\| \\[?`([^`]+)`")
	listings       = []listing{
		{"command", "docs/commands.md", commandHeading, nil},
		{"flag", "docs/commands.md", regexp.MustCompile(`^  (?:-\w, |    )(--[\w-]+)`), commandHeading},
		{"flag", "docs/commands.md", regexp.MustCompile(`^  (-\w), --`), commandHeading},
		{"value", "charts/shoal/README.md", firstCell, nil},
		{"field", "docs/api.md", firstCell, regexp.MustCompile(`^###? (\S+)`)},
		{"metric", "docs/monitoring.md", regexp.MustCompile("`(shoal_[a-z_]+)"), nil},
		{"reason", "docs/reasons.md", firstCell, nil},
		{"key", "docs/labels.md", firstCell, nil},
	}
)

// shownNames returns the sorted names that the manual of a tree shows.
func shownNames(tree fs.FS) ([]string, error) {
	found := map[string]bool{}
	for _, r := range listings {
		page, err := fs.ReadFile(tree, r.page)
		if err != nil {
			return nil, err
		}
		names := r.namesIn(string(page))
		if len(names) == 0 {
			return nil, fmt.Errorf("%s shows no %s: adapt the pattern in test/compat/names.go", r.page, r.kind)
		}
		for _, name := range names {
			found[name] = true
		}
	}
	return slices.Sorted(maps.Keys(found)), nil
}

func (r listing) namesIn(page string) (names []string) {
	prefix := r.kind + " "
	for line := range strings.SplitSeq(page, "\n") {
		if r.section != nil {
			if heading := r.section.FindStringSubmatch(line); heading != nil {
				prefix = r.kind + " " + heading[1] + " "
			}
		}
		for _, match := range r.name.FindAllStringSubmatch(line, -1) {
			names = append(names, prefix+match[1])
		}
	}
	return names
}

// checkNames returns an error for each promised name that is not shown any more, unless the newest
// section of the changelog has its last word as code. That is where its upgrade step belongs.
func checkNames(promised, shown []string, changelog string) error {
	_, newest, _ := strings.Cut(changelog, "\n## ")
	newest, _, _ = strings.Cut(newest, "\n## ")
	inCode := map[string]bool{}
	for _, code := range codeSpan.FindAllStringSubmatch(newest, -1) {
		for _, word := range strings.FieldsFunc(code[1], func(r rune) bool { return r == ' ' || r == '=' }) {
			field := word[strings.LastIndex(word, ".")+1:]
			inCode[word], inCode[field] = true, true
		}
	}
	var errs []error
	for _, name := range promised {
		if word := name[strings.LastIndex(name, " ")+1:]; !slices.Contains(shown, name) && !inCode[word] {
			errs = append(errs, fmt.Errorf("  %s is gone: keep it, or give its upgrade step in CHANGELOG.md", name))
		}
	}
	return errors.Join(errs...)
}
