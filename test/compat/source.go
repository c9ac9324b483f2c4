package main

import (
	"go/ast"
	"go/constant"
	"go/types"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/tools/go/packages"
)

// sourceNames returns the routes, JSON objects and metrics that the source declares. A running
// program shows only some of them: many appear only after a fault, or only on Kubernetes.
func sourceNames(all []*packages.Package) (found names) {
	for _, p := range all {
		if strings.HasSuffix(p.Name, "test") || isBelow(p.PkgPath, "internal/testkit/testbed") { // stand-ins
			continue
		}
		// CRDs cover the first one. The others read the JSON of other products.
		ownJSON := !isBelow(p.PkgPath, "api", "internal", "model/internal", "model/source/modelhub") ||
			isBelow(p.PkgPath, "internal/kube/nodeview")
		for _, file := range p.Syntax {
			s := scanner{info: p.TypesInfo, found: &found}
			ast.Inspect(file, s.findRoute)
			ast.Inspect(file, s.findMetric)
			if ownJSON {
				ast.Inspect(file, s.findJSON)
			}
		}
	}
	return found
}

// scanner finds names in one file. Its methods are for ast.Inspect.
type scanner struct {
	info  *types.Info
	found *names
	// prefix is that of the last call of prometheus.BuildFQName, such as "shoal_mirror_".
	prefix string
}

// text returns the value of a constant string.
func (s *scanner) text(e ast.Expr) (string, bool) {
	if v := s.info.Types[e].Value; v != nil && v.Kind() == constant.String {
		return constant.StringVal(v), true
	}
	return "", false
}

// callee returns the last name in front of a call's parenthesis.
func callee(call *ast.CallExpr) string {
	switch f := call.Fun.(type) {
	case *ast.SelectorExpr:
		return f.Sel.Name
	case *ast.Ident:
		return f.Name
	}
	return ""
}

var wildcard = regexp.MustCompile(`\{\w+\}`)

func (s *scanner) findRoute(n ast.Node) bool {
	if call, ok := n.(*ast.CallExpr); ok && len(call.Args) == 2 && strings.HasPrefix(callee(call), "Handle") {
		if pattern, ok := s.text(call.Args[0]); ok {
			s.found.add("route " + wildcard.ReplaceAllString(pattern, "{}"))
		}
	}
	return true
}

var word = regexp.MustCompile(`^[a-z][a-z0-9_]*$`)

// findMetric finds calls with a metric's name. The other single words in such a call are its labels.
func (s *scanner) findMetric(n ast.Node) bool {
	call, ok := n.(*ast.CallExpr)
	if !ok {
		return true
	}
	words := s.wordsIn(call)
	switch {
	case len(words) == 0:
	case callee(call) == "BuildFQName":
		s.prefix = strings.Join(words, "_") + "_"
	case strings.HasPrefix(words[0], "shoal_"):
		s.found.add("metric "+words[0], words[1:]...)
	case s.prefix != "" && s.isHelper(call):
		s.found.add("metric "+s.prefix+words[0], words[1:]...)
	}
	return true
}

// isHelper reports whether a local function is called that builds a metric or its name.
func (s *scanner) isHelper(call *ast.CallExpr) bool {
	id, _ := call.Fun.(*ast.Ident)
	_, isVariable := s.info.Uses[id].(*types.Var)
	result := s.info.TypeOf(call).String()
	return isVariable && (result == "string" || strings.Contains(result, "/prometheus."))
}

// wordsIn returns the constant strings of one word in a call's arguments, but not in further calls.
func (s *scanner) wordsIn(call *ast.CallExpr) (words []string) {
	for _, arg := range call.Args {
		ast.Inspect(arg, func(n ast.Node) bool {
			switch e := n.(type) {
			case *ast.CallExpr, *ast.FuncLit:
				return false
			case ast.Expr:
				text, isText := s.text(e)
				if isText && word.MatchString(text) {
					words = append(words, text)
				}
				return !isText
			}
			return true
		})
	}
	return words
}

// findJSON finds structures with JSON tags, and the maps that commands print.
func (s *scanner) findJSON(n ast.Node) bool {
	var keys []string
	switch e := n.(type) {
	case *ast.StructType:
		keys = jsonKeys(s.info.TypeOf(e))
	case *ast.CompositeLit:
		if s.info.TypeOf(e).String() != "map[string]any" {
			break
		}
		for _, element := range e.Elts {
			if key, ok := s.text(element.(*ast.KeyValueExpr).Key); ok {
				keys = append(keys, key)
			}
		}
	}
	if len(keys) > 0 && !slices.Contains(keys, "apiVersion") { // not the objects of Kubernetes
		s.found.add("json", keys...)
	}
	return true
}

func jsonKeys(t types.Type) (keys []string) {
	fields, ok := t.Underlying().(*types.Struct)
	if !ok {
		return nil
	}
	for i := range fields.NumFields() {
		key, _, _ := strings.Cut(reflect.StructTag(fields.Tag(i)).Get("json"), ",")
		switch {
		case key == "" && fields.Field(i).Embedded():
			keys = append(keys, jsonKeys(fields.Field(i).Type())...)
		case key != "" && key != "-":
			keys = append(keys, key)
		}
	}
	return keys
}
