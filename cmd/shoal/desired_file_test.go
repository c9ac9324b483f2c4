package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/text/userinput"
)

func TestReadDesired(t *testing.T) {
	const a, b = "models: [{name: a, reference: r/a:1}]\n", "models: [{name: b, reference: r/b:1}]\n"
	for _, tc := range []struct{ name, text, want string }{
		{"several documents", a + "---\n" + b + "---\nregistries: [r]",
			`[{"name":"a","reference":"r/a:1"},{"name":"b","reference":"r/b:1"}],"registries":["r"]`},
		{"files joined without ---", a + b, `line 2: key "models" already set`},
		{"names like numbers", "models: [{name: 1.10, reference: r/a:1, nodes: [010, no]}]",
			`{"name":"1.10","reference":"r/a:1","nodes":["010","no"]}`},
		{"a URL", "models: [{name: a, reference: 'https://r/a:1'}]", "without https://"},
		{"no tag, which means latest", "models: [{name: a, reference: r/a}]", `"reference":"r/a"`},
		{"no reference", "models: [{name: a}]", "has no reference"},
		{"a URL as registry", a + "registries: ['https://r']", "item 1: write only HOST"},
		{"too large", a + strings.Repeat("#", userinput.MaxObjects), "limit of 16MiB"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			set, err := readDesired("-", strings.NewReader(tc.text))
			got, _ := json.Marshal(set)
			if err != nil {
				got = []byte(err.Error())
			}
			if !strings.Contains(string(got), tc.want) {
				t.Errorf("%s, want %s", got, tc.want)
			}
		})
	}
}
