package tenant

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/text/stuck"
)

func TestWhoActs(t *testing.T) {
	for message, want := range map[string]string{
		"m is on its way to this node: 5 %":                             "",
		"For a login, add secret=NAME. " + SeeModel("team-a", "m"):      "",
		"there is no image registry.example.com/m: check the reference": "",
		"set Shoal's chart value byName.roles":                          "the cluster's administrator, for Helm",
		stuck.Remedy(stuck.NoProgress):                                  "the cluster's administrator, for shoal doctor and nodes",
		stuck.Remedy(stuck.NotSigned): "the cluster's administrator, for Helm; " +
			"a user with the ClusterRole shoal-model-editor, for ModelDistributions",
	} {
		if want != "" {
			want = " (Who must act: " + want + ".)"
		}
		if got := WithWhoActs(WithWhoActs(message)); got != message+want {
			t.Errorf("got %q, want the note %q", got, want)
		}
	}
}

const root = "../../.."

// writers are the folders whose messages can reach a Pod, directly or through the status of its model.
var writers = []string{
	"controller/hub", "controller/member", "controller/scheduling", "controller/packing", "controller/registries",
	"controller/sources", "controller/internal/byname", "controller/internal/podcache", "controller/internal/registrypod",
	"peer/csi", "peer/internal", "mirror/internal", "internal/text/stuck", "internal/compilecache", "internal/fleetregistry",
	"internal/kube/modeluse", "internal/kube/cacheuse", "internal/kube/helmrelease.go",
}

// TestRemediesNameWhoActs reads all messages of the writers. Those with a chart value, or with a command for which the
// role admin is not enough, get a note. Those with shoal explain have the form of See.
func TestRemediesNameWhoActs(t *testing.T) {
	needsRights := regexp.MustCompile(`(?i:\bhelm\b)|\bchart\b|\b(` + strings.Join(chartValues(t), "|") + `)\b|` +
		`\bshoal (doctor|refresh|sign|apply|distribute|cache save|cluster|registry|copy)\b|` +
		`kubectl (label|cordon|uncordon|exec|patch|describe pods -A)`)
	found := 0
	walk(t, writers, func(file string, n ast.Node) bool {
		text, isText := textOf(n)
		isMessage := strings.Count(text, " ") >= 3
		if isMessage && needsRights.MatchString(text) {
			if found++; WhoActs(text) == "" {
				t.Errorf("%s: no topic of whoacts.go has the words of %q", file, text)
			}
		}
		if strings.Contains(text, "shoal explain") {
			t.Errorf("%s: use SeeModel in %q", file, text)
		}
		return !isText
	})
	if found < 50 {
		t.Errorf("only %d messages were found: the test looks at the wrong place", found)
	}
}

// No remedy for a stuck transfer is in the hands of a namespace's admin alone.
func TestStuckRemediesNameWhoActs(t *testing.T) {
	found := 0
	walk(t, []string{"internal/text/stuck"}, func(_ string, n ast.Node) bool {
		if f, isFunc := n.(*ast.FuncDecl); isFunc {
			return f.Name.Name == "Remedy"
		}
		if r, isReturn := n.(*ast.ReturnStmt); isReturn {
			text, _ := textOf(r.Results[0])
			if found++; WhoActs(text) == "" {
				t.Errorf("no topic of whoacts.go has the words of %q", text)
			}
		}
		return true
	})
	if found < 10 {
		t.Errorf("only %d remedies were found", found)
	}
}

// The Events of users' Pods get their note in conditions.RecordPodEvent, so nothing else may record one.
func TestOnlyPodeventTellsPods(t *testing.T) {
	allowed := []string{
		"controller/conditions/podevent.go",
		"controller/conditions/conditions.go", "controller/hub/reconcile.go", // of models
		"controller/member/nodeevents.go", "controller/internal/lostmirror/lostmirror.go", // of nodes and mirrors
	}
	walk(t, []string{"controller", "peer"}, func(file string, n ast.Node) bool {
		if s, ok := n.(*ast.SelectorExpr); ok && s.Sel.Name == "Eventf" && !slices.Contains(allowed, file) {
			t.Errorf("%s records an Event: use conditions.RecordPodEvent for a user's Pod, or else list the file here", file)
		}
		return true
	})
}

// chartValues returns patterns for the first two levels of the chart's values, such as byName\.models.
func chartValues(t *testing.T) (all []string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, "charts/shoal/values.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	section := ""
	for _, key := range regexp.MustCompile(`(?m)^(  )?(\w+):`).FindAllStringSubmatch(string(text), -1) {
		if key[1] == "" {
			section = key[2]
		} else {
			all = append(all, section+`\.`+key[2])
		}
	}
	return all
}

// walk inspects the Go files below some folders, without tests.
func walk(t *testing.T, folders []string, visit func(file string, n ast.Node) bool) {
	t.Helper()
	for _, folder := range folders {
		err := fs.WalkDir(os.DirFS(root), folder, func(name string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
				return err
			}
			file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, name), nil, parser.SkipObjectResolution)
			if err == nil {
				ast.Inspect(file, func(n ast.Node) bool { return visit(name, n) })
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// textOf returns all literals of a string, or of a sum of strings.
func textOf(n ast.Node) (text string, isText bool) {
	sum, isBinary := n.(*ast.BinaryExpr)
	_, isLiteral := n.(*ast.BasicLit)
	isSum := isBinary && sum.Op == token.ADD
	if !isSum && !isLiteral {
		return "", false
	}
	ast.Inspect(n, func(part ast.Node) bool {
		if literal, ok := part.(*ast.BasicLit); ok && literal.Kind == token.STRING {
			value, _ := strconv.Unquote(literal.Value) // the parser has accepted it
			text += value
		}
		return true
	})
	return text, true
}
