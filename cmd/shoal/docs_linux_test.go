package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	shellBlock = regexp.MustCompile("(?ms)^```(?:sh|console)$(.*?)^```$")
	// shoalCall is a call of the program in a code block. Its group has the arguments.
	shoalCall = regexp.MustCompile(`(?m)(?:^|[|;] )(?:\$ )?(?:bin/)?shoal ([^|;#\n]+)`)
)

// TestDocumentedFlags checks that the commands in the documentation exist, and have the flags with which they are called there.
func TestDocumentedFlags(t *testing.T) {
	pages, err := filepath.Glob("../../docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	calls := 0
	for _, file := range append(pages, "../../README.md") {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, block := range shellBlock.FindAllString(string(text), -1) {
			for _, m := range shoalCall.FindAllStringSubmatch(strings.ReplaceAll(block, "\\\n", " "), -1) {
				calls++
				words := strings.Fields(m[1])
				if end := slices.IndexFunc(words, func(w string) bool { return strings.HasPrefix(w, "-") }); end >= 0 {
					words = words[:end]
				}
				cmd, _, err := root().Find(words)
				if err != nil || cmd == cmd.Root() {
					t.Errorf("%s: there is no command shoal %s (%v)", file, m[1], err)
					continue
				}
				own, _, _ := strings.Cut(m[1], " -- ") // the rest is for another program
				for word := range strings.FieldsSeq(own) {
					name, _, _ := strings.Cut(word, "=")
					if flag, ok := strings.CutPrefix(name, "--"); ok && cmd.Flag(flag) == nil && flag != "help" {
						t.Errorf("%s: %s has no flag %s", file, cmd.CommandPath(), name)
					}
				}
			}
		}
	}
	if calls < 20 {
		t.Errorf("only %d calls were found: the test looks at the wrong place", calls)
	}
}
