package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const root = "../../.."

func TestPagesAreCurrent(t *testing.T) {
	dir := t.TempDir()
	if err := write(filepath.Join(root, "charts/shoal/files/crds"), dir); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"api.md", "reasons.md"} {
		want, _ := os.ReadFile(filepath.Join(dir, name))
		got, err := os.ReadFile(filepath.Join(root, "docs", name))
		if diff := cmp.Diff(string(want), string(got)); err != nil || diff != "" {
			t.Errorf("docs/%s: run make generate (%v):\n%s", name, err, diff)
		}
	}
}

// TestAllReasonsAreExplained compares in both directions. So it also fails if reasonsOf overlooks a known reason.
func TestAllReasonsAreExplained(t *testing.T) {
	sections, err := readSections()
	if err != nil {
		t.Fatal(err)
	}
	used, explained := map[string]string{}, map[string]bool{}
	for dir, files := range parseProduct(t) {
		for _, name := range reasonsOf(files) {
			used[name] = dir
		}
	}
	for _, s := range sections {
		for _, r := range s.Reasons {
			explained[r.Name] = true
			if used[r.Name] == "" {
				t.Errorf("no code has the reason %s", r.Name)
			}
			lacksRemedy := r.Who != "nobody" && r.Do == ""
			if r.In == "" || r.Means == "" || !slices.Contains([]string{"nobody", "owner", "operator", "either"}, r.Who) || lacksRemedy {
				t.Errorf("%s needs in, means, who, and do unless nobody acts", r.Name)
			}
		}
	}
	for name, dir := range used {
		if !explained[name] {
			t.Errorf("%s has the reason %s: explain it in cmd/internal/reference/reasons.yaml, and run make generate", dir, name)
		}
	}
}

// parseProduct returns the Go files of the program, by their folder.
func parseProduct(t *testing.T) map[string][]*ast.File {
	t.Helper()
	all := map[string][]*ast.File{}
	for _, top := range []string{"api", "cmd", "controller", "internal", "mirror", "peer", "tracker"} {
		err := filepath.WalkDir(filepath.Join(root, top), func(path string, d fs.DirEntry, err error) error {
			switch {
			case err != nil:
				return err
			case d.Name() == "testkit" || d.Name() == "testdata":
				return fs.SkipDir
			case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
				return nil
			}
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			dir := strings.TrimPrefix(filepath.ToSlash(filepath.Dir(path)), root+"/")
			all[dir] = append(all[dir], file)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return all
}

var (
	reasonName = regexp.MustCompile(`^[rR]eason([A-Z]|$)|Reason$|^Problem[A-Z]`)
	camelCase  = regexp.MustCompile(`^"[A-Z][a-z][A-Za-z0-9]*"$`)
)

// reasonsOf returns the words in CamelCase that a package gives to a constant, variable, field, parameter or result whose
// name says that it is a reason.
func reasonsOf(files []*ast.File) (found []string) {
	collect := func(name string, value ast.Node) {
		if !reasonName.MatchString(name) {
			return
		}
		ast.Inspect(value, func(n ast.Node) bool {
			if text, ok := n.(*ast.BasicLit); ok && camelCase.MatchString(text.Value) {
				found = append(found, strings.Trim(text.Value, `"`))
			}
			return true
		})
	}
	parameters := parametersOf(files)
	collectAll := func(names []string, values []ast.Expr) {
		for i := range min(len(names), len(values)) {
			collect(names[i], values[i])
		}
	}
	for _, file := range files {
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.ValueSpec:
				for i, value := range n.Values {
					if collect(n.Names[i].Name, value); nameOf(n.Type) == "Reason" || file.Name.Name == "stuck" {
						collect("reason", value)
					}
				}
			case *ast.AssignStmt:
				for i, value := range n.Rhs {
					collect(nameOf(n.Lhs[i]), value)
				}
			case *ast.KeyValueExpr:
				collect(nameOf(n.Key), n.Value)
			case *ast.FuncDecl:
				collect(n.Name.Name, n)
			case *ast.CallExpr:
				for _, names := range parameters[nameOf(n.Fun)] {
					collectAll(names, n.Args)
				}
			case *ast.CompositeLit:
				for _, names := range parameters[nameOf(n.Type)] {
					collectAll(names, n.Elts)
				}
			}
			return true
		})
	}
	return found
}

// parametersOf returns the names of the parameters of a package's functions, and of the fields of its structs.
func parametersOf(files []*ast.File) map[string][][]string {
	all := map[string][][]string{
		"Eventf": {{"regarding", "related", "type", "reason"}}, "Because": {{"reason"}}, "Cause": {{"reason"}},
	}
	add := func(name string, fields *ast.FieldList) {
		var names []string
		for _, field := range fields.List {
			if len(field.Names) == 0 {
				names = append(names, "")
			}
			for _, n := range field.Names {
				names = append(names, n.Name)
			}
		}
		all[name] = append(all[name], names)
	}
	for _, file := range files {
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				add(n.Name.Name, n.Type.Params)
			case *ast.AssignStmt:
				if f, ok := n.Rhs[0].(*ast.FuncLit); ok {
					add(nameOf(n.Lhs[0]), f.Type.Params)
				}
			case *ast.TypeSpec:
				if s, ok := n.Type.(*ast.StructType); ok {
					add(n.Name.Name, s.Fields)
				}
			}
			return true
		})
	}
	return all
}

// nameOf returns the last name of an expression such as a.b, or "".
func nameOf(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	}
	return ""
}
