package userinput

import (
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Value is a part of a YAML document. The Go type that receives it decides what it means: 1.10, 010
// and no stay as they are in a string, although YAML takes them for 1.1, 8 and false.
type Value struct{ node *yaml.Node }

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

// Items returns the items of a list. Any other value is its own only item.
func (v Value) Items() []Value {
	if v.node.Kind != yaml.SequenceNode {
		return []Value{v}
	}
	items := make([]Value, len(v.node.Content))
	for i, n := range v.node.Content {
		items[i] = Value{n}
	}
	return items
}

// Fields returns the values of an object by their keys.
func (v Value) Fields() (map[string]Value, error) {
	if v.node.Kind != yaml.MappingNode {
		return nil, v.want("an object (key: value)")
	}
	fields := map[string]Value{}
	for pair := range slices.Chunk(v.node.Content, 2) {
		fields[pair[0].Value] = Value{pair[1]}
	}
	return fields, nil
}

// YAML returns v as a YAML text, in which each value has its spelling.
func (v Value) YAML() ([]byte, error) { return yaml.Marshal(v.node) }

func (v Value) isNull() bool { return v.node.ShortTag() == "!!null" }

// want does not quote the value, which may be a password.
func (v Value) want(what string) error { return fmt.Errorf("line %d: want %s", v.Line(), what) }

// Decode returns v as a T, whose fields have JSON tags. It refuses fields that T does not have.
func Decode[T any](v Value) (T, error) {
	var result T
	raw, err := converter{}.marshal(v, reflect.TypeFor[T]())
	if err == nil {
		err = json.Unmarshal(raw, &result)
	}
	return result, err
}

// JSON returns v as JSON with the types of T's fields. It is for a server such as Kubernetes: it
// keeps fields that T does not have. Like kubectl, it refuses a number or a boolean for a string.
// It also refuses an empty item in a list of objects, on which a strategic merge would panic.
func JSON[T any](v Value) ([]byte, error) {
	return converter{forServer: true}.marshal(v, reflect.TypeFor[T]())
}

// converter turns YAML into the values of encoding/json.
type converter struct {
	forServer bool   // see JSON
	path      string // of the value, such as spec.modelName
}

// errorAt adds the line and the path to a message.
func (c converter) errorAt(v Value, format string, args ...any) error {
	if c.path == "" {
		return fmt.Errorf("line %d: %s", v.Line(), fmt.Sprintf(format, args...))
	}
	return fmt.Errorf("line %d: %s: %s", v.Line(), c.path, fmt.Sprintf(format, args...))
}

var unknownType = reflect.TypeFor[any]()

func (c converter) marshal(v Value, t reflect.Type) ([]byte, error) {
	converted, err := c.convert(v, t)
	if err != nil {
		return nil, err
	}
	return json.Marshal(converted)
}

func (c converter) convert(v Value, t reflect.Type) (any, error) {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if reflect.PointerTo(t).Implements(reflect.TypeFor[json.Unmarshaler]()) {
		t = unknownType // such as a time, which is a struct in Go and a string in JSON
	}
	switch {
	case v.isNull():
		return nil, nil
	case t.Kind() == reflect.Slice:
		return c.list(v, t.Elem())
	case t.Kind() == reflect.Struct, t.Kind() == reflect.Map:
		return c.object(v, t)
	case v.node.Kind == yaml.ScalarNode:
		return c.scalar(v, t)
	case t != unknownType:
		return nil, c.errorAt(v, "want a single value, not a list or an object")
	case v.node.Kind == yaml.SequenceNode:
		return c.list(v, t)
	}
	return c.object(v, t)
}

func (c converter) list(v Value, item reflect.Type) (items []any, err error) {
	if v.node.Kind != yaml.SequenceNode {
		return nil, c.errorAt(v, "want a list, such as [a, b]")
	}
	items = make([]any, len(v.node.Content))
	needsObjects := c.forServer && item.Kind() == reflect.Struct
	for i, n := range v.node.Content {
		if needsObjects && (Value{n}).isNull() {
			return nil, c.errorAt(Value{n}, "item %d is empty: fill it in or remove it", i+1)
		}
		if items[i], err = c.convert(Value{n}, item); err != nil {
			return nil, err
		}
	}
	return items, nil
}

func (c converter) object(v Value, t reflect.Type) (fields map[string]any, err error) {
	if v.node.Kind != yaml.MappingNode {
		return nil, c.errorAt(v, "want an object (key: value)")
	}
	fields = map[string]any{}
	for pair := range slices.Chunk(v.node.Content, 2) {
		key := pair[0]
		name, typ, known := c.findField(t, key.Value)
		if !known && !c.forServer {
			return nil, c.errorAt(Value{key}, "unknown field %q", key.Value)
		}
		if _, twice := fields[name]; twice {
			return nil, c.errorAt(Value{key}, "key %q already set", name)
		}
		inner := converter{c.forServer, strings.TrimPrefix(fmt.Sprintf("%s.%.100s", c.path, name), ".")}
		if fields[name], err = inner.convert(Value{pair[1]}, typ); err != nil {
			return nil, err
		}
	}
	return fields, nil
}

// findField returns the field of t for a key. Decode ignores case, as encoding/json does.
func (c converter) findField(t reflect.Type, key string) (name string, typ reflect.Type, known bool) {
	if t.Kind() == reflect.Map {
		return key, t.Elem(), true
	}
	if t.Kind() != reflect.Struct {
		return key, unknownType, true
	}
	for f := range t.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if name == "" && f.Anonymous {
			if name, typ, known := c.findField(f.Type, key); known {
				return name, typ, true
			}
		} else if name == key || !c.forServer && strings.EqualFold(name, key) {
			return name, f.Type, true
		}
	}
	return key, unknownType, false
}

func (c converter) scalar(v Value, t reflect.Type) (any, error) {
	text := v.node.Value
	needsQuotes := slices.Contains([]string{"!!int", "!!float", "!!bool"}, v.node.ShortTag())
	switch {
	case t.Kind() == reflect.String && c.forServer && needsQuotes:
		return nil, c.errorAt(v, "expected string, got %s: write %q", text, text)
	case t.Kind() == reflect.Bool:
		switch strings.ToLower(text) {
		case "true", "yes", "y", "on":
			return true, nil
		case "false", "no", "n", "off":
			return false, nil
		}
		return nil, c.errorAt(v, "want true or false")
	case reflect.Zero(t).CanInt():
		if n, err := strconv.ParseInt(text, 10, t.Bits()); err == nil {
			return n, nil
		}
		var n float64 // such as 1e3, 1_000 or 0x10
		if v.node.Decode(&n) != nil || n != math.Trunc(n) || math.Abs(n) >= math.Ldexp(1, t.Bits()-1) {
			return nil, c.errorAt(v, "want a whole number of at most %d bits", t.Bits())
		}
		return int64(n), nil
	case t.Kind() != reflect.String && v.node.Style == 0 && json.Valid([]byte(text)):
		return json.RawMessage(text), nil
	}
	err := v.node.Decode(&text) // it changes only !!binary
	return text, err
}
