package main

import (
	"context"
	"regexp"
	"strings"
	"testing"
)

// script stands in for make. Targets whose names begin with "bad" fail.
const script = `echo "ran $0"; case $0 in bad*) exit 2;; killed) kill -KILL $$;; esac`

func shell(targets ...string) []string {
	return append([]string{"sh", "-c", script, "--"}, targets...)
}

var row = regexp.MustCompile(`(?m)^(\S+) +(\S.*?) +[0-9hms]+$`)

// results returns the rows of the table at the end of an output, without their times.
func results(output string) string {
	var rows []string
	_, table, _ := strings.Cut(output, "\n\ntarget ")
	for _, cells := range row.FindAllStringSubmatch(table, -1) {
		rows = append(rows, cells[1]+" "+cells[2])
	}
	return strings.Join(rows, ", ")
}

func TestRun(t *testing.T) {
	for _, tc := range []struct {
		name       string
		args       []string
		ran        int
		table, err string
	}{
		{"all pass", shell("a", "b"), 2, "a ok, b ok", ""},
		{"the first fails", shell("bad", "a"), 2, "bad FAIL, a ok", "not passed: bad"},
		{"two fail", shell("bad1", "a", "bad2"), 3, "bad1 FAIL, a ok, bad2 FAIL", "bad1, bad2"},
		{"one is killed", shell("killed", "a"), 2, "killed FAIL, a ok", "not passed: killed"},
		{"a missing program", []string{"./missing", "--", "a"}, 0, "a FAIL", "not passed: a"},
		{"no targets", shell(), 0, "", "usage"},
		{"no command", []string{"--", "a"}, 0, "", "usage"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var out strings.Builder
			err := run(t.Context(), tc.args, &out)
			if (err == nil) != (tc.err == "") || err != nil && !strings.Contains(err.Error(), tc.err) {
				t.Errorf("the error is %v, want %q", err, tc.err)
			}
			if results(out.String()) != tc.table || strings.Count(out.String(), "ran ") != tc.ran {
				t.Errorf("it prints\n%s\nwant %d runs and the table %q", &out, tc.ran, tc.table)
			}
		})
	}
}

// interrupter cancels a run when its target prints "waiting".
type interrupter struct {
	strings.Builder
	cancel context.CancelFunc
}

func (i *interrupter) Write(p []byte) (int, error) {
	if strings.Contains(string(p), "waiting") {
		i.cancel()
	}
	return i.Builder.Write(p)
}

func TestInterruptStartsNoFurtherTarget(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	out := &interrupter{cancel: cancel}
	const waits = `test $0 = a || { echo waiting; exec tail -f /dev/null; }`
	if err := run(ctx, []string{"sh", "-c", waits, "--", "a", "b", "c"}, out); err == nil {
		t.Error("an interrupted run passes")
	}
	if want := "a ok, b interrupted, c not run"; results(out.String()) != want {
		t.Errorf("it prints\n%s\nwant the table %q", out.String(), want)
	}
}
