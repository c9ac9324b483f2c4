package cachesave

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/cacheuse"
)

// newContainer returns this machine's shell, in a home with some files.
func newContainer(t *testing.T, files []string, env ...string) (sh shell, home string) {
	if version, _ := exec.Command("tar", "--version").Output(); !bytes.Contains(version, []byte("GNU")) {
		t.Skip("this machine has no GNU tar")
	}
	home = t.TempDir()
	for _, name := range files {
		os.MkdirAll(filepath.Dir(home+"/"+name), 0o755)
		if err := os.WriteFile(home+"/"+name, []byte(name), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return func(ctx context.Context, out io.Writer, script string, args ...string) error {
		cmd := exec.CommandContext(ctx, "/bin/sh", append([]string{"-c", script, "sh"}, args...)...)
		cmd.Env = append([]string{"HOME=" + home, "TMPDIR=" + home, "USER=u", "PATH=" + os.Getenv("PATH")}, env...)
		cmd.Dir, cmd.Stdout = home, out
		return cmd.Run()
	}, home
}

func TestFindFolders(t *testing.T) {
	for name, tc := range map[string]struct{ files, env, more, want string }{
		"defaults": {
			files: ".cache/vllm/a .triton/cache/a .cache/flashinfer/a .deep_gemm/a .cache/huggingface/token",
			want: "[~/.cache/flashinfer ~/.cache/vllm ~/.deep_gemm ~/.triton/cache] map[DG_JIT_CACHE_DIR:~/.deep_gemm " +
				"FLASHINFER_WORKSPACE_BASE:~ TRITON_CACHE_DIR:~/.triton/cache VLLM_CACHE_ROOT:~/.cache/vllm]",
		},
		"variables": {
			files: "x/vllm/t/a .cache/vllm/a", env: "XDG_CACHE_HOME=~/x TRITON_CACHE_DIR=x/vllm/t/",
			want: "[~/x/vllm] map[TRITON_CACHE_DIR:~/x/vllm/t VLLM_CACHE_ROOT:~/x/vllm]",
		},
		"SGLang gathers the caches": {
			files: ".cache/sglang/triton/a .triton/cache/a", want: "[~/.cache/sglang ~/.triton/cache] map[SGLANG_CACHE_DIR:~/.cache/sglang]",
		},
		"by name": {files: "b/a b-2/a b/c/a", more: "~/b/ b-2 ./b/c", want: "[~/b ~/b-2] map[]"},
		"missing": {files: ".cache/vllm/a", more: "b", want: `it has no folder "~/b"`},
		"system":  {more: "/", want: "the folder / belongs to the system"},
		"nothing": {want: "it has none of the folders"},
	} {
		t.Run(name, func(t *testing.T) {
			sh, home := newContainer(t, strings.Fields(tc.files), strings.Fields(tc.env)...)
			record, err := sh.findFolders(t.Context(), nil, strings.Fields(tc.more))
			got := fmt.Sprint(err)
			if err == nil {
				got = fmt.Sprint(cacheuse.Paths(record), record.Variables)
			}
			if got = strings.ReplaceAll(got, home, "~"); !strings.HasPrefix(got, tc.want) {
				t.Error(got)
			}
		})
	}
}

func TestClosedParent(t *testing.T) {
	for home, want := range map[string]v1alpha1.CacheFolder{
		"755 7 7": {}, "750 7 0": {}, "750 7 7": {ClosedParent: "/home/u", Owner: 7}, "700 0 0": {ClosedParent: "/home/u"},
	} {
		want.Path = "/home/u/.cache/vllm"
		if diff := cmp.Diff(want, describeFolder(want.Path, map[string]string{"/home/u": home + "\n"}, nil)); diff != "" {
			t.Error(home, diff)
		}
	}
}

func TestPack(t *testing.T) {
	const odd = `-a "b" [*]; \n ü`
	sh, home := newContainer(t, []string{"real/a", "real/[secret]/token", "real/d/[secret]/b"})
	os.Symlink("real", home+"/"+odd)
	os.Link(home+"/real/a", home+"/real/hard")
	folders := []string{home + "/" + odd}
	size, err := sh.pack(t.Context(), io.Discard, folders, []corev1.VolumeMount{{MountPath: folders[0] + "/[secret]/"}})
	if err != nil || size.Files != 3 {
		t.Errorf("want three files, without that of the volume: %v, %v", size, err)
	}

	var whole bytes.Buffer
	sh(t.Context(), &whole, tarScript, "."+folders[0]+"/.")
	for end := 0; end < whole.Len(); end += 1024 {
		cut := func(_ context.Context, out io.Writer, _ string, _ ...string) error {
			out.Write(whole.Bytes()[:end])
			return nil
		}
		if _, err := shell(cut).pack(t.Context(), io.Discard, folders, nil); err == nil {
			t.Errorf("%d of %d bytes count as a cache", end, whole.Len())
		}
	}
}
