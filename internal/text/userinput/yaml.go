package userinput

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

const (
	// maxValues limits memory. The parser needs about 200 bytes for a value that takes two in a file.
	maxValues = 1_000_000
	// maxDepth also ends an alias that contains itself.
	maxDepth = 100
)

// Document is a YAML document that is not empty.
type Document struct {
	Value
	Number int // its position in the file, from 1
}

// Name returns how messages name the file argument of a command.
func Name(file string) string {
	if file == "-" {
		return "stdin"
	}
	return file
}

// ReadYAML returns the documents of a YAML or JSON file with at most limit bytes. If stdin is not
// nil, the file "-" stands for it. Errors name the file.
func ReadYAML(file string, stdin io.Reader, limit int64) (documents []Document, err error) {
	var text []byte
	if file == "-" && stdin != nil {
		text, err = read(stdin, Name(file), limit)
	} else {
		text, err = ReadFile(file, limit)
	}
	if err != nil {
		return nil, err
	}
	if documents, err = ParseYAML(text); err != nil {
		return nil, fmt.Errorf("%s, %w", Name(file), err)
	}
	return documents, nil
}

// ParseYAML returns the documents of a text. Errors begin with the line or the document.
func ParseYAML(text []byte) ([]Document, error) {
	if err := checkLines(text); err != nil {
		return nil, err
	}
	var documents []Document
	var e expansion
	decoder := yaml.NewDecoder(bytes.NewReader(replaceJSONEscapes(text)))
	for number := 1; ; number++ {
		var root yaml.Node
		err := decoder.Decode(&root)
		if errors.Is(err, io.EOF) {
			return documents, nil
		}
		if err != nil {
			return nil, fmt.Errorf("document %d: %w%s", number, err, pasteHint(text))
		}
		if err := e.expand(&root, 0); err != nil {
			return nil, fmt.Errorf("document %d: %w", number, err)
		}
		if v := (Value{root.Content[0]}); !v.isNull() {
			documents = append(documents, Document{v, number})
		}
	}
}

// jsonEscape also matches an escaped backslash, so that its second half begins no escape.
var jsonEscape = regexp.MustCompile(`\\[\\/]|\\u[dD][89abAB]..\\u[dD]...`)

// replaceJSONEscapes replaces the escapes of JSON that the parser lacks: \/ and surrogate pairs.
func replaceJSONEscapes(text []byte) []byte {
	if !json.Valid(text) {
		return text
	}
	return jsonEscape.ReplaceAllFunc(text, func(escape []byte) []byte {
		var character string
		if escape[1] == '\\' || json.Unmarshal(fmt.Appendf(nil, `"%s"`, escape), &character) != nil {
			return escape
		}
		return []byte(character)
	})
}

// pasteHint names a likely cause of a syntax error in text that was copied from a web page.
func pasteHint(text []byte) string {
	number := 0
	for line := range bytes.Lines(text) {
		number++
		switch line = bytes.TrimLeft(line, " "); {
		case bytes.HasPrefix(line, []byte("```")):
			return fmt.Sprintf(" (remove the Markdown fence in line %d)", number)
		case bytes.HasPrefix(line, []byte("\t")):
			return fmt.Sprintf(" (line %d is indented with a tab: use spaces)", number)
		case bytes.ContainsRune(line, '\u00a0'):
			return fmt.Sprintf(" (line %d has a no-break space: use a normal one)", number)
		}
	}
	return ""
}

// checkLines refuses text that is not UTF-8, or that has too many values. The parser has no limit,
// so this counts the punctuation that can begin a value, also in comments and strings.
func checkLines(text []byte) error {
	number, values := 0, 0
	for line := range bytes.Lines(text) {
		number++
		if !utf8.Valid(line) {
			return fmt.Errorf("line %d: unknown encoding: save the file as UTF-8", number)
		}
		for i, c := range line {
			isItem := c == '-' && (i+1 == len(line) || line[i+1] <= ' ' || line[i+1] >= utf8.RuneSelf)
			if isItem || strings.IndexByte(",:?[{", c) >= 0 {
				values++
			}
		}
		if values > maxValues {
			return fmt.Errorf("line %d: more than the limit of %d values: shorten the file",
				number, maxValues)
		}
	}
	return nil
}

// expansion counts what a file contains once its aliases are replaced.
type expansion struct{ nodes, bytes int }

// expand replaces the aliases and merge keys in n.
func (e *expansion) expand(n *yaml.Node, depth int) error {
	if n.Kind == yaml.AliasNode {
		*n = *n.Alias
	}
	e.nodes++
	e.bytes += len(n.Value)
	switch {
	case depth > maxDepth:
		return fmt.Errorf("line %d: values are nested more than %d levels deep", n.Line, maxDepth)
	case e.nodes > 2*maxValues || e.bytes > 4*MaxObjects: // a value can have a key
		return fmt.Errorf("line %d: the file is too large once its aliases are expanded", n.Line)
	case n.Style&yaml.TaggedStyle != 0 && !strings.HasPrefix(n.Tag, "!!"):
		return fmt.Errorf("line %d: put a value that begins with ! in quotes", n.Line)
	}
	for _, child := range n.Content {
		if err := e.expand(child, depth+1); err != nil {
			return err
		}
	}
	if n.Kind == yaml.MappingNode {
		return mergeKeys(n)
	}
	return nil
}

// mergeKeys checks the keys of an object, and adds the missing ones from the objects after "<<".
func mergeKeys(n *yaml.Node) error {
	var content, defaults []*yaml.Node
	seen := map[string]bool{}
	for pair := range slices.Chunk(n.Content, 2) {
		switch key := pair[0]; {
		case key.Kind != yaml.ScalarNode:
			return Value{key}.want("a name as the key")
		case key.ShortTag() == "!!merge":
			for _, other := range (Value{pair[1]}).Items() {
				if other.node.Kind != yaml.MappingNode {
					return other.want("an object after <<")
				}
				defaults = append(defaults, other.node.Content...)
			}
		case seen[key.Value]:
			return fmt.Errorf("line %d: key %q already set", key.Line, key.Value)
		default:
			seen[key.Value] = true
			content = append(content, pair...)
		}
	}
	for pair := range slices.Chunk(defaults, 2) {
		if !seen[pair[0].Value] {
			seen[pair[0].Value] = true
			content = append(content, pair...)
		}
	}
	n.Content = content
	return nil
}
