package e2e

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/internal/testkit/tlstest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	timers "github.com/shoal-project/shoal/internal/traffic/patience"
)

// The tests of this file need no cluster. They run unchanged clients against the shared endpoint of a mirror.

const (
	ggufName = "tiny-Q4_K_M.gguf"

	withHubLibrary = `import huggingface_hub, sys
huggingface_hub.snapshot_download(sys.argv[1], ignore_patterns=["*/*"])`
	withTransformers = `import transformers, sys
transformers.pipeline("text-generation", sys.argv[1])("A shoal of", max_new_tokens=1)`
	withVLLM = `import vllm, sys
llm = vllm.LLM(sys.argv[1], enforce_eager=True, dtype="float32", max_model_len=256)
llm.generate("A shoal of", vllm.SamplingParams(temperature=0, max_tokens=1))`
	withModelScope = `import modelscope, sys
modelscope.snapshot_download(sys.argv[1])`
)

// realClient is a command that downloads exampleModel. The model's folders, with its copies in ONNX, are left out.
type realClient struct {
	name string
	argv []string
}

type realClients struct{ earlier, present, hf, transformers, vllm, llama, modelScope realClient }

func installedClients(t *testing.T) realClients {
	t.Helper()
	libraries := clientEnvironment(t, "libraries")
	python := func(name, environment, script string) realClient {
		return realClient{name, []string{environment + "/bin/python", "-c", script, exampleModel}}
	}
	llama := strings.Fields(strings.Replace(llamaFlags, "--offline", "-hf "+exampleModel, 1))
	return realClients{
		earlier:      python("earlier huggingface_hub", os.Getenv("SHOAL_EARLIER_HUB_LIBRARY"), withHubLibrary),
		present:      python("huggingface_hub", libraries, withHubLibrary),
		hf:           realClient{"hf download", []string{libraries + "/bin/hf", "download", exampleModel, "--exclude=*/*"}},
		transformers: python("transformers", libraries, withTransformers),
		vllm:         python("vLLM", clientEnvironment(t, "vllm"), withVLLM),
		llama:        realClient{"llama.cpp", append([]string{os.Getenv("SHOAL_LLAMA") + "/bin/llama-completion"}, llama...)},
		modelScope:   python("ModelScope", libraries, withModelScope),
	}
}

// try runs the client with the caches in home. Of the test's variables, it gets only those in env.
func (c realClient) try(t *testing.T, home string, env ...string) error {
	t.Helper()
	kernels := t.TempDir() // for vLLM; a copy, because Python writes into it
	must(t, os.CopyFS(kernels, os.DirFS("testdata/clients/on-cpu")))
	cmd := exec.CommandContext(wait.Within(t, publishedPatience), c.argv[0], c.argv[1:]...)
	cmd.Env = slices.Concat(env, []string{
		"HOME=" + home, "HF_HOME=" + home + "/huggingface", "PATH=/usr/bin:/bin", "PYTHONPATH=" + kernels,
		"HF_HUB_DISABLE_TELEMETRY=1", "HF_HUB_DISABLE_UPDATE_CHECK=1",
		"HF_HUB_ETAG_TIMEOUT=600", "HF_HUB_DOWNLOAD_TIMEOUT=600", // for a machine of any speed
	})
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", c.name, err, out[max(0, len(out)-3000):])
	}
	return nil
}

// download runs the client with empty caches, and returns the files that it has got.
func (c realClient) download(t *testing.T, env ...string) map[string][]byte {
	t.Helper()
	home := t.TempDir()
	must(t, c.try(t, home, env...))
	files := cachedFiles(t, home)
	if len(files) == 0 {
		t.Fatalf("%s has got no files", c.name)
	}
	must(t, os.RemoveAll(home))
	return files
}

// cachedFiles returns the finished files in the caches of Hugging Face and ModelScope, by name.
func cachedFiles(t *testing.T, home string) map[string][]byte {
	t.Helper()
	files := map[string][]byte{}
	for _, cache := range []string{"huggingface/hub", ".cache/modelscope/models"} {
		names, err := filepath.Glob(filepath.Join(home, cache, "*/snapshots/*/*"))
		must(t, err)
		for _, name := range names {
			files[filepath.Base(name)], err = os.ReadFile(name)
			must(t, err)
		}
	}
	return files
}

func checksums(files map[string][]byte) map[string]string {
	sums := map[string]string{}
	for name, content := range files {
		sums[name] = fmt.Sprintf("%x", sha256.Sum256(content))
	}
	return sums
}

func endpointVariables(huggingFace, modelScope string) []string {
	return []string{"HF_ENDPOINT=" + huggingFace, "MODELSCOPE_ENDPOINT=" + modelScope}
}

// endpointMirror is a mirror that serves only the shared endpoint.
type endpointMirror struct{ *program.Program }

