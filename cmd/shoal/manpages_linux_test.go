package main

import (
	"cmp"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"

	"github.com/shoal-project/shoal/charts"
	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
)

var manFolder = flag.String("man", "", "keep the man pages in this folder, for a release")

// TestManPages writes the man pages. The program itself is not to carry their generator.
func TestManPages(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", "/CACHE")
	dir, top := cmp.Or(*manFolder, t.TempDir()), root()
	cli.Walk(top, func(cmd *cobra.Command) {
		cmd.DisableAutoGenTag = true
		cmd.Long = "```\n" + cmp.Or(cmd.Long, cmd.Short) + "\n```" // the help is no Markdown
		cmd.Flags().VisitAll(func(f *pflag.Flag) { f.DefValue = strings.Replace(f.DefValue, "/CACHE/", "~/.cache/", 1) })
		hideHostname(cmd)
	})
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := doc.GenManTree(top, &doc.GenManHeader{Section: "1", Source: "Shoal " + charts.Version(), Manual: "Shoal"}, dir); err != nil {
		t.Fatal(err)
	}
	for name, words := range map[string]string{"shoal.1": "shoal-push(1)", "shoal-push.1": "\n  hf://owner/name  ", "shoal-cache-save.1": "--container"} {
		if text, err := os.ReadFile(filepath.Join(dir, name)); err != nil || !strings.Contains(string(text), words) {
			t.Errorf("%s lacks %q: %v", name, words, err)
		}
	}
}
