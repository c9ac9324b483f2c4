package main

import (
	"fmt"
	"go/constant"
	"go/types"
	"maps"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/tools/txtar"
)

// declarations returns the API of packages as Go source, in a txtar archive with a file for each.
// The files that apidiff itself writes have megabytes, and later compilers may not read them.
func declarations(all []*types.Package) []byte {
	archive := &txtar.Archive{}
	for _, p := range all {
		w := &declarationWriter{pkg: p, imports: map[string]string{}}
		archive.Files = append(archive.Files, txtar.File{Name: p.Path(), Data: []byte(w.source())})
	}
	slices.SortFunc(archive.Files, func(a, b txtar.File) int { return strings.Compare(a.Name, b.Name) })
	return txtar.Format(archive)
}

type declarationWriter struct {
	pkg     *types.Package
	imports map[string]string // paths by local name
	body    strings.Builder
	moved   []*types.TypeName // aliases that are declared as the types themselves; see isMoved
}

func (w *declarationWriter) source() string {
	var private []*types.TypeName
	for _, name := range w.pkg.Scope().Names() {
		o := w.pkg.Scope().Lookup(name)
		if o.Exported() {
			w.declare(o)
		} else if t, ok := o.(*types.TypeName); ok {
			private = append(private, t)
		}
	}
	isMentioned := func(t *types.TypeName) bool {
		return regexp.MustCompile(`[ *\]\t(]` + t.Name() + `(\)|,|\n|\[| \{)`).MatchString(w.body.String())
	}
	for i := slices.IndexFunc(private, isMentioned); i >= 0; i = slices.IndexFunc(private, isMentioned) {
		w.declare(private[i])
		private = slices.Delete(private, i, i+1)
	}
	var head strings.Builder
	fmt.Fprintf(&head, "package %s\n", w.pkg.Name())
	for _, name := range slices.Sorted(maps.Keys(w.imports)) {
		fmt.Fprintf(&head, "import %s %q\n", name, w.imports[name])
	}
	body := w.body.String()
	for _, alias := range w.moved {
		target := regexp.QuoteMeta(w.typeText(types.Unalias(alias.Type())))
		body = regexp.MustCompile(`\b`+target+`\b`).ReplaceAllString(body, alias.Name())
	}
	return head.String() + body
}

// isMoved reports whether t is in an internal package below the one that is written. Users know such a type only by its
// alias, so it counts as declared there. apidiff would take its move for a change.
func (w *declarationWriter) isMoved(t *types.Named) bool {
	p := t.Obj().Pkg()
	return p != nil && strings.HasPrefix(p.Path(), w.pkg.Path()+"/internal/")
}

// localName is a types.Qualifier.
func (w *declarationWriter) localName(p *types.Package) string {
	if p == w.pkg {
		return ""
	}
	name := p.Name()
	for w.imports[name] != "" && w.imports[name] != p.Path() {
		name += "_"
	}
	w.imports[name] = p.Path()
	return name
}

func (w *declarationWriter) typeText(t types.Type) string { return types.TypeString(t, w.localName) }

// signature returns the parameters and results of a function.
func (w *declarationWriter) signature(f *types.Func) string {
	return strings.TrimPrefix(w.typeText(f.Type()), "func")
}

func (w *declarationWriter) declare(o types.Object) {
	switch o := o.(type) {
	case *types.Const:
		w.declareConstant(o)
	case *types.Var:
		fmt.Fprintf(&w.body, "var %s %s\n", o.Name(), w.typeText(o.Type()))
	case *types.Func:
		fmt.Fprintf(&w.body, "func %s%s\n", o.Name(), w.signature(o))
	case *types.TypeName:
		switch named, ok := types.Unalias(o.Type()).(*types.Named); {
		case ok && !o.IsAlias():
			w.declareType(named)
		case ok && w.isMoved(named):
			w.declareType(named)
			w.moved = append(w.moved, o)
		default:
			fmt.Fprintf(&w.body, "type %s = %s\n", o.Name(), w.typeText(types.Unalias(o.Type())))
		}
	}
}

func (w *declarationWriter) declareConstant(c *types.Const) {
	value := c.Val().ExactString()
	if c.Val().Kind() == constant.Float {
		f, _ := constant.Float64Val(c.Val())
		value = fmt.Sprintf("%e", f)
	}
	if basic, ok := c.Type().(*types.Basic); ok && basic.Info()&types.IsUntyped != 0 {
		fmt.Fprintf(&w.body, "const %s = %s\n", c.Name(), value)
		return
	}
	fmt.Fprintf(&w.body, "const %s %s = %s\n", c.Name(), w.typeText(c.Type()), value)
}

func (w *declarationWriter) declareType(t *types.Named) {
	if fields, ok := t.Underlying().(*types.Struct); ok {
		fmt.Fprintf(&w.body, "type %s struct {\n", w.typeText(t))
		w.declareFields(fields)
		fmt.Fprintln(&w.body, "}")
	} else {
		fmt.Fprintf(&w.body, "type %s %s\n", w.typeText(t), w.typeText(t.Underlying()))
	}
	for m := range t.Methods() {
		if m.Exported() {
			fmt.Fprintf(&w.body, "func (%s) %s%s\n", w.typeText(m.Signature().Recv().Type()), m.Name(), w.signature(m))
		}
	}
}

// declareFields leaves out private fields. Users see only whether they allow comparisons.
func (w *declarationWriter) declareFields(fields *types.Struct) {
	for f := range fields.Fields() {
		switch {
		case f.Embedded():
			fmt.Fprintf(&w.body, "\t%s\n", w.typeText(f.Type()))
		case f.Exported():
			fmt.Fprintf(&w.body, "\t%s %s\n", f.Name(), w.typeText(f.Type()))
		}
	}
	if !types.Comparable(fields) {
		fmt.Fprintln(&w.body, "\t_ func()")
	}
}
