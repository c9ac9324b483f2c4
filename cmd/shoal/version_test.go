package main

import (
	"encoding/json"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/charts"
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
	want := "shoal " + charts.Version() + " (" + runtime.Version() + ", " + runtime.GOOS + "/" + runtime.GOARCH + "), revision " + thisRelease().Revision + "\n"
	for _, arg := range []string{"version", "--version"} {
		if got := said(arg); got != want {
			t.Errorf("shoal %s prints %q, want %q", arg, got, want)
		}
	}
	var v release
	if err := json.Unmarshal([]byte(said("version", "--json")), &v); err != nil || v != thisRelease() {
		t.Errorf("shoal version --json prints %+v, %v", v, err)
	}
}

func TestRevision(t *testing.T) {
	commit := debug.BuildSetting{Key: "vcs.revision", Value: "c1191a0"}
	for want, settings := range map[string][]debug.BuildSetting{
		"unknown":       nil,
		"c1191a0":       {commit, {Key: "vcs.modified", Value: "false"}},
		"c1191a0-dirty": {commit, {Key: "vcs.modified", Value: "true"}},
	} {
		if got := revision(settings); got != want {
			t.Errorf("%v: %q, want %q", settings, got, want)
		}
	}
}
