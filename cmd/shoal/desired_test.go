package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/tracker/wire"
)

// runDesired runs shoal desired against a tracker whose answers come from handler.
func runDesired(t *testing.T, handler http.HandlerFunc, stdin string, args ...string) (stdout string, err error) {
	t.Helper()
	server := httptest.NewServer(handler)
	defer server.Close()
	cmd := desiredCommand()
	var out strings.Builder
	cmd.SetIn(strings.NewReader(stdin))
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	cmd.SetArgs(append(args, "--plaintext", "--tracker", server.URL))
	err = cmd.ExecuteContext(t.Context())
	return out.String(), err
}

// An empty file removes no models. A pipe produces one if its first program fails.
func TestDesiredNeedsModels(t *testing.T) {
	for _, tc := range []struct {
		input    string
		accepted bool
	}{
		{"", false},
		{"# nothing yet\n", false},
		{"models:\n", false},
		{"models: []\n", true},
		{"models: [{name: a, reference: r/a:1}]\n", true},
	} {
		var written bool
		_, err := runDesired(t, func(w http.ResponseWriter, r *http.Request) {
			written = written || r.Method == http.MethodPatch
			switch {
			case r.Method == http.MethodPatch:
				w.WriteHeader(http.StatusNoContent)
			case r.URL.Path == wire.ProgressPath:
				_, _ = w.Write([]byte("[]"))
			default:
				_, _ = w.Write([]byte(`{"revision":"1","models":[]}`))
			}
		}, tc.input, "-")
		if written != tc.accepted || (err == nil) != tc.accepted {
			t.Errorf("%q: written %t, error %v", tc.input, written, err)
		}
	}
}

func TestDesiredShowsProblems(t *testing.T) {
	out := desiredTables(nil, []wire.Progress{{Node: "n1", Problems: []wire.Problem{
		{Reason: wire.ProblemListenAddress, Message: "give --listen"},
		{Reason: "ContainerdConfig", Message: "of some versions", ContainerdBefore: "2.2"},
	}}}, nodeview.Fleet{})
	if !strings.HasSuffix(out, "\n\nNODE  PROBLEM        CAUSE AND REMEDY\nn1    ListenAddress  give --listen\n") {
		t.Error(out)
	}
	if out := desiredTables(nil, []wire.Progress{{Node: "n1"}}, nodeview.Fleet{}); strings.Contains(out, "PROBLEM") {
		t.Error(out)
	}
}

// After a restart, the tracker does not know the desired set. This is not the same as an empty set.
func TestDesiredAfterRestart(t *testing.T) {
	out, err := runDesired(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == wire.ProgressPath {
			_, _ = w.Write([]byte("[]"))
			return
		}
		w.WriteHeader(http.StatusNoContent)
	}, "")
	if err != nil || !strings.Contains(out, "does not know the desired set yet") {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestDesiredTables(t *testing.T) {
	const digest = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
	models := []wire.DesiredModel{{Name: "qwen", Reference: "r/qwen:1", Nodes: []string{"alive", "dead", "misspelled"}}}
	ready := wire.ModelProgress{Name: "qwen", Digest: digest, State: stateReady}
	fetching := wire.ModelProgress{Name: "other", State: "Fetching"}
	out := desiredTables(models, []wire.Progress{
		{Node: "alive", Models: []wire.ModelProgress{ready, fetching}, Throttled: "Pods wait for the CPU", AgeMS: 10_000},
		{Node: "dead", Models: []wire.ModelProgress{ready}, AgeMS: 50_000},
	}, nodeview.Fleet{})
	for _, want := range [][]string{
		{"alive", "qwen", "0123456789ab", stateReady},
		{"alive", "other", "-", "Fetching", "slowed down, because Pods wait for the CPU"},
		{"dead", "qwen", stateUnknown, "no report for 50 s"},
		{"misspelled", "qwen", stateUnknown, "no node with this name reports"},
	} {
		if !hasLine(out, want) {
			t.Errorf("no line with %q in\n%s", want, out)
		}
	}
}

// hasLine reports whether a line of text has all words in this order.
func hasLine(text string, words []string) bool {
	for line := range strings.Lines(text) {
		found := true
		for _, w := range words {
			_, rest, ok := strings.Cut(line, w)
			found, line = found && ok, rest
		}
		if found {
			return true
		}
	}
	return false
}
