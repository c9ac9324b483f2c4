package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"testing"
)

// readers are the files that may search a message, and what they look for. It is the text of
// another program that offers nothing else, unless the entry says otherwise.
var readers = map[string]string{
	"cmd/shoal/internal/distribution/errors.go": "the API server",
	"cmd/shoal/internal/distribution/rights.go": "the API server",
	"cmd/shoal/internal/doctor/byname.go":       "the API server",
	"cmd/shoal/internal/doctor/facts.go":        "the API server",
	"controller/clusters/error.go":              "the API server",
	"controller/member/claimsize.go":            "the API server",
	"internal/text/problem/tenants.go":          "the API server",
	"cmd/shoal/internal/doctor/proberesults.go": "the kubelet",
	"cmd/shoal/internal/doctor/probes.go":       "the kubelet",
	"cmd/shoal/internal/timeline/steps.go":      "the kubelet",
	"controller/member/starting.go":             "the kubelet",
	"internal/certs/clock.go":                   "crypto/tls",
	"internal/oci/registry/advice.go":           "net/http",
	"internal/retry/retry.go":                   "net/http",
	"internal/cloud/token.go":                   "the libraries of the clouds",
	"internal/oci/registry/class.go":            "registries",
	"internal/source/oss/requests.go":           "OSS",
	"mirror/upstreams/errors.go":                "oras-go",
	"internal/text/userinput/value.go":          "the library for YAML",
	"peer/gossip/transport.go":                  "memberlist",

	"controller/member/otherpods.go":       "Shoal's own: it hides the names of Pods, in any wording",
	"controller/internal/byname/events.go": "Shoal's own: whether more than a request's ID has changed",
	"internal/kube/modeluse/advice.go":     "Shoal's own: status.warnings stores advice only as text",
}

var (
	// searchCall matches the functions of strings and regexp that look for something in a text.
	searchCall = regexp.MustCompile(`^strings\.(Contains|Has|Cut|Index|LastIndex|TrimPrefix|Split)|` +
		`\.(MatchString|Find\w*String\w*)$`)
	// sentence matches expressions that are the text of an error, a condition, an Event or a finding.
	sentence = regexp.MustCompile(`(?i)\.Error(\(\))?$|Sprint\(err\)$|` +
		`(message|summary|advice|warning|\bwhy|\bgist|\brefusal|\bfailure)(\(\))?$`)
)

// searchesIn returns where code searches a sentence, or compares the text of an error with another.
func searchesIn(code ast.Node) (found []string) {
	for node := range ast.Preorder(code) {
		switch n := node.(type) {
		case *ast.CallExpr:
			if len(n.Args) > 0 && searchCall.MatchString(types.ExprString(n.Fun)) &&
				sentence.MatchString(types.ExprString(n.Args[0])) {
				found = append(found, types.ExprString(n))
			}
		case *ast.BinaryExpr:
			if (n.Op == token.EQL || n.Op == token.NEQ) && types.ExprString(n.Y) != "nil" &&
				(isErrorText(n.X) || isErrorText(n.Y)) {
				found = append(found, types.ExprString(n))
			}
		}
	}
	return found
}

func isErrorText(e ast.Expr) bool {
	call, ok := e.(*ast.CallExpr)
	if !ok {
		return false
	}
	method, ok := call.Fun.(*ast.SelectorExpr)
	return ok && method.Sel.Name == "Error"
}

// Rewording a message must not change what Shoal does. The test knows sentences by their usual names.
func TestNoDecisionReadsASentence(t *testing.T) {
	reads := map[string]bool{}
	product := []string{"api", "cmd/shoal", "controller", "internal", "mirror", "peer", "tracker"}
	walk(t, product, func(name string, file *ast.File) {
		for _, search := range searchesIn(file) {
			if reads[name] = true; readers[name] == "" {
				t.Errorf("%s: %s: decide by a reason or a type (package problem)", name, search)
			}
		}
	})
	for name := range readers {
		if !reads[name] {
			t.Errorf("%s needs no entry in readers", name)
		}
	}
}

func TestSearchesAreFound(t *testing.T) {
	for code, want := range map[string]int{
		`strings.Contains(err.Error(), "full")`:   1,
		`strings.CutSuffix(c.Message, advice)`:    1,
		`command.FindString(f.Summary)`:           1,
		`lost == errManyFiles.Error()`:            1,
		`strings.HasPrefix(c.Reason, "Cluster")`:  0,
		`before.Message != now.Message`:           0,
		`strings.ReplaceAll(err.Error(), nl, "")`: 0,
	} {
		parsed, err := parser.ParseExpr(code)
		if err != nil {
			t.Fatal(err)
		}
		if got := searchesIn(parsed); len(got) != want {
			t.Errorf("%s: found %q", code, got)
		}
	}
}
