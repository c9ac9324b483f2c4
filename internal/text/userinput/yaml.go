package userinput

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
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
	var c checker
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	for number := 1; ; number++ {
		var root yaml.Node
		err := decoder.Decode(&root)
		if errors.Is(err, io.EOF) {
			return documents, nil
		}
		if err != nil {
			return nil, fmt.Errorf("document %d: %w%s", number, reword(err, &root), pasteHint(text))
		}
		v := valueOf(root.Content[0])
		if err := c.check(v, 0); err != nil {
			return nil, fmt.Errorf("document %d: %w", number, err)
		}
		if !v.isNull() {
			documents = append(documents, Document{v, number})
		}
	}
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
		if !utf8.Valid(line) || bytes.IndexByte(line, 0) >= 0 {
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
	return refuseInnerMark(text)
}

// checker refuses what the library would misread, or could not read in bounded time and memory.
type checker struct {
	nodes, bytes int // so far, with those of each alias
}

func (c *checker) check(v Value, depth int) error {
	n := v.node
	c.nodes++
	c.bytes += len(n.Value)
	switch {
	case depth > maxDepth:
		return fmt.Errorf("line %d: values are nested more than %d levels deep", n.Line, maxDepth)
	case c.nodes > 2*maxValues || c.bytes > 4*MaxObjects: // a value can have a key
		return fmt.Errorf("line %d: the file is too large once its aliases are expanded", n.Line)
	case n.Style&yaml.TaggedStyle != 0 && !strings.HasPrefix(n.Tag, "!!"):
		return fmt.Errorf("line %d: put a value that begins with ! in quotes", n.Line)
	case n.Kind == yaml.MappingNode:
		if err := checkFields(n); err != nil {
			return err
		}
	}
	for i, child := range n.Content {
		// The library would drop an empty item, and a strategic merge would panic.
		if n.Kind == yaml.SequenceNode && valueOf(child).isNull() {
			return fmt.Errorf("line %d: item %d is empty: fill it in or remove it", child.Line, i+1)
		}
		if err := c.check(valueOf(child), depth+1); err != nil {
			return err
		}
	}
	return nil
}

var leadingZero = regexp.MustCompile(`^[-+]?0[0-9_]+$`)

// checkFields also replaces the library's search for equal keys, which compares each with all.
func checkFields(object *yaml.Node) error {
	seen := map[string]bool{}
	for pair := range slices.Chunk(object.Content, 2) {
		key, value := pair[0], pair[1]
		switch {
		case key.Kind != yaml.ScalarNode || valueOf(key).isNull():
			return fmt.Errorf("line %d: want a name as the key", key.Line)
		case seen[key.Value]:
			return fmt.Errorf("line %d: key %q already set", key.Line, key.Value)
		case leadingZero.MatchString(value.Value) && key.Value != "mode" && key.Value != "defaultMode":
			value.Tag = "!!str" // as a number, 010 would be 8. Only the modes of a Pod's files mean that
		}
		seen[key.Value] = true
	}
	return nil
}
