package main

import (
	"strings"
	"testing"
)

func TestExplainTarget(t *testing.T) {
	for args, want := range map[string]struct {
		name  string
		isPod bool
	}{
		"a": {"a", false}, "pod": {"pod", false},
		"pod/a": {"a", true}, "pods/a": {"a", true}, "po/a": {"a", true}, "Pod a": {"a", true},
		"pod/": {}, "pod/a b": {}, "pod/../a": {}, "deployment/a": {}, "a b": {},
	} {
		name, isPod, err := explainTarget(strings.Fields(args))
		if name != want.name || isPod != want.isPod || (err != nil) != (want.name == "") {
			t.Errorf("%s: got %q, %v, %v", args, name, isPod, err)
		}
	}
}
