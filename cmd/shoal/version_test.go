package main

import (
	"encoding/json"
	"runtime"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/charts"
	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
)

func TestVersion(t *testing.T) {
	said := func(args ...string) string {
		t.Helper()
		var out strings.Builder
		cmd := root()
		cmd.SetOut(&out)
		cmd.SetArgs(args)
		if err := cmd.Execute(); err != nil {
			t.Fatal(err)
		}
		return out.String()
	}
	want := "shoal " + charts.Version() + " (" + runtime.Version() + ", " + runtime.GOOS + "/" + runtime.GOARCH + "), revision " + cli.ThisRelease().Revision + "\n"
	for _, arg := range []string{"version", "--version"} {
		if got := said(arg); got != want {
			t.Errorf("shoal %s prints %q, want %q", arg, got, want)
		}
	}
	var v cli.Release
	if err := json.Unmarshal([]byte(said("version", "--json")), &v); err != nil || v != cli.ThisRelease() {
		t.Errorf("shoal version --json prints %+v, %v", v, err)
	}
}
