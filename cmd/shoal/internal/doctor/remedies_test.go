package doctor

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/charts"
	"github.com/shoal-project/shoal/internal/testkit/remedy"
)

// notFollowed has the words of texts with a command or a value that no test follows through package remedy, and why.
var notFollowed = map[string]string{
	"turned off by the Helm value":    "it is a statement",
	"each kubelet pulls the image":    "it is a statement",
	"none is given with --registry":   "it is a statement",
	"shoal plan tries those":          "it is a statement",
	"peer.keepFree is the reserve":    "it is a statement",
	"fast-nodes.yaml has all":         "it is a statement, which TestCPURequests checks",
	"byName.namespaces: want auto":    "it names a mistake in a file of values",
	"is --context correct?":           "it is a question",
	"[] (with --set-json)":            "it is a part of other remedies",
	"set the Helm value %s=%dm":       "TestRemediesForRequests follows it for each value, so its words differ",
	"a folder on a local NVMe disk":   "it needs disks of known speeds; TestRemedies in test/e2e moves peer.dir for room",
	"put peer.dir on XFS":             "it needs a kernel of its own; TestModelsAreInHugePages in test/disks checks both file systems",
	"spec.targets.clusters.volume to": "it is a field of a model, which TestRemediesForFluid changes",
}

// TestRemediesAreTested fails for a text of this package that has a command or a value of the chart, unless a test
// follows it. To add such a remedy, cause its finding in test/controlplane or test/e2e, and call remedy.User.Follow with
// words that no other remedy has. Messages of other components, which the doctor only passes on, are not covered:
// TestMessagesNameRealValues in package charts checks their values, and the files remedies_*_test.go of those two
// packages follow them.
func TestRemediesAreTested(t *testing.T) {
	remedies := remediesInSource(t)
	covered := map[string]bool{}
	cover := func(words string) bool {
		matches := slices.DeleteFunc(slices.Clone(remedies), func(r string) bool { return !strings.Contains(r, words) })
		if len(matches) == 1 {
			covered[matches[0]] = true
		}
		return len(matches) == 1
	}
	for _, words := range followedWords(t) {
		cover(words)
	}
	for words := range notFollowed {
		if !cover(words) {
			t.Errorf("notFollowed has %q, which is not in exactly one remedy", words)
		}
	}
	for _, r := range remedies {
		if !covered[r] {
			t.Errorf("no test follows the remedy %q", r)
		}
	}
}

// remediesInSource returns the alternatives of this package's texts that have a command, a flag or a value of the chart.
func remediesInSource(t *testing.T) []string {
	t.Helper()
	var groups []string
	for _, m := range regexp.MustCompile(`(?m)^(\w+):`).FindAllSubmatch(charts.Values(), -1) {
		groups = append(groups, string(m[1]))
	}
	isRemedy := regexp.MustCompile(`\b(kubectl|helm|shoal|ctr|systemctl) [a-z]|(Helm|chart's) values? [a-z%…]| --[a-z]|platforms/|\w\.\w+=|` +
		`(^| )(spec|` + strings.Join(groups, "|") + `)\.[a-z]`)
	found := map[string]bool{}
	for _, name := range glob(t, "*.go") {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, text := range textsIn(file) {
			for _, part := range remedy.Alternatives(text) {
				if strings.Contains(part, " ") && isRemedy.MatchString(part) {
					found[part] = true
				}
			}
		}
	}
	return slices.Sorted(maps.Keys(found))
}

// textsIn returns the string literals below a node. Those that + joins are one text, with "…" for each other operand.
func textsIn(root ast.Node) (texts []string) {
	var join func(ast.Expr) string
	join = func(e ast.Expr) string {
		if sum, ok := e.(*ast.BinaryExpr); ok && sum.Op == token.ADD {
			return join(sum.X) + join(sum.Y)
		}
		if literal, ok := e.(*ast.BasicLit); ok {
			text, _ := strconv.Unquote(literal.Value) // a number has no text
			return text
		}
		texts = append(texts, textsIn(e)...)
		return "…"
	}
	ast.Inspect(root, func(n ast.Node) bool {
		sum, isBinary := n.(*ast.BinaryExpr)
		isSum := isBinary && sum.Op == token.ADD
		if _, isLiteral := n.(*ast.BasicLit); !isLiteral && !isSum {
			return true
		}
		text := join(n.(ast.Expr))
		texts = append(texts, text)
		return false
	})
	return texts
}

// followedWords returns the words by which the tests on clusters choose remedies.
func followedWords(t *testing.T) (words []string) {
	t.Helper()
	call := regexp.MustCompile(`(?m)^[^/\n]*\b(\w+)\.(Follow|Run|Flags)\("([^"]+)"`)
	for _, name := range glob(t, "../../../../test/*/*_test.go") {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range call.FindAllStringSubmatch(string(text), -1) {
			isUser := m[1] != "t" && strings.Contains(string(text), "testkit/remedy") // other types have a Run, too
			if m[2] == "Follow" || isUser {
				words = append(words, m[3])
			}
		}
	}
	return words
}

func glob(t *testing.T, pattern string) []string {
	t.Helper()
	names, err := filepath.Glob(pattern)
	if err != nil || len(names) == 0 {
		t.Fatalf("%s: %v, %v", pattern, names, err)
	}
	return names
}
