package userinput

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

type example struct {
	Name   string            `json:"name,omitempty"`
	Nodes  []string          `json:"nodes,omitempty"`
	All    bool              `json:"all,omitempty"`
	Count  *int32            `json:"count,omitempty"`
	Labels map[string]string `json:"labels,omitempty"`
	Parts  []example         `json:"parts,omitempty"`
}

// decodeAll returns the documents of text as JSON, one after the other.
func decodeAll(text string) (all []byte, err error) {
	documents, err := ReadYAML("-", strings.NewReader(text), MaxObjects)
	for _, d := range documents {
		e, err := Decode[example](d.Value)
		if err != nil {
			return nil, err
		}
		raw, _ := json.Marshal(e)
		all = append(all, raw...)
	}
	return all, err
}

func TestDecode(t *testing.T) {
	var doubling strings.Builder
	doubling.WriteString("- &a0 x\n")
	for i := range 40 {
		fmt.Fprintf(&doubling, "- &a%d [*a%d, *a%d]\n", i+1, i, i)
	}
	shared := "nodes: &a [" + strings.Repeat("n,", 2000) + "]\nparts: [" +
		strings.Repeat("{nodes: *a},", 200) + "]"
	longAliases := "[&a " + strings.Repeat("x", 1<<16) + strings.Repeat(", *a", 2000) + "]"
	for _, tc := range []struct{ name, text, want string }{
		{"strings", "nodes: [1.10, 010, no, 1e3, 2025-01-02]", `["1.10","010","no","1e3","2025-01-02"]`},
		{"keys", "labels: {010: True, on: 1.0}", `{"010":"True","on":"1.0"}`},
		{"yes", "all: yes\r\n", `{"all":true}`},
		{"a leading zero", "count: 010", "line 1: count: want a whole number (int32), without quotes or a leading zero"},
		{"an exponent", "count: 1e3", `{"count":1000}`},
		{"documents", "---\n---\nname: a\n...\n--- {name: b}\n---\n", `{"name":"a"}{"name":"b"}`},
		{"merge keys", "parts: [&a {name: a, all: on}, {name: b, <<: *a}]", `{"name":"b","all":true}`},
		{"escapes of JSON", `{"name": "a\/b\\/\u6a21"}`, `{"name":"a/b\\/模"}`},
		{"a surrogate pair", `{"name": "\ud83d\udc1f"}`, "found invalid Unicode character escape"},
		{"an empty item", "nodes:\n- a\n-\n", "line 3: item 2 is empty"},
		{"a password for an object", "labels: secret", "line 1: labels: want an object"},
		{"files joined with a mark", "name: a\n---\n\ufeffname: b", "line 3: a byte order mark"},
		{"UTF-16 without a mark", "a\x00:\x00", "line 1: unknown encoding"},
		{"many equal keys", strings.Repeat("name: a\n", 100_000), `line 2: key "name" already set`},
		{"a list that many share", shared, `"nodes":["n","n"`},
		{"a Markdown fence", "```yaml\nname: a\n```", "fence in line 1"},
		{"a tab", "labels:\n\ta: b", "line 2 is indented with a tab"},
		{"a no-break space", "name:\u00a0a\nall: true", "line 1 has a no-break space"},
		{"a fraction", "\ncount: 1.5", "line 2: count: want a whole number"},
		{"an overflow", "count: 2147483648", "want a whole number (int32)"},
		{"no list", "nodes: a, b", "line 1: nodes: want a list"},
		{"no boolean", "all: perhaps", "want true or false"},
		{"an unknown field", "parts:\n- nme: a", `line 2: unknown field "nme"`},
		{"a key twice", "name: a\nname: b", `line 2: key "name" already set`},
		{"a key in two spellings", "name: a\nName: b", `line 2: unknown field "Name"`},
		{"a tag", "name: !secret", "in quotes"},
		{"null as a key", "null: a", "want a name as the key"},
		{"a template", "name: {{ name }}", "want a name as the key"},
		{"a broken second document", "name: a\n---\nnodes: [", "stdin, document 2: line 4: did not find expected node content"},
		{"Latin-1", "\nname: caf\xe9", "line 2: unknown encoding"},
		{"too many values", "[" + strings.Repeat("a,", maxValues), "limit of 1000000 values"},
		{"an alias in itself", "&a {<<: *a}", "nested more than 100"},
		{"aliases that double", doubling.String(), "too large once its aliases are expanded"},
		{"aliases of a long value", longAliases, "too large once its aliases are expanded"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if got := outcome(decodeAll(tc.text)); !strings.Contains(got, tc.want) {
				t.Errorf("%s, want %s", got, tc.want)
			}
		})
	}
}

