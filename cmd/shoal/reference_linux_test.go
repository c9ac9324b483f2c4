package main

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
)

var update = flag.Bool("update", false, "write docs/commands.md")

const referenceIntro = `# Commands

<!-- Written by make generate: change the help texts in cmd/shoal instead. -->

This is what ` + "`shoal COMMAND --help`" + ` prints.

| command | |
|---|---|
`

// TestCommandReference checks that docs/commands.md has the help of all commands.
func TestCommandReference(t *testing.T) {
	const file = "../../docs/commands.md"
	t.Setenv("XDG_CACHE_HOME", "/CACHE")
	var index, sections strings.Builder
	var visit func(*cobra.Command)
	visit = func(parent *cobra.Command) {
		for _, cmd := range parent.Commands() {
			if cmd.IsAvailableCommand() {
				path := cmd.CommandPath()
				fmt.Fprintf(&index, "| [`%s`](#%s) | %s |\n", path, strings.ReplaceAll(path, " ", "-"), cmd.Short)
				writeHelp(&sections, cmd)
				visit(cmd)
			}
		}
	}
	visit(root())
	want := strings.ReplaceAll(referenceIntro+index.String()+sections.String(), `"/CACHE/`, `"~/.cache/`)
	if *update {
		if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(file)
	if diff := cmp.Diff(want, string(got)); err != nil || diff != "" {
		t.Errorf("run make generate (%v):\n%s", err, diff)
	}
}

func hideHostname(cmd *cobra.Command) {
	if name := cmd.Flags().Lookup("name"); name != nil && cmd.Name() == "peer" {
		name.DefValue = "HOSTNAME"
	}
}

func writeHelp(page *strings.Builder, cmd *cobra.Command) {
	hideHostname(cmd)
	fmt.Fprintf(page, "\n## %s\n\n```text\n", cmd.CommandPath())
	cmd.SetOut(page)
	cmd.HelpFunc()(cmd, nil)
	page.WriteString("```\n")
}
