package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// sample is a small module with one thing of each kind.
var sample = map[string]string{
	"go.mod": "module " + module + "\ngo 1.26\n",
	"part/part.go": `package part
const (
	Limit = 10
	Path  = "/v1/model"
)
type Kind int
const First Kind = 1
type mux interface{ Handle(string, int) }
type Reply struct {
	Name string ` + "`json:\"name\"`" + `
	Size int    ` + "`json:\"size,omitempty\"`" + `
}
type other struct{ Size int ` + "`json:\"size\"`" + ` }
func (r *Reply) Check() error { return nil }
func Open[T any](m mux) {
	m.Handle("GET "+Path+"/{key}", 0)
	desc("shoal_models", "The models.", "state")
}
func Close() {}
func desc(...string) {}
`,
	"charts/shoal/values.schema.json": `{"properties": {"peer": {"properties": {"dir": {"$ref": "#/$defs/path"}}}}, "$defs": {"path": {"type": "string"}}}`,
	"charts/shoal/files/crds/m.yaml": `spec:
  names: {kind: M, plural: ms, shortNames: [m]}
  versions:
  - name: v1
    schema: {openAPIV3Schema: {required: [], properties: {list: {type: array, items: {properties: {tier: {type: string, enum: [Disk, Memory]}}}}}}}
`,
}

// load writes the sample with one change, and returns what it offers.
func load(t *testing.T, old, now string) (names, *tree) {
	t.Helper()
	dir := t.TempDir()
	for name, text := range sample {
		file := filepath.Join(dir, name)
		os.MkdirAll(filepath.Dir(file), 0o755)
		if err := os.WriteFile(file, []byte(strings.Replace(text, old, now, 1)), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	packages, err := loadPackages(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	inChart, err := chartNames(filepath.Join(dir, "charts", "shoal"))
	if err != nil {
		t.Fatal(err)
	}
	return slices.Concat(inChart, sourceNames(packages)), &tree{packages: packages}
}

func TestBreaksAreFound(t *testing.T) {
	offered, release := load(t, "", "")
	promised, api := parseNames(offered.String()), declarations(release.public(""))
	for _, tc := range []struct{ name, old, now, want string }{
		{"nothing", "", "", ""},
		{"a new function", "func Close()", "func New() {}\nfunc Close()", ""},
		{"a tuning constant", "Limit = 10", "Limit = 20", ""},
		{"a new label", `"state"`, `"state", "zone"`, ""},
		{"the name of a wildcard", "{key}", "{id}", ""},
		{"a function", "func Close() {}", "", "go ./part.Close: removed"},
		{"a method", "Check()", "check()", "go ./part.(*Reply).Check: removed"},
		{"a value of a type", "Kind = 1", "Kind = 2", "go ./part.First: value changed from 1 to 2"},
		{"a route", `"GET "`, `"PUT "`, "route GET /v1/model/{}"},
		{"a metric", "shoal_models", "shoal_others", "metric shoal_models: state"},
		{"a label", `, "state"`, "", "metric shoal_models: state"},
		{"a key that another object still has", "size,omitempty", "bytes", "json: name size"},
		{"a chart value", `"dir"`, `"folder"`, "value peer.dir: optional string"},
		{"a CRD field", "tier:", "level:", "field M v1 list[].tier: Disk Memory optional string"},
		{"a value of a field", "Disk, ", "", "field M v1 list[].tier: Disk Memory optional string"},
		{"a field that becomes required", "required: []", "required: [list]", "field M v1 list: array optional"},
		{"a short name", "[m]", "[mm]", "resource ms.: m"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			offered, changed := load(t, tc.old, tc.now)
			changes, err := incompatibleChanges(api, changed.public(""))
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tc.want, strings.Join(append(offered.lacks(promised), changes...), "\n")); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestExceptions(t *testing.T) {
	accepted := lines("# the reason\nflag a\n\n")
	if err := judge([]string{"flag a"}, accepted); err != nil {
		t.Errorf("an accepted difference: %v", err)
	}
	if err := judge([]string{"flag a", "flag b"}, accepted); err == nil || !strings.Contains(err.Error(), "flag b") {
		t.Errorf("another difference: %v", err)
	}
	if err := judge(nil, accepted); err == nil {
		t.Error("an exception without use is accepted")
	}
}
