package test

import (
	"fmt"
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/wire"
)

// layerStage runs the commands of docs/one-layer.md in a region with two nodes. The content of the files is always the same, and so are
// all digests.
func layerStage(t *testing.T) *stage {
	const reference = "registry.example.com/models/qwen3-8b:v1"
	oss := osstest.New(osstest.Config{Keys: map[string]osstest.Key{"id": {Secret: "secret"}}})
	bucket := httptest.NewServer(oss)
	t.Cleanup(bucket.Close)
	oss.Put("models-poc", "qwen3-8b/v1/model.safetensors", osstest.Bytes(safetensors(0, 20<<20)))
	oss.Put("models-poc", "qwen3-8b/v1/config.json", osstest.Bytes([]byte(`{"model_type": "qwen3"}`)))

	r := newEmptyRegion(t)
	r.start(r.NewMirror("mirror", "--upstream", "registry.example.com=http://"+r.upstream.host))
	r.startTracker()
	r.addNode()
	r.addNode()

	return &stage{
		dir: r.Dir, env: []string{"OSS_ACCESS_KEY_ID=id", "OSS_ACCESS_KEY_SECRET=secret"},
		command: strings.NewReplacer(
			"registry.example.com", r.upstream.host,
			"--oss-region", "--oss-endpoint "+bucket.URL+" --oss-insecure --oss-region",
			"https://10.0.0.1:7070", r.Tracker.URL(),
			"certs/controller", r.issue("controller"),
			"/var/lib/shoal", r.Nodes[0].Dir,
		),
		output: strings.NewReplacer(r.upstream.host, "registry.example.com", r.Nodes[0].Dir, "/var/lib/shoal"),
		enter: func(string) { // the nodes have the model
			desired := wire.Desired{Models: []wire.DesiredModel{{Name: "qwen3-8b", Reference: reference, AllNodes: true}}}
			if err := r.Control.SetDesired(t.Context(), desired); err != nil {
				t.Fatal(err)
			}
			for _, n := range r.Nodes {
				r.awaitReady(n, "qwen3-8b")
			}
			complete := regexp.MustCompile(`"blob is complete".*"bytes":\d{8}`) // only the weights are that large
			wait.For(t, "the mirror's check of the layer", func() bool { return complete.MatchString(r.Mirror.Log()) })
			for _, d := range append([]*daemon{r.Mirror, r.Tracker}, r.Nodes...) {
				if err := os.WriteFile(r.Path(d.Name+".log"), []byte(d.Log()), 0o600); err != nil {
					t.Fatal(err)
				}
			}
		},
	}
}

// safetensors returns a valid file of size bytes with one random tensor.
func safetensors(seed byte, size int) []byte {
	const header = 120
	file := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(file) // it never fails
	copy(file, []byte{header, 0, 0, 0, 0, 0, 0, 0})
	tensor := fmt.Sprintf(`{"t":{"dtype":"U8","shape":[%d],"data_offsets":[0,%[1]d]}}`, size-8-header)
	copy(file[8:], fmt.Sprintf("%-*s", header, tensor))
	return file
}
