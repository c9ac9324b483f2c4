package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"path/filepath"
	"strings"
	"testing"
)

// contextValues are the packages that may call context.WithValue, and the interface of a library
// that their value has to cross. Everywhere else, a signature shows what a function gets.
var contextValues = map[string]string{
	"cmd/shoal/internal/httpserver": "http.Server.ConnContext: a handler needs its connection",
	"internal/cloud":                "oauth2.HTTPClient: that library takes its client in no other way",
	"internal/kube/extrameta":       "an http.RoundTripper below client-go: a dry run gets no metadata",
	"internal/oci/registry":         "http.RoundTrippers below oras-go, and the dialer below them",
	"internal/source/bucket":        "an http.RoundTripper below the SDK of OSS: it watches the answer",
	"internal/testkit/faults":       "http.Server.ConnContext: a test counts connections",
	"internal/traffic/tlsbatch":     "http.Server.ConnContext: a handler needs its connection",
	"peer/swarm":                    "http.Server.ConnContext: a handler needs its caller and socket",
}

func TestContextsCarryValuesOnlyThroughLibraries(t *testing.T) {
	seen := map[string]bool{}
	for _, name := range ownFiles(t, ".go") {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		inModule, err := filepath.Rel(root, name)
		if err != nil {
			t.Fatal(err)
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		pkg := path.Dir(filepath.ToSlash(inModule))
		for node := range ast.Preorder(file) {
			if n, ok := node.(*ast.SelectorExpr); !ok || types.ExprString(n) != "context.WithValue" {
				continue
			}
			seen[pkg] = true
			if contextValues[pkg] == "" {
				t.Errorf("%s calls context.WithValue: pass the value as a parameter or a field", inModule)
			}
		}
	}
	for pkg := range contextValues {
		if !seen[pkg] {
			t.Errorf("contextValues lists %s, which does not call context.WithValue", pkg)
		}
	}
}
