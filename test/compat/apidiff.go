package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/txtar"
)

// incompatibleChanges compares recorded declarations with the public packages of a tree.
func incompatibleChanges(recorded []byte, current []*types.Package) (changes []string, err error) {
	release, err := importDeclarations(recorded, current)
	if err != nil {
		return nil, fmt.Errorf("the recorded Go API needs something that the tree has lost: %w", err)
	}
	tree, err := importDeclarations(declarations(current), current)
	if err != nil {
		return nil, fmt.Errorf("the Go API of the tree cannot be recorded: %w", err)
	}
	tuning := tuningConstants(current)
	for _, c := range apidiff.ModuleChanges(release, tree).Changes {
		name, what, _ := strings.Cut(c.Message, ": ")
		if !c.Compatible && (!strings.HasPrefix(what, "value changed") || !slices.Contains(tuning, name)) {
			changes = append(changes, "go "+c.Message)
		}
	}
	return changes, nil
}

// importDeclarations reads the result of declarations. Packages that are not in it are those of the tree.
func importDeclarations(declared []byte, current []*types.Package) (*apidiff.Module, error) {
	archive := txtar.Parse(declared)
	importer := &releaseImporter{files: archive.Files, checked: map[string]*types.Package{}, others: map[string]*types.Package{}}
	importer.addOthers(current)
	api := &apidiff.Module{Path: module}
	for _, f := range archive.Files {
		p, err := importer.Import(f.Name)
		if err != nil {
			return nil, err
		}
		api.Packages = append(api.Packages, p)
	}
	return api, nil
}

// tuningConstants returns the numbers whose values may change, as apidiff names them. Texts and the
// values of the module's own types are not among them: they are stored, or sent to other programs.
func tuningConstants(all []*types.Package) (found []string) {
	for _, p := range all {
		for _, name := range p.Scope().Names() {
			c, ok := p.Scope().Lookup(name).(*types.Const)
			if !ok || strings.HasPrefix(c.Type().String(), module) {
				continue
			}
			if c.Type().Underlying().(*types.Basic).Info()&types.IsNumeric != 0 {
				found = append(found, "."+strings.TrimPrefix(p.Path(), module)+"."+name)
			}
		}
	}
	return found
}

// movedPackages are internal packages whose types a release has exported, with their paths of today. No program of a user can
// import them, so a move breaks none.
var movedPackages = map[string]string{
	module + "/internal/flowmeter": module + "/internal/transfer/flowmeter",
	module + "/internal/patience":  module + "/internal/transfer/patience",
}

// releaseImporter returns the recorded packages of a release. All other packages are today's.
type releaseImporter struct {
	files   []txtar.File
	checked map[string]*types.Package
	others  map[string]*types.Package
}

func (r *releaseImporter) addOthers(all []*types.Package) {
	for _, p := range all {
		if r.others[p.Path()] == nil {
			r.others[p.Path()] = p
			r.addOthers(p.Imports())
		}
	}
}

// Import implements types.Importer.
func (r *releaseImporter) Import(path string) (*types.Package, error) {
	if today, moved := movedPackages[path]; moved {
		path = today
	}
	i := slices.IndexFunc(r.files, func(f txtar.File) bool { return f.Name == path })
	switch {
	case r.checked[path] != nil:
		return r.checked[path], nil
	case i < 0 && r.others[path] != nil:
		return r.others[path], nil
	case i < 0:
		return nil, fmt.Errorf("no public package imports %s any more", path)
	}
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, path, r.files[i].Data, 0)
	if err != nil {
		return nil, err
	}
	for _, d := range file.Decls {
		if f, ok := d.(*ast.FuncDecl); ok {
			f.Body = &ast.BlockStmt{} // a generic function must have one
		}
	}
	config := types.Config{Importer: r, IgnoreFuncBodies: true}
	r.checked[path], err = config.Check(path, positions, []*ast.File{file}, nil)
	return r.checked[path], err
}
