package userinput

import (
	"encoding/json/v2"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
	kubeyaml "sigs.k8s.io/yaml"
)

// JSON converts a Kubernetes object or Helm's values as kubectl does. Like Kubernetes, it refuses a
// number or a boolean where T has a string. It keeps fields that T does not have.
func JSON[T any](v Value) ([]byte, error) {
	raw, _, err := Object[T](v)
	return raw, err
}

// Object is like JSON, and also returns the T, whose fields have JSON tags.
func Object[T any](v Value, options ...json.Options) (raw []byte, object T, err error) {
	text, err := v.YAML()
	if err == nil {
		raw, err = kubeyaml.YAMLToJSON(text)
	}
	if err == nil {
		err = json.Unmarshal(raw, &object, options...)
	}
	if e, ok := errors.AsType[*json.SemanticError](err); ok {
		err = v.locate(e)
	}
	return raw, object, err
}

// locate returns an error in v's JSON with the line and the words of the file.
func (v Value) locate(e *json.SemanticError) error {
	var path []string
	for token := range e.JSONPointer.Tokens() {
		fields, _ := v.Fields()
		if field, ok := fields[token]; ok {
			v, path = field, append(path, token)
		} else if i, err := strconv.Atoi(token); err == nil && i < len(v.Items()) {
			v = v.Items()[i]
		}
	}
	var message string
	switch {
	case errors.Is(e, json.ErrUnknownName):
		message = "unknown field"
	case e.GoType == nil || e.Err != nil && !reflect.Zero(e.GoType).CanInt():
		message = fmt.Sprint(e.Err) // of a type that reads itself, such as a quantity
	case e.GoType.Kind() == reflect.String && v.node.Kind == yaml.ScalarNode:
		message = fmt.Sprintf("expected string, got %s: write %[1]q", v)
	default:
		message = want(e.GoType.Kind().String())
	}
	if path != nil {
		message = fmt.Sprintf("%.200s: %s", strings.Join(path, "."), message)
	}
	return fmt.Errorf("line %d: %s", v.Line(), message)
}

// YAML returns v as a text that needs no other part of its file. Lists and objects are in brackets,
// and each value has its spelling.
func (v Value) YAML() ([]byte, error) {
	n, err := v.detached()
	if err != nil {
		return nil, err
	}
	return yaml.Dump(n, yaml.WithLineWidth(-1))
}

// detached returns a copy of v without comments, aliases and merge keys.
func (v Value) detached() (*yaml.Node, error) {
	n := &yaml.Node{Kind: v.node.Kind, Style: yaml.FlowStyle}
	var content []Value
	switch {
	case n.Kind == yaml.SequenceNode:
		content = v.Items()
	case n.Kind == yaml.MappingNode:
		fields, err := v.Fields()
		if err != nil {
			return nil, err
		}
		for _, key := range slices.Sorted(maps.Keys(fields)) {
			// Without quotes, kubectl's parser would turn the keys 1.10 and on into 1.1 and true.
			quoted := &yaml.Node{Kind: yaml.ScalarNode, Style: yaml.DoubleQuotedStyle, Value: key}
			content = append(content, Value{quoted}, fields[key])
		}
	case v.isNull():
		n.Value = "null"
	default:
		n.Style, n.Tag, n.Value = v.node.Style, v.node.Tag, v.node.Value
	}
	for _, part := range content {
		child, err := part.detached()
		if err != nil {
			return nil, err
		}
		n.Content = append(n.Content, child)
	}
	return n, nil
}
