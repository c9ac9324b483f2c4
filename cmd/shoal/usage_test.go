package main

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
)

func runRoot(t *testing.T, args ...string) (string, error) {
	t.Helper()
	var out bytes.Buffer
	cmd := root()
	cmd.SetArgs(args)
	cmd.SetOut(&out)
	cmd.SetErr(new(bytes.Buffer))
	err := cmd.ExecuteContext(t.Context())
	return out.String(), err
}

func TestMissingArgumentIsNamed(t *testing.T) {
	firstArgument, checked := regexp.MustCompile(`^\S+ ([A-Z][A-Z-]+)`), 0
	cli.Walk(root(), func(cmd *cobra.Command) {
		found := firstArgument.FindStringSubmatch(cmd.Use)
		if found == nil || cmd.Hidden {
			return
		}
		checked++
		if err := fmt.Sprint(cmd.ValidateArgs(nil)); !strings.HasPrefix(err, found[1]) || !strings.Contains(err, "is missing: "+cmd.CommandPath()) {
			t.Errorf("%s: %s", cmd.CommandPath(), err)
		}
	})
	if checked < 10 {
		t.Errorf("only %d commands have an argument", checked)
	}
}

func TestOutputJSON(t *testing.T) {
	cli.Walk(root(), func(cmd *cobra.Command) {
		if asJSON := cmd.Flags().Lookup("json"); asJSON != nil {
			if err := cmd.ParseFlags([]string{"-o", "json"}); err != nil || asJSON.Value.String() != "true" {
				t.Errorf("%s: %v", cmd.CommandPath(), err)
			}
		}
	})
	if out, err := runRoot(t, "version", "--output=json"); err != nil || !strings.HasPrefix(out, `{"version":`) {
		t.Errorf("%q, %v", out, err)
	}
	if _, err := runRoot(t, "version", "-o", "yaml"); !strings.Contains(fmt.Sprint(err), "the only format is json") {
		t.Error(err)
	}
}

func TestCompletion(t *testing.T) {
	// This API server has one object of each kind, which is named after its kind and namespace.
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name := path.Base(r.URL.Path) + "-of-" + path.Base(path.Dir(r.URL.Path))
		list := `"apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadataList"`
		if strings.HasPrefix(name, "modeldistributions") {
			list = `"apiVersion": "ack.alibabacloud.com/v1alpha1", "kind": "ModelDistributionList"`
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{%s, "items": [{"metadata": {"name": %q}}]}`, list, name)
	}))
	defer server.Close()
	config := filepath.Join(t.TempDir(), "config")
	text := "current-context: east\ncontexts: [{name: east, context: {cluster: c, namespace: team}}, {name: west, context: {cluster: gone}}]\n" +
		"clusters: [{name: c, cluster: {server: '" + server.URL + "'}}]\n"
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("KUBECONFIG", config)
	for line, want := range map[string]string{
		"push --weights ":             "one all",
		"status -o ":                  "json",
		"status --context ":           "east west",
		"cluster add --hub-context w": "west",
		"status ":                     "modeldistributions-of-team",
		"pin -n other ":               "modeldistributions-of-other",
		"pin first ":                  "",
		"explain pod/":                "pod/pods-of-team",
		"status node/":                "node/nodes-of-v1",
		"cache save ":                 "pods-of-team",
		"status --namespace ":         "namespaces-of-v1",
		"status --context west ":      "",
	} {
		out, err := runRoot(t, strings.Split("__complete "+line, " ")...)
		if got := strings.Join(strings.Fields(out), " "); err != nil || got != strings.TrimSpace(want+" :4") { // :4 turns off file names
			t.Errorf("%q: %q, %v", line, got, err)
		}
	}
}
