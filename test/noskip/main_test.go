package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const sample = `package sample
import ("strings"; "testing")
func TestPasses(t *testing.T)   { t.Log("quiet") }
func TestLong(t *testing.T)     { t.Skip("run make e2e-full") }
func TestThisOne(t *testing.T)  { t.Skip("no tools: run make e2e") }
func TestNeedsRoot(t *testing.T) { t.Run("inner", func(t *testing.T) { t.Skip("needs root") }) }
func TestFails(t *testing.T)    { t.Error("the reason") }
func TestLogs(t *testing.T)     { t.Error("why"); t.Log("log:" + strings.Repeat("\nline", 30)) }
func TestCrashes(t *testing.T)  { go func() { panic("the crash") }(); select {} }
`

func TestReport(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{"go.mod": "module sample\n", "sample_test.go": sample} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for _, tc := range []struct{ tests, printed, skip string }{
		{"Passes|Long", "ok  \tsample", ""},
		{"ThisOne", "ok  \tsample", "TestThisOne"},
		{"NeedsRoot", "ok  \tsample", "needs root"},
		{"Passes|Fails", "the reason", ""},
		{"Logs", "why\n    again: sample_test.go:8: log:\n--- FAIL: TestLogs", ""},
		{"Crashes", "the crash", ""},
	} {
		cmd := exec.CommandContext(t.Context(), "go", "test", "-json", "-vet=off", "-run", tc.tests)
		cmd.Dir = dir
		events, _ := cmd.Output() // some of the tests fail
		var out strings.Builder
		err := report(&out, strings.NewReader(string(events)), "e2e", false)
		if (err == nil) != (tc.skip == "") || err != nil && !strings.Contains(err.Error(), tc.skip) {
			t.Errorf("%s: %v, want the skip %q", tc.tests, err, tc.skip)
		}
		if !strings.Contains(out.String(), tc.printed) || strings.Contains(out.String(), "quiet") {
			t.Errorf("%s prints\n%s\nwant %q", tc.tests, &out, tc.printed)
		}
	}
}
