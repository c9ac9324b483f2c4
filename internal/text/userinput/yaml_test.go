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
	longAliases := "[&a " + strings.Repeat("x", 1<<16) + strings.Repeat(", *a", 2000) + "]"
	for _, tc := range []struct{ name, text, want string }{
		{"strings", "nodes: [1.10, 010, no, 1e3, 2025-01-02]", `["1.10","010","no","1e3","2025-01-02"]`},
		{"keys", "labels: {010: True, on: 1.0}", `{"010":"True","on":"1.0"}`},
		{"yes and a leading zero", "all: yes\ncount: 010", `{"all":true,"count":10}`},
		{"an exponent", "Count: 1e3", `{"count":1000}`},
		{"documents", "---\n---\nname: a\n...\n--- {name: b}\n---\n", `{"name":"a"}{"name":"b"}`},
		{"merge keys", "parts: [&a {name: a, all: on}, {name: b, <<: *a}]", `{"name":"b","all":true}`},
		{"escapes of JSON", `{"name": "a\/b\\/\ud83d\udc1f"}`, `{"name":"a/b\\/🐟"}`},
		{"a Markdown fence", "```yaml\nname: a\n```", "fence in line 1"},
		{"a tab", "labels:\n\ta: b", "line 2 is indented with a tab"},
		{"a no-break space", "name:\u00a0a\nall: true", "line 1 has a no-break space"},
		{"a fraction", "\ncount: 1.5", "line 2: count: want a whole number"},
		{"an overflow", "count: 2147483648", "at most 32 bits"},
		{"no list", "nodes: a, b", "line 1: nodes: want a list"},
		{"no boolean", "all: perhaps", "want true or false"},
		{"an unknown field", "parts:\n- nme: a", `line 2: parts: unknown field "nme"`},
		{"a key twice", "name: a\nname: b", `line 2: key "name" already set`},
		{"a key in two spellings", "name: a\nName: b", `line 2: key "name" already set`},
		{"a tag", "name: !secret", "in quotes"},
		{"a template", "name: {{ name }}", "want a name as the key"},
		{"a broken second document", "name: a\n---\nnodes: [", "stdin, document 2: yaml: line 3"},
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

// FuzzReadYAML checks that every file that is accepted can be converted without a panic.
func FuzzReadYAML(f *testing.F) {
	f.Add([]byte("parts: [&a {name: 1.10, all: yes}, {<<: [*a], count: 0x1}]\n---\nlabels: {a: b}"))
	f.Add([]byte("\xff\xfea\x00:\x00"))
	f.Fuzz(func(t *testing.T, raw []byte) {
		documents, _ := ReadYAML("-", bytes.NewReader(raw), MaxSettings)
		for _, d := range documents {
			_, strict := Decode[example](d.Value)
			if _, err := JSON[json.RawMessage](d.Value); strict == nil && err != nil {
				t.Errorf("Decode accepts what JSON refuses: %v", err)
			}
		}
	})
}
