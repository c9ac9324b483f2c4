package userinput

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v4"
	"go.yaml.in/yaml/v4/plugin/loaderlimits"
)

// Value is a part of a YAML document.
type Value struct{ node *yaml.Node }

func valueOf(n *yaml.Node) Value { return Value{cmp.Or(n.Alias, n)} }

// Line returns the line of the file on which v begins.
func (v Value) Line() int { return v.node.Line }

// String returns a single value as it is typed. It is empty for null, lists, objects and the zero
// Value.
func (v Value) String() string {
	if v.node == nil || v.isNull() {
		return ""
	}
	return v.node.Value
}

func (v Value) isNull() bool { return v.node.ShortTag() == "!!null" }

// Items returns the items of a list. Any other value is its own only item.
func (v Value) Items() []Value {
	if v.node.Kind != yaml.SequenceNode {
		return []Value{v}
	}
	items := make([]Value, len(v.node.Content))
	for i, n := range v.node.Content {
		items[i] = valueOf(n)
	}
	return items
}

// Fields returns the values of an object by their keys.
func (v Value) Fields() (map[string]Value, error) {
	if v.node.Kind != yaml.MappingNode {
		return nil, fmt.Errorf("line %d: %s", v.Line(), wantObject)
	}
	nodes, err := Decode[map[string]yaml.Node](v)
	fields := make(map[string]Value, len(nodes))
	for key, n := range nodes {
		fields[key] = valueOf(&n)
	}
	return fields, err
}

// Decode returns v as a T, whose fields have YAML tags. It refuses fields that T does not have.
// 1.10, 010 and no stay as they are in a string, although YAML takes them for 1.1, 8 and false.
func Decode[T any](v Value) (result T, err error) {
	// ParseYAML has checked keys and aliases. The library's limit would refuse 200 models that share
	// a list of 2,000 nodes.
	err = v.node.Load(&result, yaml.WithKnownFields(), yaml.WithUniqueKeys(false),
		yaml.WithPlugin(loaderlimits.New(loaderlimits.AliasNone())))
	return result, reword(err, v.node)
}

// These messages of the library name Go's types, and quote a value, which may be a password.
var (
	unknownField = regexp.MustCompile(`(?s)^field (.*) not found in type`)
	wrongType    = regexp.MustCompile(`(?s)^cannot construct .* into (.*)`)
)

// reword returns the first error of the library in the words of the file.
func reword(err error, root *yaml.Node) error {
	e, ok := errors.AsType[*yaml.LoadError](err)
	if !ok {
		return err
	}
	message := e.Message
	if m := unknownField.FindStringSubmatch(message); m != nil {
		message = fmt.Sprintf("unknown field %.100q", m[1])
	} else if m := wrongType.FindStringSubmatch(message); m != nil {
		message = keyAt(root, e.Mark) + want(m[1])
	} else if begin := e.ContextMark.Line; begin > 0 && begin != e.Mark.Line {
		message += fmt.Sprintf(", %s from line %d", e.ContextMsg, begin)
	}
	if e.Mark.Line == 0 {
		return errors.New(message)
	}
	return fmt.Errorf("line %d: %s", e.Mark.Line, message)
}

// keyAt returns "KEY: " for the field in n whose value begins at mark, or "".
func keyAt(n *yaml.Node, mark yaml.Mark) string {
	for i, child := range n.Content {
		isValue := n.Kind == yaml.MappingNode && i%2 == 1
		if isValue && child.Line == mark.Line && child.Column == mark.Column {
			return fmt.Sprintf("%.100s: ", n.Content[i-1].Value)
		}
		if key := keyAt(child, mark); key != "" {
			return key
		}
	}
	return ""
}

const wantObject = "want an object (key: value)"

// want says what to write for a Go type, or for its kind.
func want(goType string) string {
	switch {
	case goType == "string":
		return "want a single value, not a list or an object"
	case goType == "bool":
		return "want true or false"
	case strings.HasPrefix(goType, "int"):
		return fmt.Sprintf("want a whole number (%s), without quotes or a leading zero", goType)
	case strings.HasPrefix(goType, "[]"), goType == "slice":
		return "want a list, such as [a, b]"
	}
	return wantObject
}
