package main

import (
	"cmp"
	_ "embed" // reasons.yaml
	"fmt"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/internal/text/stuck"
)

//go:embed reasons.yaml
var reasonsText []byte

// section is an entry of reasons.yaml.
type section struct {
	Text    string
	Reasons []reason
}

// reason says where a reason appears, what it means, who has to act, and how.
type reason struct {
	Name, In, Means, Who, Do string
}

func readSections() (all []section, err error) {
	if err := yaml.UnmarshalStrict(reasonsText, &all); err != nil {
		return nil, fmt.Errorf("reasons.yaml: %w", err)
	}
	return all, nil
}

func reasonsPage() (string, error) {
	sections, err := readSections()
	var parts []string
	for _, s := range sections {
		parts = append(parts, s.Text)
		if len(s.Reasons) == 0 {
			continue
		}
		var table strings.Builder
		table.WriteString("| reason | appears in | meaning | who acts | what to do |\n|---|---|---|---|---|\n")
		for _, r := range s.Reasons {
			if r.Do == "remedy" {
				remedy := stuck.Remedy(r.Name)
				r.Do = strings.ToUpper(remedy[:1]) + remedy[1:] + "."
			}
			fmt.Fprintf(&table, "| `%s` | %s | %s | %s | %s |\n", r.Name, r.In, cell(r.Means), r.Who, cell(cmp.Or(r.Do, "Nothing.")))
		}
		parts = append(parts, table.String())
	}
	return strings.Join(parts, "\n"), err
}
