package main

import (
	"cmp"
	_ "embed" // api-intro.txt
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"sigs.k8s.io/yaml"
)

//go:embed api-intro.txt
var apiIntro string

// crd is the part of a CustomResourceDefinition that the page shows.
type crd struct {
	Spec struct {
		Group, Scope string
		Names        struct {
			Kind       string
			ShortNames []string
		}
		Versions []struct {
			Name   string
			Schema struct{ OpenAPIV3Schema schema }
		}
	}
}

// schema describes a field.
type schema struct {
	Type, Format, Description, Pattern string
	Properties                         map[string]schema
	Items, AdditionalProperties        *schema
	Required                           []string
	Default                            json.RawMessage
	Enum                               []json.RawMessage
	Minimum, Maximum                   json.Number
	MinLength, MaxLength               json.Number
	MinItems, MaxItems                 json.Number
	MinProperties, MaxProperties       json.Number
	Rules                              []struct{ Message, Rule string } `json:"x-kubernetes-validations"`
}

func apiPage(crds string) (string, error) {
	var page strings.Builder
	page.WriteString(apiIntro)
	files, err := os.ReadDir(crds)
	if err != nil {
		return "", err
	}
	for _, file := range files {
		text, err := os.ReadFile(filepath.Join(crds, file.Name()))
		if err != nil {
			return "", err
		}
		var c crd
		if err := yaml.Unmarshal(text, &c); err != nil {
			return "", fmt.Errorf("%s: %w", file.Name(), err)
		}
		for _, version := range c.Spec.Versions {
			root, names := version.Schema.OpenAPIV3Schema, c.Spec.Names
			fmt.Fprintf(&page, "\n## %s\n\n%s\n\n- `apiVersion`: `%s/%s`\n- Scope: %s\n- Short names: %s\n", names.Kind, root.Description,
				c.Spec.Group, version.Name, c.Spec.Scope, cmp.Or(strings.Join(names.ShortNames, ", "), "none"))
			for _, standard := range []string{"apiVersion", "kind", "metadata"} {
				delete(root.Properties, standard)
			}
			writeObject(&page, names.Kind, root)
		}
	}
	return page.String(), nil
}

// writeObject writes the table of an object's fields and its rules, and then a section for each object in it.
func writeObject(page *strings.Builder, path string, object schema) {
	page.WriteString("\n| field | type | default and limits | meaning |\n|---|---|---|---|\n")
	names := slices.Sorted(maps.Keys(object.Properties))
	for _, name := range names {
		field, label := object.Properties[name], "`"+name+"`"
		limits, meaning := field.limits(), field.Description
		if slices.Contains(object.Required, name) {
			limits = slices.Insert(limits, 0, "required")
		}
		if field.hasSection(name) {
			label = fmt.Sprintf("[%s](#%s)", label, strings.ToLower(strings.ReplaceAll(path+name, ".", "")))
		} else if rules := field.rules(); len(rules) > 0 {
			meaning += " Checked by the API server: " + strings.Join(rules, "; ") + "."
		}
		fmt.Fprintf(page, "| %s | %s | %s | %s |\n", label, field.typeName(), cell(strings.Join(limits, "; ")), cell(meaning))
	}
	if len(object.Rules) > 0 {
		page.WriteString("\nThe API server refuses what breaks a rule, with one of these messages:\n\n")
		for _, rule := range object.rules() {
			fmt.Fprintf(page, "- %s\n", rule)
		}
	}
	for _, name := range names {
		if field := object.Properties[name]; field.hasSection(name) {
			fmt.Fprintf(page, "\n### %s.%s\n", path, name)
			inner := *cmp.Or(field.element(), &field)
			if field.element() != nil {
				inner.Rules = slices.Concat(field.Rules, inner.Rules)
			}
			writeObject(page, path+"."+name, inner)
		}
	}
}

// element returns the schema of the items of a list or the values of a map, and otherwise nil.
func (s schema) element() *schema { return cmp.Or(s.Items, s.AdditionalProperties) }

// hasSection reports whether a field has fields of its own. Those of conditions are the same in all of Kubernetes.
func (s schema) hasSection(name string) bool {
	return name != "conditions" && len(cmp.Or(s.element(), &s).Properties) > 0
}

func (s schema) typeName() string {
	switch {
	case s.Items != nil:
		return "list of " + s.Items.typeName() + "s"
	case s.AdditionalProperties != nil:
		return "map of " + s.AdditionalProperties.typeName() + "s"
	case s.Format == "date-time":
		return "time"
	}
	return cmp.Or(s.Type, "integer or string")
}

func (s schema) limits() (all []string) {
	var values []string
	for _, value := range s.Enum {
		values = append(values, "`"+strings.Trim(string(value), `"`)+"`")
	}
	for _, limit := range [][2]string{
		{"default `%s`", strings.Trim(string(s.Default), `"`)}, {"one of %s", strings.Join(values, ", ")},
		{"at least %s", s.Minimum.String()}, {"at most %s", s.Maximum.String()},
		{"length at least %s", s.MinLength.String()}, {"length at most %s", s.MaxLength.String()},
		{"entries: at least %s", cmp.Or(s.MinItems, s.MinProperties).String()},
		{"entries: at most %s", cmp.Or(s.MaxItems, s.MaxProperties).String()},
		{"matches `%s`", strings.ReplaceAll(s.Pattern, "](", "]`<wbr>`(")}, // or tools would take it for a link
	} {
		if limit[1] != "" {
			all = append(all, fmt.Sprintf(limit[0], limit[1]))
		}
	}
	if e := s.element(); e != nil && len(e.limits()) > 0 {
		all = append(all, "each: "+strings.Join(e.limits(), ", "))
	}
	return all
}

// rules returns the messages of the validation rules of a field and its elements.
func (s schema) rules() (all []string) {
	for _, r := range s.Rules {
		if text := cmp.Or(r.Message, "`"+r.Rule+"`"); !slices.Contains(all, text) {
			all = append(all, text)
		}
	}
	if e := s.element(); e != nil {
		all = append(all, e.rules()...)
	}
	return all
}

// cell makes a text fit into a cell of a table.
func cell(text string) string {
	return strings.ReplaceAll(strings.Join(strings.Fields(text), " "), "|", `\|`)
}
