package main

import (
	"io"
	"strings"
	"testing"
)

func TestKeepIsRefusedBeforeAnyRequest(t *testing.T) {
	const series = "--model-name run --version s1 "
	for flags, want := range map[string]string{
		series + "--keep 0":                          "at least 1",
		series + "--keep -3":                         "at least 1",
		series + "--keep 3 --deletion-policy Retain": "remove --deletion-policy",
		series + "--keep 3 --print":                  "keep print",
		"--version s1 --keep 3":                      "--model-name",
		"--model-name run --keep 3":                  "--version",
	} {
		cmd := distributeCommand()
		cmd.SetOut(io.Discard)
		cmd.SetErr(io.Discard)
		cmd.SetArgs(append(strings.Fields(flags), t.TempDir(), "--kubeconfig", t.TempDir()))
		if err := cmd.ExecuteContext(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", flags, err, want)
		}
	}
}
