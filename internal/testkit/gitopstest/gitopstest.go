// Package gitopstest judges Shoal's objects as GitOps tools do: with kstatus, the library of Helm and Flux, and with the
// health check for Argo CD in examples/argocd, run by Argo CD's interpreter. Only tests import it.
package gitopstest

import (
	"os"
	"path/filepath"
	"testing"

	lua "github.com/yuin/gopher-lua"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/cli-utils/pkg/kstatus/status"
	"sigs.k8s.io/yaml"
)

// Verdict is the status by kstatus, a slash, and the health in Argo CD.
type Verdict string

// The verdicts on which the tools agree.
const (
	InProgress  Verdict = "InProgress/Progressing"
	Paused      Verdict = "InProgress/Suspended"
	Current     Verdict = "Current/Healthy"
	Failed      Verdict = "Failed/Degraded"
	Terminating Verdict = "Terminating/Progressing"
)

// JudgeTyped is Judge for an object of a Go type.
func JudgeTyped(t testing.TB, kind schema.GroupVersionKind, o runtime.Object) Verdict {
	t.Helper()
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(o)
	if err != nil {
		t.Fatal(err)
	}
	u := &unstructured.Unstructured{Object: fields}
	u.SetGroupVersionKind(kind)
	return Judge(t, u)
}

// Judge returns what the tools say about an object. The test's package has to be two folders below the repository's root.
func Judge(t testing.TB, o *unstructured.Unstructured) Verdict {
	t.Helper()
	result, err := status.Compute(o)
	if err != nil {
		t.Fatal(err)
	}
	return Verdict(result.Status.String() + "/" + healthInArgo(t, o))
}

// healthInArgo runs the script as Argo CD does (util/lua/lua.go): the object is the global obj, and the result is a table.
// Argo CD also opens three small libraries, which the script does not need.
func healthInArgo(t testing.TB, o *unstructured.Unstructured) string {
	t.Helper()
	vm := lua.NewState(lua.Options{SkipOpenLibs: true})
	defer vm.Close()
	lua.OpenBase(vm)
	vm.SetGlobal("obj", toLua(vm, o.Object))
	if err := vm.DoString(scriptFor(t, o.GroupVersionKind())); err != nil {
		t.Fatal(err)
	}
	health, ok := vm.Get(-1).(*lua.LTable)
	if !ok || health.RawGetString("message").Type() != lua.LTString {
		t.Fatalf("the health check returns %v, and no table with a message", vm.Get(-1))
	}
	return health.RawGetString("status").String()
}

func scriptFor(t testing.TB, kind schema.GroupVersionKind) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", "examples", "argocd", "health.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	var patch corev1.ConfigMap
	if err := yaml.UnmarshalStrict(text, &patch); err != nil {
		t.Fatal(err)
	}
	script := patch.Data["resource.customizations.health."+kind.Group+"_"+kind.Kind]
	if script == "" {
		t.Fatalf("there is no health check for %s", kind)
	}
	return script
}

// toLua converts a value of an unstructured object.
func toLua(vm *lua.LState, value any) lua.LValue {
	switch value := value.(type) {
	case bool:
		return lua.LBool(value)
	case int64:
		return lua.LNumber(value)
	case string:
		return lua.LString(value)
	case []any:
		list := vm.NewTable()
		for _, item := range value {
			list.Append(toLua(vm, item))
		}
		return list
	case map[string]any:
		table := vm.NewTable()
		for key, item := range value {
			table.RawSetString(key, toLua(vm, item))
		}
		return table
	}
	return lua.LNil
}
