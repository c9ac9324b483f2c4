package distribution

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/text/userinput"
)

func TestFileForms(t *testing.T) {
	const a = kindLines + "metadata: {name: a, creationTimestamp: 2026-01-02T03:04:05Z}\n"
	list := func(items ...string) string {
		text := strings.ReplaceAll(strings.Join(items, "\t"), "\n", "\n  ")
		return "apiVersion: v1\nkind: List\nitems:\n- " + strings.ReplaceAll(text, "\t", "\n- ")
	}
	const b = kindLines + "metadata: {name: b}\n"
	windows := strings.ReplaceAll(a+"---\n"+b, "\n", "\r\n")
	for _, tc := range []struct{ name, text, want string }{
		{"a list", list(a, b), `"name":"b"`},
		{"twice in a list", list(a, a), "default/a is in the file twice"},
		{"another kind in a list", list(a, "kind: Secret"), `item 2: it is apiVersion "", kind "Secret"`},
		{"UTF-16", "\xff\xfe" + strings.Join(strings.Split(windows, ""), "\x00") + "\x00", `"name":"b"`},
		{"a version like a number", a + "spec: {modelVersion: 1.10}",
			`line 4: spec.modelVersion: expected string, got 1.10: write "1.10"`},
		{"a date, and unknown fields", a + "spec: {modelVersion: 2026-01-02, paused: yes, Paused: 3}",
			`"spec":{"Paused":3,"modelVersion":"2026-01-02","paused":true}`},
		{"too large", a + strings.Repeat("#", userinput.MaxObjects), "limit of 16MiB"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			all, err := (&Client{namespace: "default"}).readFile(strings.NewReader(tc.text), "-")
			got, _ := json.Marshal(all)
			if err != nil {
				got = []byte(err.Error())
			}
			if !strings.Contains(string(got), tc.want) {
				t.Errorf("%s, want %s", got, tc.want)
			}
		})
	}
}
