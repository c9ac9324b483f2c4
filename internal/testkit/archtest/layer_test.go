package archtest

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"strings"
	"testing"
)

const (
	maxLayerFunctions = 40
	maxFunctionLines  = 60
	// storePackage may occur several times in the table, because mirror and nodes both store a layer.
	storePackage = "internal/store"
)

// step is a row of the table in docs/one-layer.md. An empty package cell repeats the one above.
type step struct{ pkg, function string }

// functionLines returns the length of each function of a package, without tests. A method is called Type.Method.
func functionLines(dir string) (map[string]int, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		return nil, err
	}
	if len(files) == 0 {
		return nil, errors.New("there is no such package")
	}
	lines := map[string]int{}
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		set := token.NewFileSet()
		parsed, err := parser.ParseFile(set, file, nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		for _, decl := range parsed.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok {
				lines[receiver(f)+f.Name.Name] = set.Position(f.End()).Line - set.Position(f.Pos()).Line + 1
			}
		}
	}
	return lines, nil
}

// receiver returns "Type." for a method, and "" for a function.
func receiver(f *ast.FuncDecl) string {
	if f.Recv == nil {
		return ""
	}
	t := f.Recv.List[0].Type
	if star, ok := t.(*ast.StarExpr); ok {
		t = star.X
	}
	if generic, ok := t.(*ast.IndexExpr); ok {
		t = generic.X
	}
	return fmt.Sprint(t) + "."
}

// checkSteps returns what is wrong with the functions through which a layer goes. dir is the root of the source tree.
func checkSteps(dir string, steps []step) (wrong []string) {
	if len(steps) > maxLayerFunctions {
		wrong = append(wrong, fmt.Sprintf("there are %d functions, and at most %d are allowed", len(steps), maxLayerFunctions))
	}
	left := map[string]bool{} // packages after which another one has followed
	for i, s := range steps {
		if i > 0 && steps[i-1].pkg != s.pkg {
			left[steps[i-1].pkg] = true
			if left[s.pkg] && s.pkg != storePackage {
				wrong = append(wrong, fmt.Sprintf("package %s is entered again at %s", s.pkg, s.function))
			}
		}
		lines, err := functionLines(filepath.Join(dir, s.pkg))
		switch n, exists := lines[s.function]; {
		case err != nil:
			wrong = append(wrong, fmt.Sprintf("package %s: %v", s.pkg, err))
		case !exists:
			wrong = append(wrong, fmt.Sprintf("package %s has no function %s", s.pkg, s.function))
		case n > maxFunctionLines:
			wrong = append(wrong, fmt.Sprintf("%s of package %s has %d lines, and at most %d are allowed", s.function, s.pkg, n, maxFunctionLines))
		}
	}
	return wrong
}

// TestOneLayer: the functions in the table of docs/one-layer.md exist, are few and short, and enter each package once.
func TestOneLayer(t *testing.T) {
	var steps []step
	pkg := ""
	for _, row := range tableRows(t, readFile(t, filepath.Join(root, "docs", "one-layer.md")), "## The functions") {
		if m := code.FindStringSubmatch(row[0]); m != nil {
			pkg = m[1]
		}
		m := code.FindStringSubmatch(row[1])
		if m == nil {
			t.Fatalf("a row names no function: %q", row)
		}
		steps = append(steps, step{pkg, m[1]})
	}
	if len(steps) < 10 {
		t.Errorf("only %d functions were found: the test looks at the wrong place", len(steps))
	}
	for _, wrong := range checkSteps(root, steps) {
		t.Error("docs/one-layer.md: " + wrong)
	}
}

func TestCheckSteps(t *testing.T) {
	own := step{"internal/testkit/archtest", "matches"}
	for name, tc := range map[string]struct {
		steps []step
		want  string // part of the first error; "" for none
	}{
		"good":                    {[]step{{"internal/model", "PieceLength"}, {storePackage, "Open"}, {"peer/swarm", "New"}, {storePackage, "Open"}}, ""},
		"an unknown package":      {[]step{{"models", "PieceLength"}}, "no such package"},
		"an unknown function":     {[]step{{"internal/model", "Piece"}}, "no function Piece"},
		"a test's function":       {[]step{own}, "no function matches"},
		"a package entered twice": {[]step{{"internal/model", "PieceLength"}, {"peer/swarm", "New"}, {"internal/model", "PieceLength"}}, "entered again at PieceLength"},
		"too many functions":      {make([]step, maxLayerFunctions+1), "at most 40"},
	} {
		t.Run(name, func(t *testing.T) {
			wrong := checkSteps(root, tc.steps)
			if tc.want == "" && len(wrong) > 0 || tc.want != "" && (len(wrong) == 0 || !strings.Contains(wrong[0], tc.want)) {
				t.Errorf("%q, want %q", wrong, tc.want)
			}
		})
	}
}
