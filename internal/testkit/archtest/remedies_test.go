package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// writers are the folders whose messages can reach a Pod, directly or through the status of its model.
var writers = []string{
	"controller/hub", "controller/member", "controller/scheduling", "controller/packing",
	"controller/registries", "controller/sources", "controller/diagnosis", "controller/internal/byname",
	"controller/internal/podcache", "controller/internal/registrypod", "peer/csi", "peer/internal",
	"mirror/internal", "internal/text/stuck", "internal/compilecache", "internal/fleetregistry",
	"internal/cloud", "internal/kube/modeluse", "internal/kube/cacheuse",
}

const (
	byReason   = "conditions.Needs has the reason of its condition"
	byCaller   = "the code that shows it names the rights"
	noteless   = "it is only in a field of a status, or in the Event of a node or a model"
	hasAdmin   = "it gets the remedy of a reason of package stuck, which names the administrator"
	notForPods = "only clients of the shared endpoint read it"
)

// declaredElsewhere are the folders, files or functions whose remedies have no problem.Needs beside them.
var declaredElsewhere = map[string]string{
	"controller/hub/adopt.go":                         byReason,
	"controller/hub/conditions.go":                    byReason,
	"controller/hub/signatures.go":                    byReason,
	"controller/hub/signingscope.go":                  byReason,
	"controller/member/fluid.go":                      byReason,
	"controller/member/health.go":                     byReason,
	"controller/scheduling/register.go":               byReason,
	"controller/internal/registrypod":                 byReason,
	"mirror/internal/fill/fullness.go":                byReason,
	"controller/hub/builtin.go uploadCommand":         byCaller,
	"controller/member/volumes.go namespaceProblem":   byCaller,
	"controller/diagnosis/problems.go noPreference":   byCaller,
	"controller/internal/byname/limits.go diskAdvice": byCaller,
	"peer/internal/nodereport/room.go":                byCaller,
	"internal/cloud/ecr.go Error":                     byCaller,
	"internal/cloud/podidentity.go Error":             byCaller,
	"internal/cloud/acr/error.go advice":              byCaller,
	"internal/kube/modeluse/endpoint.go obstacleIn":   byCaller,
	"internal/kube/modeluse/missed.go":                byCaller,
	"controller/hub/builtin.go describeBuiltIn":       noteless,
	"controller/hub/draftplan.go":                     noteless,
	"controller/hub/fleet.go":                         noteless,
	"controller/hub/refresh.go":                       noteless,
	"peer/csi/driver.go":                              noteless,
	"peer/csi/labels.go":                              noteless,
	"peer/internal/image/read.go":                     noteless,
	"peer/internal/containerd/imagevolume/keeper.go":  hasAdmin,
	"peer/internal/containerd/snapshots":              hasAdmin,
	"mirror/internal/sharedendpoint/endpoint.go":      notForPods,
}

// TestRemediesNameWhoActs reads all messages of the writers. If one has a chart value, or a command
// for which the role admin is not enough, its function names these rights. For a constant, its file
// does. Messages with shoal explain have the form of problem.See.
func TestRemediesNameWhoActs(t *testing.T) {
	needs := map[string]*regexp.Regexp{
		"Helm":           regexp.MustCompile(`(?i:\bhelm\b)|\bchart\b|\b(` + strings.Join(chartValues(t), "|") + `)\b`),
		"Doctor":         regexp.MustCompile(`\bshoal doctor\b`),
		"Nodes":          regexp.MustCompile(`kubectl (label node|cordon|uncordon)`),
		"OwnPods":        regexp.MustCompile(`\bshoal registry\b|kubectl (exec|describe pods -A)`),
		"ClusterObjects": regexp.MustCompile(`\bshoal cluster\b|kubectl label namespace`),
		"Models":         regexp.MustCompile(`\bshoal (refresh|sign|apply|distribute|cache save)\b|kubectl patch`),
		"Registry":       regexp.MustCompile(`\bshoal copy\b`),
	}
	found, excused := 0, map[string]bool{}
	walk(t, writers, func(name string, file *ast.File) {
		for _, decl := range file.Decls {
			var scope ast.Node = file
			places := []string{path.Dir(name), name}
			if f, isFunc := decl.(*ast.FuncDecl); isFunc {
				scope, places = decl, append(places, name+" "+f.Name.Name)
			}
			listed := slices.IndexFunc(places, func(p string) bool { return declaredElsewhere[p] != "" })
			for _, text := range messagesIn(decl) {
				if strings.Contains(text, "shoal explain") {
					t.Errorf("%s: use problem.SeeModel in %q", name, text)
				}
				for need, words := range needs {
					if !words.MatchString(text) {
						continue
					}
					switch found++; {
					case mentions(scope, "problem."+need):
					case listed >= 0:
						excused[places[listed]] = true
					default:
						t.Errorf("%s: problem.%s is missing beside %q", name, need, text)
					}
				}
			}
		}
	})
	if found < 50 {
		t.Errorf("only %d messages were found: the test looks at the wrong place", found)
	}
	for name := range declaredElsewhere {
		if !excused[name] {
			t.Errorf("%s needs no entry in declaredElsewhere", name)
		}
	}
}

// The Events of users' Pods get their note in conditions.RecordPodEvent, so nothing else may record one.
func TestOnlyPodeventTellsPods(t *testing.T) {
	allowed := []string{
		"controller/conditions/podevent.go",
		"controller/conditions/conditions.go", "controller/hub/reconcile.go", // of models
		"controller/member/nodeevents.go", "controller/internal/lostmirror/lostmirror.go", // of nodes and mirrors
	}
	walk(t, []string{"controller", "peer"}, func(name string, file *ast.File) {
		for n := range ast.Preorder(file) {
			if s, ok := n.(*ast.SelectorExpr); ok && s.Sel.Name == "Eventf" && !slices.Contains(allowed, name) {
				t.Errorf("%s records an Event: use conditions.RecordPodEvent for a user's Pod, or else list the file here", name)
			}
		}
	})
}

// mentions reports whether code has a name such as problem.Helm.
func mentions(code ast.Node, name string) bool {
	for n := range ast.Preorder(code) {
		if s, ok := n.(*ast.SelectorExpr); ok && types.ExprString(s) == name {
			return true
		}
	}
	return false
}

// messagesIn returns the strings, and the sums of strings, that have at least four words.
func messagesIn(code ast.Node) (all []string) {
	ast.Inspect(code, func(n ast.Node) bool {
		text, isText := textOf(n)
		if strings.Count(text, " ") >= 3 {
			all = append(all, text)
		}
		return !isText
	})
	return all
}

// walk parses the Go files below some folders, without tests and the test kit.
func walk(t *testing.T, folders []string, visit func(name string, file *ast.File)) {
	t.Helper()
	for _, folder := range folders {
		err := fs.WalkDir(os.DirFS(root), folder, func(name string, _ fs.DirEntry, err error) error {
			if name == "internal/testkit" {
				return fs.SkipDir
			}
			if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
				return err
			}
			file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, name), nil, parser.SkipObjectResolution)
			if err == nil {
				visit(name, file)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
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
