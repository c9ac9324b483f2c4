package e2e

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/test/cluster"
)

// clientEnvironment returns the folder of an environment with Python libraries from PyPI.
func clientEnvironment(t *testing.T, name string) string {
	t.Helper()
	if os.Getenv("SHOAL_CLIENTS") == "" {
		t.Skip("SHOAL_CLIENTS is not set: run make test-clients")
	}
	return filepath.Join(os.Getenv("SHOAL_CLIENTS"), name)
}

func clientScript(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata/clients", name))
	must(t, err)
	return string(text)
}

const scanCache = `
import huggingface_hub as hf, sys
for repo in hf.scan_cache_dir().repos:
    print(repo.repo_id, [revision.commit_hash for revision in repo.revisions], repo.size_on_disk)
print(hf.snapshot_download(sys.argv[1], revision=sys.argv[2]))
`

// TestClients: Pods that work without the annotation work with it, on the libraries of PyPI. What cannot work is said
// in an Event.
func TestClients(t *testing.T) {
	const scope = "Acme/Chat-0.5B"
	l := libraries{folder: clientEnvironment(t, "libraries")}
	l.files = l.modelsOf(t, clientScript(t, "models.py"))
	l.platform, l.hub = newPlatform(t, platformConfig{nodes: 1}), startModelHub(t)
	mounted := map[string][]byte{
		"config.json": []byte("{}"), "README.md": []byte("first"), "sub/a.txt": []byte("a"), "model.safetensors": safetensors("chat", 1<<20),
	}
	l.files[scope] = maps.Clone(mounted)
	l.files[scope]["original/consolidated.00.pth"] = safetensors("original", 1<<20)
	// Its first Pod gets a draft.
	l.files["Acme/Long"] = map[string][]byte{"config.json": []byte("{}"), "empty": nil, "long.safetensors": safetensors("long", 40<<20)}
	l.hub.CreateWithSHA256("Acme/Long")
	commits := map[string]string{}
	for name, files := range l.files {
		commits[name] = l.hub.Commit(name, files)
	}
	l.install(map[string]any{"byName": map[string]any{
		"weights":             "one",
		"huggingFaceEndpoint": l.hub.HuggingFace, "modelScopeEndpoint": l.hub.ModelScope,
	}})
	l.awaitAdmission()
	importPrograms(t, librariesImage, cluster.Files{"/bin/sh": "/bin/sh"}, nil, l.cluster.Nodes...)
	ofModelScope := func(name, script string) *corev1.Pod {
		pod := l.pod(name, "modelscope://"+scope, l.folder, "python", "-c", script)
		c := &pod.Spec.Containers[0]
		c.Env = append(c.Env, corev1.EnvVar{Name: "MODELSCOPE_ENDPOINT", Value: l.hub.ModelScope})
		return pod
	}

	t.Run("Offline", func(t *testing.T) {
		pod := l.pod("offline", "hf://Acme/Words hf://Acme/Pipeline hf://Acme/Embed hf://Acme/Graph", l.folder, "python", "-c", clientScript(t, "offline.py"))
		expectIn(t, l.succeeds(t, pod), "onnx refuses:", "hard links")
		hears(t, l.client, pod, "onnx refuses the external data of model.onnx", "onnxruntime")
	})
	t.Run("OneRevision", func(t *testing.T) {
		for name, environment := range map[string]string{"present": l.folder, "earlier": os.Getenv("SHOAL_EARLIER_HUB_LIBRARY")} {
			size := 0
			for _, content := range l.files["Acme/Words"] {
				size += len(content)
			}
			pod := l.pod("scan-"+name, "hf://Acme/Words", environment, "python", "-c", scanCache, "Acme/Words", "main")
			expectIn(t, l.succeeds(t, pod), fmt.Sprintf("Acme/Words ['%s'] %d\n", commits["Acme/Words"], size))
		}
	})
	t.Run("ModelScopeAfterAChange", func(t *testing.T) {
		l.succeeds(t, ofModelScope("before", "pass"))
		edited, sent := maps.Clone(l.files[scope]), l.hub.Sent("model.safetensors")
		edited["README.md"] = []byte("edited")
		l.hub.Commit(scope, edited)
		out := l.succeeds(t, ofModelScope("after", clientScript(t, "modelscope_loads.py")))
		for _, how := range []string{"snapshot", "part", "file", "spelt", "copy"} {
			for name, content := range mounted {
				expectIn(t, out, fmt.Sprintf("%s %s %x\n", how, name, sha256.Sum256(content)))
			}
		}
		expectIn(t, out, "owner Acme\n", "listed README.md config.json model.safetensors sub sub/a.txt\n", "has only the commit "+commits[scope],
			fmt.Sprintf("unlisted tokenizer.json %x\n", sha256.Sum256(l.files["Acme/Words"]["tokenizer.json"])))
		if again := l.hub.Sent("model.safetensors") - sent; again != 0 {
			t.Errorf("ModelScope has sent %d bytes of the weights again", again)
		}
	})
	t.Run("Checksums", func(t *testing.T) {
		for i, name := range []string{"Acme/Embed", "Acme/Long", "Acme/Long"} {
			pod := l.pod(fmt.Sprint("verify-", i), "hf://"+name+" online=true", l.folder, "hf", "cache", "verify", name, "--fail-on-missing-files")
			expectIn(t, l.succeeds(t, pod), fmt.Sprint(len(l.files[name])))
			l.awaitAllPacked()
		}
	})
	t.Run("CommitOf64Digits", func(t *testing.T) {
		commit := commits["Acme/Long"]
		pod := l.pod("long", "hf://Acme/Long@"+commit, l.folder, "python", "-c", scanCache, "Acme/Long", commit)
		expectIn(t, l.succeeds(t, pod), "Acme/Long ['"+commit+"']", "/snapshots/"+commit+"\n")
	})
}

func expectIn(t *testing.T, text string, words ...string) {
	t.Helper()
	if i := slices.IndexFunc(words, func(w string) bool { return !strings.Contains(text, w) }); i >= 0 {
		t.Errorf("%q is not in:\n%s", words[i], text)
	}
}
