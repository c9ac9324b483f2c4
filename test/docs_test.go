package test

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

var updateDocs = flag.Bool("update", false, "write the output of the commands into the documentation")

// stage is where the commands of a page run.
type stage struct {
	dir string   // working folder
	env []string // in addition to the environment
	// command changes a command of the page, for example to add the address of a local server. output changes the output back.
	command, output *strings.Replacer
	// enter prepares a state that the page names.
	enter func(state string)
}

// TestDocs runs the commands whose output the documentation shows, and compares the output. These are the code blocks with the language
// "console". A comment before a block names the state in which its commands run, or says that numbers differ from run to run:
//
//	<!-- state: packing -->
//	<!-- numbers vary -->
//	<!-- state: packing; numbers vary -->
//
// With -update, the test writes the output into the pages.
func TestDocs(t *testing.T) {
	t.Parallel()
	stages := map[string]func(t *testing.T) *stage{
		"docs/demo.md":              demoStage,
		"docs/not-ready.md":         hubStage,
		"test/testdata/docs/hub.md": hubStage,
		"docs/one-layer.md":         layerStage,
	}
	for _, file := range pages(t) {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		name := strings.TrimPrefix(file, "../")
		newStage := stages[name]
		switch {
		case !consoleBlock.Match(text):
		case name == "docs/walk-through.md", name == "docs/checkpoints.md": // these need clusters, so test/e2e follows them
		case newStage == nil:
			t.Errorf("%s shows output, and TestDocs has no stage for it", name)
		default:
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				checkPage(t, newStage(t), file, string(text))
			})
		}
	}
}

// pages are the files of the documentation.
func pages(t *testing.T) []string {
	t.Helper()
	files, err := filepath.Glob("../docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	return append(files, "../README.md", "../CONTRIBUTING.md", "../test/testdata/docs/hub.md")
}

var consoleBlock = regexp.MustCompile("(?m)(?:^<!-- (.*) -->\n)?^```console\n((?:.*\n)*?)```$")

const numbersVary = "numbers vary"

// checkPage runs the commands of one page in their order.
func checkPage(t *testing.T, s *stage, file, text string) {
	updated := consoleBlock.ReplaceAllStringFunc(text, func(block string) string {
		m := consoleBlock.FindStringSubmatch(block)
		note, shown := m[1], m[2]
		note, varies := strings.CutSuffix(note, numbersVary)
		if state, ok := strings.CutPrefix(note, "state: "); ok {
			s.enter(strings.TrimSuffix(state, "; "))
		}
		var got strings.Builder
		for _, line := range strings.SplitAfter(shown, "\n") {
			if command, ok := strings.CutPrefix(line, "$ "); ok {
				got.WriteString(line + s.run(t, strings.TrimSpace(command)))
			}
		}
		want, is := shown, got.String()
		if varies {
			want, is = withoutNumbers(shown), withoutNumbers(is)
		}
		diff := cmp.Diff(want, is)
		if diff == "" {
			return block
		}
		if !*updateDocs {
			t.Errorf("%s shows other output than the program. To update it: go test ./test -run TestDocs -update (-page +program)\n%s", file, diff)
		}
		return strings.Replace(block, shown, got.String(), 1)
	})
	if *updateDocs && updated != text {
		if err := os.WriteFile(file, []byte(updated), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// run returns what the command of a page prints. Commands may fail: some pages show errors.
func (s *stage) run(t *testing.T, command string) string {
	t.Helper()
	if s.command != nil {
		command = s.command.Replace(command)
	}
	cmd := exec.CommandContext(wait.Context(t), "/bin/sh", "-c", command)
	cmd.Dir = s.dir
	cmd.Env = append(shoal(t).Env, "PATH="+filepath.Dir(binary)+":"+os.Getenv("PATH"))
	cmd.Env = append(cmd.Env, s.env...)
	out, err := cmd.CombinedOutput()
	if exit := (*exec.ExitError)(nil); err != nil && !errors.As(err, &exit) {
		t.Fatalf("%s: %v", command, err)
	}
	out = progressLine.ReplaceAll(out, nil)
	if s.output != nil {
		return s.output.Replace(string(out))
	}
	return string(out)
}

// progressLine appears only if a transfer takes some seconds.
var progressLine = regexp.MustCompile(`(?m)^[a-z]+ing: \d+ %.*\n`)

var number = regexp.MustCompile(`\d+(\.\d+)?([KMG]iB|B\b)?`)

// withoutNumbers replaces all numbers and sizes, and returns each different line once. So a table with four nodes equals one with two.
func withoutNumbers(text string) string {
	var lines []string
	for line := range strings.Lines(text) {
		line = strings.Join(strings.Fields(number.ReplaceAllString(line, "N")), " ")
		if !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	return strings.Join(lines, "\n")
}

func TestWithoutNumbers(t *testing.T) {
	const four = "NODE    GOT\nnode-1  1.5MiB of 12.5GiB\nnode-2    3B of 12.5GiB\n\n3 s\n"
	if got, want := withoutNumbers(four), "NODE GOT\nnode-N N of N\n\nN s"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

// demoStage runs shoal demo with a small model and two nodes.
func demoStage(t *testing.T) *stage {
	return &stage{
		command: strings.NewReplacer("shoal demo", fmt.Sprintf("shoal demo --nodes 2 --size 4MiB --dir %s", diskFolder(t))),
	}
}

// diskFolder returns a temporary folder on a disk. The demo removes files from the page cache, which is impossible in tmpfs.
func diskFolder(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		t.Fatal(err)
	}
	if st.Type != unix.TMPFS_MAGIC {
		return removeAtEnd(t, dir)
	}
	here, err := filepath.Abs(".")
	if err != nil {
		t.Fatal(err)
	}
	if dir, err = os.MkdirTemp(here, "testdata-*"); err != nil { //nolint:usetesting // t.TempDir is in memory
		t.Fatal(err)
	}
	return removeAtEnd(t, dir)
}
