package cacheuse

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

func inject(t *testing.T, container, record string) (*corev1.PodSpec, error) {
	var spec corev1.PodSpec
	var cache v1alpha1.CompileCache
	pod := `{volumes: [{name: empty, emptyDir: {}}, {name: claim, persistentVolumeClaim: {claimName: c}}], containers: [{` + container + `}]}`
	if yaml.UnmarshalStrict([]byte(pod), &spec) != nil || yaml.UnmarshalStrict([]byte("{"+record+"}"), &cache) != nil {
		t.Fatal("wrong YAML")
	}
	return &spec, Restorer{Image: "shoal"}.Inject(&spec, &spec.Containers[0], &cache, []string{"v1"})
}

func TestMounts(t *testing.T) {
	const (
		inRoot = `folders: [{path: /root/.cache/a, closedParent: /root}, {path: /root/.cache/b, closedParent: /root}]`
		inHome = `imageUser: 7, folders: [{path: /u/.cache/a, closedParent: /u, owner: 7}]`
		plain  = `folders: [{path: /c/a}], variables: {TRITON_CACHE_DIR: /c/a}`
		other  = `securityContext: {runAsUser: 1000}, `
	)
	for name, tc := range map[string]struct{ container, record, want string }{
		"root":             {"", "imageUser: 0, " + inRoot, "[/root/.cache/a /root/.cache/b]"},
		"another user":     {other, inRoot, "[/root]"},
		"unknown user":     {"", inRoot, "give the container a runAsUser"},
		"own home":         {"", inHome, "[/u/.cache]"},
		"home is a volume": {other + "volumeMounts: [{name: empty, mountPath: /u}]", inHome, "[/u /u/.cache/a]"},
		"volume in home":   {other + "volumeMounts: [{name: claim, mountPath: /u/.cache}]", inHome, "[/u/.cache /u /u/.cache/a]"},
		"own emptyDir":     {"volumeMounts: [{name: empty, mountPath: /c/a/}]", plain, "[/c/a]"},
		"own claim":        {"volumeMounts: [{name: claim, mountPath: /c/a}]", plain, "claim is mounted at /c/a"},
		"read-only":        {"volumeMounts: [{name: claim, mountPath: /c, readOnly: true}]", plain, "in the read-only volume"},
		"same variable":    {"env: [{name: TRITON_CACHE_DIR, value: /c/a/}]", plain, "[/c/a]"},
		"other variable":   {"env: [{name: TRITON_CACHE_DIR, value: /d}]", plain, "TRITON_CACHE_DIR /c/a, not /d"},
		"little memory":    {"resources: {limits: {memory: 16Mi}}", plain, "memory limit"},
		"little disk":      {"resources: {limits: {ephemeral-storage: 1Mi}}", "bytes: 600000, " + plain, "limit to 2Mi"},
		"taken name":       {"name: shoal-cache", plain, "rename it"},
		"edited folder":    {"", "folders: [{path: /c/../..}]", "no absolute path"},
		"edited parent":    {other, "folders: [{path: /c, closedParent: /usr}]", "is not below"},
	} {
		t.Run(name, func(t *testing.T) {
			spec, err := inject(t, tc.container, tc.record)
			var paths []string
			for _, m := range spec.Containers[0].VolumeMounts {
				paths = append(paths, m.MountPath)
			}
			if got := fmt.Sprint(paths); err == nil && got != tc.want || err != nil && !strings.Contains(err.Error(), tc.want) {
				t.Error(got, err)
			}
		})
	}
}

func TestCacheGivesNoRights(t *testing.T) {
	spec, err := inject(t, `securityContext: {privileged: true}, resources: {requests: {cpu: 2}, limits: {cpu: 2, nvidia.com/gpu: 1}}`,
		`imageUser: 7, folders: [{path: /c}], variables: {LD_PRELOAD: /c/a.so, VLLM_CACHE_ROOT: /c}`)
	if env := spec.Containers[0].Env; err != nil || len(env) != 1 || env[0].Name != "VLLM_CACHE_ROOT" {
		t.Fatal(env, err)
	}
	for _, c := range spec.InitContainers {
		if c.SecurityContext.Privileged != nil || len(c.Resources.Limits) != 1 || c.Resources.Limits.Cpu().MilliValue() != 1999 {
			t.Error(c.String())
		}
	}
	if user := *spec.InitContainers[1].SecurityContext.RunAsUser; user != 7 {
		t.Errorf("user %d unpacks the cache", user)
	}
}
