package main

import (
	"strings"
	"testing"
	"testing/fstest"
)

// manual has one name of each kind. The tests write ' for a backtick.
var manual = map[string]string{
	"docs/commands.md":       "## shoal apply\n  -f, --file string\n      --wait\n## shoal plan\n      --wait\n      --json",
	"charts/shoal/README.md": "| value | default |\n| 'peer.dir' | 'a' |\n| 'peer.cpu' | '1' |",
	"docs/api.md":            "### M.spec\n| 'tier' | string |\n| ['source'](#m) | object |\n### M.status\n| 'tier' |",
	"docs/monitoring.md":     "| 'shoal_models{state}', 'shoal_nodes' | |",
	"docs/reasons.md":        "| 'NoRoom' | Warning |",
	"docs/labels.md":         "| 'shoal.dev/use' | annotation |",
}

func namesAfter(t *testing.T, old, now string) []string {
	t.Helper()
	tree := fstest.MapFS{}
	for name, text := range manual {
		text = strings.ReplaceAll(strings.Replace(text, old, now, 1), "'", "`")
		tree[name] = &fstest.MapFile{Data: []byte(text)}
	}
	names, err := shownNames(tree)
	if err != nil {
		t.Fatal(err)
	}
	return names
}

func TestLostNamesAreFound(t *testing.T) {
	promised := namesAfter(t, "", "")
	for _, tc := range []struct{ name, old, now, changes, want string }{
		{"nothing", "", "", "", ""},
		{"a new flag", "--json", "--json\n      --yaml", "", ""},
		{"a command", "shoal plan", "shoal preview", "", "command shoal plan"},
		{"a flag that another command still has", "--wait", "--follow", "", "flag shoal apply --wait"},
		{"a short flag", "-f,", "-F,", "", "flag shoal apply -f"},
		{"a value", "peer.dir", "peer.folder", "", "value peer.dir"},
		{"a field that the status still has", "tier", "level", "", "field M.spec tier"},
		{"a field with a link", "source", "from", "", "field M.spec source"},
		{"the second metric of a row", "shoal_nodes", "shoal_peers", "", "metric shoal_nodes"},
		{"a reason", "NoRoom", "Full", "", "reason NoRoom"},
		{"an annotation", "dev/use", "dev/models", "", "key shoal.dev/use"},
		{"a value with its upgrade step", "peer.dir", "peer.folder", "Replace 'peer.dir' by 'peer.folder'.", ""},
		{"a field with its upgrade step", "tier", "level", "Use 'level' instead of 'spec.tier'.", ""},
		{"a word in a sentence", "tier", "level", "'a' has a tier now, and 'b' too.", "field M.spec tier"},
		{"the step of an earlier release", "peer.dir", "peer.folder", "\n## 0.1.0\n'peer.dir'", "value peer.dir"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			changelog := "# Changelog\n\n## 0.2.0\n\n" + strings.ReplaceAll(tc.changes, "'", "`")
			err := checkNames(promised, namesAfter(t, tc.old, tc.now), changelog)
			if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want+" is gone") {
				t.Errorf("the error is %v, want %q", err, tc.want)
			}
		})
	}
}