func TestJSON(t *testing.T) {
	for _, tc := range []struct{ name, text, want string }{
		{"as kubectl", "all: yes\nname: 2026-01-02\nmode: 0644\nother:",
			`{"all":true,"mode":420,"name":"2026-01-02","other":null}`},
		{"keys", "labels: {1.10: a, on: b, 010: c}", `{"010":"c","1.10":"a","on":"b"}`},
		{"a text of several lines", "name: |\n  a, b\n  # c\n", `{"name":"a, b\n# c\n"}`},
		{"merge keys", "parts: [&a {name: a, all: on}, {name: b, <<: *a}]", `{"all":true,"name":"b"}`},
		{"a number for a string", "parts:\n- name: a\n- name: 1.10",
			`line 3: parts.name: expected string, got 1.10: write "1.10"`},
		{"no for a string", "name: no", `line 1: name: expected string, got no: write "no"`},
		{"a leading zero in a string", "name: 010", `{"name":"010"}`},
		{"a leading zero in a number", "count: 010", "line 1: count: want a whole number"},
		{"a fraction", "count: 1.5", "line 1: count: want a whole number"},
		{"no list", "\nnodes: a", "line 2: nodes: want a list"},
		{"no object", "parts: [a]", "line 1: parts: want an object"},
		{"no single value", "name: [a]", "line 1: name: want a single value"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			documents, err := ParseYAML([]byte(tc.text))
			if err != nil {
				t.Fatal(err)
			}
			if got := outcome(JSON[example](documents[0].Value)); !strings.Contains(got, tc.want) {
				t.Errorf("%s, want %s", got, tc.want)
			}
		})
	}
}

func TestNamesStayAsTyped(t *testing.T) {
	const letters = "0011789._exob-"
	random := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		name := []byte{letters[random.IntN(7)]}
		for range random.IntN(6) {
			name = append(name, letters[random.IntN(len(letters))])
		}
		if got := outcome(decodeAll("name: " + string(name))); got != fmt.Sprintf(`{"name":%q}`, name) {
			t.Fatalf("%s is read as %s", name, got)
		}
	}
}

// FuzzReadYAML checks that every file that is accepted can be converted without a panic, and
// means the same once it is written again.
func FuzzReadYAML(f *testing.F) {
	f.Add([]byte("parts: [&a {name: 1.10, all: yes}, {<<: [*a], count: 0x1}]\n---\nlabels: {a: b}"))
	f.Add([]byte("\xff\xfea\x00:\x00"))
	f.Fuzz(func(t *testing.T, raw []byte) {
		documents, _ := ReadYAML("-", bytes.NewReader(raw), MaxSettings)
		for _, d := range documents {
			_, _ = JSON[example](d.Value)
			want, err := Decode[example](d.Value)
			if err != nil {
				continue
			}
			text, err := d.YAML()
			again, _ := json.Marshal(want)
			if got := outcome(decodeAll(string(text))); err != nil || got != string(again) {
				t.Errorf("%q is read as %s, %v; want %s", text, got, err, again)
			}
		}
	})
}
