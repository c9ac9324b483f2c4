package compilecache

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Place is where a program keeps its cache.
type Place struct {
	// Variable and its Value lead the program there, whoever runs it.
	Variable, Value string
	// Below is the folder of the cache below Value, or "".
	Below string
}

// Folder returns the folder of the cache.
func (p Place) Folder() string { return path.Join(p.Value, p.Below) }

// Inputs returns the variables on which Places depends.
func Inputs() []string {
	names := []string{"HOME", "XDG_CACHE_HOME", "TRITON_HOME", "TMPDIR", "LOGNAME", "USER"}
	for _, p := range Places(nil) {
		names = append(names, p.Variable)
	}
	return names
}

// SGLangVariable names SGLang's folder.
const SGLangVariable = "SGLANG_CACHE_DIR"

// Places returns where the known programs would keep their caches in an environment.
func Places(env map[string]string) []Place {
	user := cmp.Or(env["LOGNAME"], env["USER"])
	all := []Place{
		{"VLLM_CACHE_ROOT", cmp.Or(env["XDG_CACHE_HOME"], "~/.cache") + "/vllm", ""}, // vllm/envs.py
		{SGLangVariable, "~/.cache/sglang", ""},                                      // sglang/srt/environ.py
		{"SGLANG_DG_CACHE_DIR", "~/.cache/deep_gemm", ""},
		{"TRITON_CACHE_DIR", cmp.Or(env["TRITON_HOME"], "~") + "/.triton/cache", ""}, // triton/knobs.py
		{"FLASHINFER_WORKSPACE_BASE", "~", ".cache/flashinfer"},                      // flashinfer/jit/env.py
		{"DG_JIT_CACHE_DIR", "~/.deep_gemm", ""},
		// Libraries of the engines: sgl-project/sglang#19612 and #39364.
		{"TORCHINDUCTOR_CACHE_DIR", cmp.Or(env["TMPDIR"], "/tmp") + "/torchinductor_" + user, ""},
		{"TILELANG_CACHE_DIR", "~/.tilelang/cache", ""},
		{"TVM_FFI_CACHE_DIR", "~/.cache/tvm-ffi", ""},
	}
	for i, p := range all {
		all[i].Value = Resolve(cmp.Or(env[p.Variable], p.Value), env)
	}
	return all
}

// Resolve makes a path absolute, with the variables HOME and PWD.
func Resolve(name string, env map[string]string) string {
	switch {
	case Contains("~", name):
		return path.Join("/", env["HOME"], name[1:])
	case path.IsAbs(name):
		return path.Clean(name)
	}
	return path.Join("/", env["PWD"], name)
}

// Contains reports whether a clean path is a folder, or below it.
func Contains(folder, name string) bool { return strings.HasPrefix(name+"/", folder+"/") }

// Outermost returns those folders that are in no other one, sorted.
func Outermost(folders []string) (kept []string) {
	for _, folder := range slices.Sorted(slices.Values(folders)) {
		if !slices.ContainsFunc(kept, func(other string) bool { return Contains(other, folder) }) {
			kept = append(kept, folder)
		}
	}
	return kept
}

// CheckFolder returns an error unless a container can get a volume at this path.
func CheckFolder(folder string) error {
	isOdd := func(r rune) bool { return r == '$' || r == ':' || r == utf8.RuneError || unicode.IsControl(r) }
	if !path.IsAbs(folder) || folder != path.Clean(folder) || len(folder) > 512 || strings.ContainsFunc(folder, isOdd) {
		return fmt.Errorf("the folder %.200q is no absolute path of up to 512 bytes without '$' and ':'", folder)
	}
	for _, system := range []string{"/proc", "/sys", "/dev", "/etc", "/run/secrets", "/var/run/secrets", Root} {
		if folder == "/" || Contains(system, folder) || Contains(folder, system) {
			return fmt.Errorf("the folder %s belongs to the system, and cannot be a cache", folder)
		}
	}
	return nil
}
