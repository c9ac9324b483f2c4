package main

import (
	"strings"
	"testing"
)

func TestParseTarget(t *testing.T) {
	for args, want := range map[string]target{
		"a": {modelTarget, "a"}, "pod": {modelTarget, "pod"},
		"hf://o/a": {modelTarget, "hf://o/a"}, "hf://o/a weights=one": {modelTarget, "hf://o/a weights=one"},
		"pod/a": {podTarget, "a"}, "pods/a": {podTarget, "a"}, "po/a": {podTarget, "a"}, "Pod a": {podTarget, "a"},
		"node/a": {nodeTarget, "a"}, "no a": {nodeTarget, "a"},
		"pod/": {}, "node/": {}, "pod/a b": {}, "pod/../a": {}, "deployment/a": {}, "a b": {},
	} {
		got, err := parseTarget(strings.Fields(args))
		if got != want || (err != nil) != (want.name == "") {
			t.Errorf("%s: got %+v, %v", args, got, err)
		}
	}
}
