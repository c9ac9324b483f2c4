package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// directClients are the packages that may create an http.Transport without egress.Follow, and whom they call with it.
var directClients = map[string]string{
	"cmd/shoal/internal/eviction":   "the kubelet of the node",
	"controller/clusters":           "API servers, with the Proxy that kube.FollowProxyRule has chosen",
	"controller/internal/nodefiles": "peers",
	"controller/packing":            "the hub",
	"internal/builtin":              "the built-in registry",
	"internal/builtin/server":       "the built-in registry and the hub",
	"internal/certs":                "the controller",
	"internal/prefetch":             "mirrors",
	"internal/oci/registry":         "mirrors and the built-in registry; it calls egress.Follow for other registries",
	"peer/gossip":                   "peers",
	"peer/internal/vouch":           "peers",
	"peer/swarm":                    "peers",
	"tracker/client":                "the tracker",
}

// ownRules choose a proxy by another rule than that of package egress.
var ownRules = []string{
	"http.ProxyFromEnvironment", "http.DefaultTransport", "http.DefaultClient", "httputil.NewSingleHostReverseProxy",
	"http.Get", "http.Head", "http.Post", "http.PostForm", "auth.DefaultClient", "httpproxy.FromEnvironment",
}

// bypasses returns where a file of a package gets around the rule for proxies.
func bypasses(pkg string, file *ast.File) (found []string) {
	_, mayBeDirect := directClients[pkg]
	followed := map[ast.Expr]bool{}
	check := func(made, kind ast.Expr, fields []ast.Expr) {
		hasTransport := slices.ContainsFunc(fields, func(field ast.Expr) bool {
			pair, ok := field.(*ast.KeyValueExpr)
			return ok && types.ExprString(pair.Key) == "Transport"
		})
		switch name := types.ExprString(kind); name {
		case "http.Transport":
			if !followed[made] && !mayBeDirect {
				found = append(found, "an http.Transport outside of egress.Follow")
			}
		case "http.Client", "httputil.ReverseProxy":
			if !hasTransport {
				found = append(found, "an "+name+" without a Transport")
			}
		}
	}
	ast.Inspect(file, func(node ast.Node) bool {
		switch n := node.(type) {
		case *ast.SelectorExpr:
			if name := types.ExprString(n); slices.Contains(ownRules, name) {
				found = append(found, name)
			}
		case *ast.CallExpr:
			switch types.ExprString(n.Fun) {
			case "egress.Follow":
				followed[n.Args[0]] = true
				if address, ok := n.Args[0].(*ast.UnaryExpr); ok {
					followed[address.X] = true
				}
			case "new":
				check(n, n.Args[0], nil)
			}
		case *ast.CompositeLit:
			if n.Type != nil {
				check(n, n.Type, n.Elts)
			}
		case *ast.ValueSpec:
			if n.Type != nil && n.Values == nil {
				check(nil, n.Type, nil)
			}
		}
		return true
	})
	return found
}

func TestClientsFollowTheRuleForProxies(t *testing.T) {
	exempt := append([]string{"internal/egress", "internal/testkit/...", "tools/..."}, unrestricted...)
	seen := map[string]bool{}
	for _, name := range ownFiles(t, ".go") {
		inModule, err := filepath.Rel(root, name)
		if err != nil {
			t.Fatal(err)
		}
		pkg := path.Dir(filepath.ToSlash(inModule))
		if strings.HasSuffix(name, "_test.go") || matches(pkg, exempt) || isTestHelper("./"+pkg) {
			continue
		}
		seen[pkg] = true
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, what := range bypasses(pkg, file) {
			t.Errorf("%s has %s: use package egress for a server outside of Shoal, "+
				"or list the package in directClients", inModule, what)
		}
	}
	for pkg := range directClients {
		if !seen[pkg] {
			t.Errorf("directClients lists %s, which does not exist", pkg)
		}
	}
}

func TestBypasses(t *testing.T) {
	for code, want := range map[string]int{
		"_ = &http.Client{Transport: egress.Follow(&http.Transport{})}": 0,
		"_ = &http.Client{Transport: &http.Transport{}}":                1,
		"_ = new(http.Transport)":                                       1,
		"_ = &http.Client{Timeout: 1}":                                  1,
		"_ http.Client":                                                 1,
		"_ = httputil.ReverseProxy{}":                                   1,
		"_ = http.DefaultTransport.(*http.Transport).Clone()":           1,
	} {
		file, err := parser.ParseFile(token.NewFileSet(), "", "package p; var "+code, 0)
		if err != nil {
			t.Fatal(err)
		}
		if got := bypasses("mirror", file); len(got) != want {
			t.Errorf("%s: %q", code, got)
		}
	}
}
