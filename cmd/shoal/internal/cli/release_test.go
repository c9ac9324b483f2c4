package cli

import (
	"runtime/debug"
	"testing"
)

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