// startEndpointMirror starts a mirror with its cache in dir. Without a hub, it reads Hugging Face itself.
func startEndpointMirror(t *testing.T, dir string, hub *modelhubtest.Server, flags ...string) endpointMirror {
	t.Helper()
	args := []string{shoalProgram(t), "mirror", "--dir", dir, "--shared-endpoint", "--shared-endpoint-listen=127.0.0.1:0"}
	if hub != nil {
		args = append(args, "--huggingface-endpoint", hub.HuggingFace, "--modelscope-endpoint", hub.ModelScope)
	}
	t.Setenv(timers.Variable, timers.Endless().String()) // otherwise it forwards a request for which the source is slow
	mirror, err := new(program.Place).StartTool(within(t), "shared endpoint", append(args, flags...)...)
	must(t, err)
	t.Cleanup(func() {
		if mirror.Kill(); t.Failed() {
			t.Logf("the mirror's log ends with:\n%s", mirror.LastLines())
		}
	})
	return endpointMirror{mirror}
}

func (m endpointMirror) variables() []string {
	return endpointVariables("http://"+m.Addr(), "http://"+m.Addr())
}

// eachGets runs the clients through the mirror. want has the checksums of the files of each client.
func (m endpointMirror) eachGets(t *testing.T, want map[string]map[string]string, clients ...realClient) {
	for _, c := range clients {
		t.Run(c.name, func(t *testing.T) {
			if diff := cmp.Diff(want[c.name], checksums(c.download(t, m.variables()...))); diff != "" {
				t.Errorf("the files differ (-directly +through the endpoint):\n%s", diff)
			}
		})
	}
}

func imitationWith(t *testing.T, cfg modelhubtest.Config, files map[string][]byte) *modelhubtest.Server {
	hub := modelhubtest.Start(cfg)
	t.Cleanup(hub.Close)
	hub.Commit(exampleModel, files)
	return hub
}

// TestEndpointClients: each client gets the same files of a published model through the endpoint as directly.
//
// The source of llama.cpp and ModelScope is the imitation, with the published files and a generated GGUF file. So the test
// also runs with a copy of Hugging Face that lacks the route refs, and without ModelScope.
func TestEndpointClients(t *testing.T) {
	c := installedClients(t)
	ofHuggingFace := []realClient{c.earlier, c.present, c.hf, c.transformers, c.vllm}
	directly := append(os.Environ(), "HF_ENDPOINT="+publishedHub, "HF_HUB_DISABLE_IMPLICIT_TOKEN=1")
	files := c.present.download(t, directly...)
	files[ggufName] = tinyLlama()
	want := map[string]map[string]string{}
	for _, client := range ofHuggingFace {
		want[client.name] = checksums(client.download(t, directly...))
	}
	t.Run("Hugging Face", func(t *testing.T) {
		mirror := startEndpointMirror(t, t.TempDir(), nil)
		mirror.eachGets(t, want, ofHuggingFace...)
		read, err := mirror.Metric(within(t), "shoal_mirror_upstream_bytes_total") // forwarded files do not count
		must(t, err)
		if copies := float64(read) / float64(len(files["model.safetensors"])); copies < 1 || copies > maxCopies {
			t.Errorf("the cache has read %.2f copies, want 1", copies)
		}
	})

	hub, dir := imitationWith(t, modelhubtest.Config{}, files), t.TempDir()
	for _, client := range []realClient{c.earlier, c.present, c.hf, c.llama, c.modelScope} {
		want[client.name] = checksums(client.download(t, endpointVariables(hub.HuggingFace, hub.ModelScope)...))
	}
	mirror := startEndpointMirror(t, dir, hub)
	t.Run("first", func(t *testing.T) { mirror.eachGets(t, want, c.earlier, c.modelScope) })
	// The other clients use routes that the endpoint has not seen yet.
	others := []realClient{c.present, c.hf, c.transformers, c.llama, c.modelScope}
	hub.Close()
	t.Run("source is down", func(t *testing.T) { mirror.eachGets(t, want, others...) })
	must(t, mirror.Stop(patience))
	t.Run("after a restart", func(t *testing.T) {
		startEndpointMirror(t, dir, hub).eachGets(t, want, append(others, c.earlier, c.vllm)...)
	})
}

// TestEndpointClientsShareOneCopy: the source sends the weights only for the first client, here llama.cpp.
func TestEndpointClientsShareOneCopy(t *testing.T) {
	c, files := installedClients(t), map[string][]byte{ggufName: tinyLlama()}
	hub := imitationWith(t, modelhubtest.Config{}, files)
	mirror := startEndpointMirror(t, t.TempDir(), hub)
	for _, client := range []realClient{c.llama, c.earlier, c.present} {
		if !maps.Equal(checksums(client.download(t, mirror.variables()...)), checksums(files)) {
			t.Errorf("%s has got other files", client.name)
		}
		if copies := float64(hub.Sent(ggufName)) / float64(len(files[ggufName])); copies < 1 || copies > maxCopies {
			t.Errorf("after %s, the source has sent %.2f copies, want 1", client.name, copies)
		}
	}
}

