package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"sigs.k8s.io/yaml"
)

// schema is the part of a JSON schema that names things. CRDs and values.schema.json both use it.
type schema struct {
	Ref        string            `json:"$ref"`
	Defs       map[string]schema `json:"$defs"`
	Type       json.RawMessage   `json:"type"`
	Enum       []string          `json:"enum"`
	Required   []string          `json:"required"`
	Properties map[string]schema `json:"properties"`
	Items      *schema           `json:"items"`
}

type crd struct {
	Spec struct {
		Group string
		Names struct {
			Kind, Plural string
			ShortNames   []string
		}
		Versions []struct {
			Name                     string
			Schema                   struct{ OpenAPIV3Schema schema }
			AdditionalPrinterColumns []struct{ Name string }
		}
	}
}

// chartNames returns the values of the chart in dir, and the fields of its CRDs.
func chartNames(dir string) (all names, err error) {
	var values schema
	if err := readYAML(filepath.Join(dir, "values.schema.json"), &values); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	all.addFields("value ", values, values.Defs)
	for _, folder := range []string{"files/crds", "crds"} { // the second one is that of 4ace467
		files, err := filepath.Glob(filepath.Join(dir, folder, "*.yaml"))
		if err != nil {
			return nil, err
		}
		for _, file := range files {
			var definition crd
			if err := readYAML(file, &definition); err != nil {
				return nil, err
			}
			all.addCRD(definition)
		}
	}
	return all, nil
}

func (all *names) addCRD(definition crd) {
	kind := definition.Spec.Names.Kind
	all.add("resource "+definition.Spec.Names.Plural+"."+definition.Spec.Group, definition.Spec.Names.ShortNames...)
	for _, v := range definition.Spec.Versions {
		all.addFields("field "+kind+" "+v.Name+" ", v.Schema.OpenAPIV3Schema, nil)
		for _, column := range v.AdditionalPrinterColumns {
			all.add("column " + kind + " " + column.Name)
		}
	}
}

// addFields adds each field below s with its types, its allowed values, and whether it is optional.
func (all *names) addFields(prefix string, s schema, defs map[string]schema) {
	resolve := func(s schema) schema {
		if def, ok := strings.CutPrefix(s.Ref, "#/$defs/"); ok {
			return defs[def]
		}
		return s
	}
	for key, field := range s.Properties {
		field = resolve(field)
		isSeparator := func(r rune) bool { return r < 'a' || r > 'z' }
		parts := append(strings.FieldsFunc(string(field.Type), isSeparator), field.Enum...)
		if !slices.Contains(s.Required, key) {
			parts = append(parts, "optional")
		}
		all.add(prefix+key, parts...)
		all.addFields(prefix+key+".", field, defs)
		if field.Items != nil {
			all.addFields(prefix+key+"[].", resolve(*field.Items), defs)
		}
	}
}

func readYAML[T any](file string, into *T) error {
	raw, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	if err := yaml.Unmarshal(raw, into); err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	return nil
}