// TestEndpointClientsWithToken: over TLS, a gated model needs the token, also when it is cached.
func TestEndpointClientsWithToken(t *testing.T) {
	c, files, cert := installedClients(t), map[string][]byte{ggufName: tinyLlama()}, tlstest.Valid(t)
	hub := imitationWith(t, modelhubtest.Config{}, files)
	hub.Restrict(exampleModel, modelhubtest.Gated)
	mirror := startEndpointMirror(t, t.TempDir(), hub, "--shared-endpoint-cert", cert.CertFile, "--shared-endpoint-key", cert.KeyFile)
	url := "https://" + mirror.Addr()
	anonymous := append(endpointVariables(url, url), "SSL_CERT_FILE="+cert.CertFile, "REQUESTS_CA_BUNDLE="+cert.CertFile)
	withToken := slices.Concat(anonymous, []string{"HF_TOKEN=" + modelhubtest.Token, "MODELSCOPE_API_TOKEN=" + modelhubtest.Token})
	for _, client := range []realClient{c.earlier, c.present, c.llama, c.modelScope} {
		t.Run(client.name, func(t *testing.T) {
			if !maps.Equal(checksums(client.download(t, withToken...)), checksums(files)) {
				t.Error("with the token, it has got other files")
			}
			home := t.TempDir()
			if err := client.try(t, home, anonymous...); err == nil || len(cachedFiles(t, home)) > 0 {
				t.Errorf("without a token: %v, and %d files", err, len(cachedFiles(t, home)))
			}
		})
	}
}

// TestEndpointClientsShowRefusals: the reason is in a client's last error. For a plain 403, the Python clients would
// advise to check the connection.
func TestEndpointClientsShowRefusals(t *testing.T) {
	c, hub := installedClients(t), imitationWith(t, modelhubtest.Config{}, nil)
	mirror := startEndpointMirror(t, t.TempDir(), hub, "--shared-endpoint-model=hf://Acme/*")
	// llama.cpp logs the reason in another thread, and may exit before that has printed it (llama.cpp, pull 25504).
	for reason, token := range map[string]string{"only over TLS": "hf_" + strings.Repeat("a", 34), "does not serve": ""} {
		for _, client := range []realClient{c.earlier, c.present, c.transformers} {
			err := client.try(t, t.TempDir(), append(mirror.variables(), "HF_TOKEN="+token)...)
			chain := strings.Split(fmt.Sprint(err), "Traceback")
			expectIn(t, chain[len(chain)-1], reason)
		}
	}
}

// TestEndpointClientsKeepNoWrongFile: these clients check no checksum, and continue a broken download with a range. So a
// wrong byte that has reached them would stay in their file, even if the endpoint breaks the connection afterwards.
func TestEndpointClientsKeepNoWrongFile(t *testing.T) {
	c, files := installedClients(t), map[string][]byte{ggufName: tinyLlama()}
	want := checksums(files)
	for _, client := range []realClient{c.earlier, c.present, c.llama} {
		for name, always := range map[string]bool{"once": false, "always": true} {
			t.Run(client.name+"/"+name, func(t *testing.T) {
				var flips atomic.Int64
				var repaired atomic.Bool
				hub := imitationWith(t, modelhubtest.Config{Faults: func(r *http.Request) faults.Fault {
					const wrongByte = 1 << 20
					if repaired.Load() || !sendsByte(r, wrongByte) || flips.Add(1) > 1 && !always {
						return faults.Fault{}
					}
					return faults.Fault{At: wrongByte, Flip: true}.InFile(r)
				}}, files)
				dir, home := t.TempDir(), t.TempDir()
				mirror := startEndpointMirror(t, dir, hub)
				// Each run finds what the earlier ones have left. It may fail.
				run := func(which string) {
					err := client.try(t, home, mirror.variables()...)
					if got := cachedFiles(t, home); (err == nil || len(got) > 0) && !maps.Equal(checksums(got), want) {
						t.Fatalf("%s has left a wrong file: %v", which, err)
					}
				}
				run("the first run")
				run("the second run")
				repaired.Store(true)
				must(t, mirror.Stop(patience))
				mirror = startEndpointMirror(t, dir, hub)
				run("the run after a repair and a restart")
				if !maps.Equal(checksums(client.download(t, mirror.variables()...)), want) {
					t.Error("with an empty cache, the client gets other files")
				}
				if flips.Load() == 0 {
					t.Error("the source has sent no wrong byte")
				}
			})
		}
	}
}

// sendsByte reports whether the imitation's object store answers r with the byte at an offset.
func sendsByte(r *http.Request, offset int64) bool {
	first, last := int64(0), offset
	_, _ = fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-%d", &first, &last) // what the range lacks keeps its value
	return r.Method == http.MethodGet && r.URL.Path == "/lfs" && first <= offset && offset <= last
}
