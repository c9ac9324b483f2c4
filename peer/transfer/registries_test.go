package transfer

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/prefetch"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
)

func TestRegistriesOpen(t *testing.T) {
	upstreams := map[string]Upstream{"reg.example.com": {Host: "reg.internal:5000", PlainHTTP: true}}
	both := Registries{Mirrors: []string{"mirror:7071"}, Upstreams: upstreams}
	const sum = "sha256:0123456789012345678901234567890123456789012345678901234567890123"
	for name, c := range map[string]struct {
		registries Registries
		reference  string
		repos      []string
		tag        string
		err        string
	}{
		"the mirror first":  {both, "reg.example.com/a/b:v1", []string{"mirror:7071/a/b", "reg.internal:5000/a/b"}, "v1", ""},
		"by digest":         {both, "reg.example.com/a/b@" + sum, []string{"mirror:7071/a/b", "reg.internal:5000/a/b"}, sum, ""},
		"without a tag":     {both, "reg.example.com/a/b", []string{"mirror:7071/a/b", "reg.internal:5000/a/b"}, "latest", ""},
		"an unknown one":    {both, "other.example.com/a/b:v1", []string{"mirror:7071/a/b"}, "v1", ""},
		"no mirror":         {Registries{Upstreams: upstreams}, "reg.example.com/a/b:v1", []string{"reg.internal:5000/a/b"}, "v1", ""},
		"neither":           {Registries{Upstreams: upstreams}, "other.example.com/a/b:v1", nil, "", "neither a mirror nor an upstream other.example.com"},
		"nothing":           {both, "", nil, "", "image reference"},
		"a name alone":      {both, "model", nil, "", "image reference"},
		"a way out":         {both, "reg.example.com/../b:v1", nil, "", "image reference"},
		"an odd digest":     {both, "reg.example.com/b@sha256:0", nil, "", "image reference"},
		"two mirrors":       {Registries{Mirrors: []string{"a:1", "b:1"}}, "reg.example.com/a/b:v2", []string{"b:1/a/b", "a:1/a/b"}, "v2", ""},
		"the other first":   {Registries{Mirrors: []string{"a:1", "b:1"}}, "reg.example.com/a/b:v1", []string{"a:1/a/b", "b:1/a/b"}, "v1", ""},
		"an odd mirror":     {Registries{Mirrors: []string{"a b"}}, "reg.example.com/b:1", nil, "", "image reference"},
		"an odd registry":   {Registries{Mirrors: []string{"m:1"}, Upstreams: map[string]Upstream{"r.io": {Host: "a b"}}}, "r.io/b:1", nil, "", "image reference"},
		"a host of its own": {Registries{Upstreams: map[string]Upstream{"localhost:5000": {Host: "localhost:5000"}}}, "localhost:5000/b:1", []string{"localhost:5000/b"}, "1", ""},
	} {
		repos, tag, err := c.registries.Open(c.reference, nil)
		if (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) {
			t.Errorf("%s: error %v, want %q", name, err, c.err)
		}
		var got []string
		for _, repo := range repos {
			got = append(got, repo.Name())
		}
		if !slices.Equal(got, c.repos) || tag != c.tag {
			t.Errorf("%s: %v %q, want %v %q", name, got, tag, c.repos, c.tag)
		}
	}
}

func TestAskUntilAnswered(t *testing.T) {
	repos := make(Repositories, 3)
	for i := range repos {
		repos[i] = new(registry.Repository)
	}
	errs := []error{errors.New("first"), errors.New("second"), errors.New("third")}
	for name, c := range map[string]struct {
		works  int // the first one that does
		calls  int
		cancel int // the call in which the context ends, from 1
	}{
		"the first":       {0, 1, 0},
		"the last":        {2, 3, 0},
		"none":            {3, 3, 0},
		"nobody waits":    {3, 2, 2},
		"late, and works": {1, 2, 2},
	} {
		ctx, cancel := context.WithCancel(wait.Context(t))
		calls := 0
		got, err := AskUntilAnswered(ctx, repos, func(r *registry.Repository) (int, error) {
			i := slices.Index(repos, r)
			if calls++; calls == c.cancel {
				cancel()
			}
			if i < c.works {
				return 99, errs[i]
			}
			return i, nil
		})
		cancel()
		if calls != c.calls {
			t.Errorf("%s: %d calls, want %d", name, calls, c.calls)
		}
		if c.works < calls {
			if got != c.works || err != nil {
				t.Errorf("%s: %d, %v", name, got, err)
			}
			continue
		}
		if got != 0 || err == nil {
			t.Errorf("%s: %d, %v", name, got, err)
		}
		for i, want := range errs {
			if errors.Is(err, want) != (i < c.calls) {
				t.Errorf("%s: the error of repository %d: %v", name, i, err)
			}
		}
	}
}

func TestBlobReader(t *testing.T) {
	r := peertest.NewRegion(t)
	files := map[string][]byte{"a.bin": peertest.ModelFiles(1)["weights/a.safetensors"]}
	layer := r.PushRaw("raw", files).Layers[0]
	desc := ocispec.Descriptor{Digest: layer.Digest, Size: layer.Size}
	body, err := blobReader{r.Open("raw"), desc, 1000}.Range(wait.Context(t), 24, 5000)
	if err != nil {
		t.Fatal(err)
	}
	defer body.Close()
	got, err := io.ReadAll(body)
	if err != nil || string(got) != string(files["a.bin"][1024:6024]) {
		t.Errorf("%d bytes, %v", len(got), err)
	}
}

// TestNobodyToAsk: an empty list of repositories is an error. Otherwise, pieces that nobody sent would count as fetched.
func TestNobodyToAsk(t *testing.T) {
	if _, err := AskUntilAnswered[int](wait.Context(t), nil, nil); !errors.Is(err, ErrClosed) {
		t.Errorf("got %v", err)
	}
}

// TestPrefetchChoosesTheSameMirror: if a controller chose another mirror for a layer than the nodes do, the registry would send
// the layer twice.
func TestPrefetchChoosesTheSameMirror(t *testing.T) {
	asked := make(chan string, 1)
	var nodes Registries
	for range 3 {
		mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			asked <- r.Host
			w.WriteHeader(http.StatusNoContent)
		}))
		t.Cleanup(mirror.Close)
		nodes.Mirrors = append(nodes.Mirrors, mirror.Listener.Addr().String())
	}
	reversed := slices.Clone(nodes.Mirrors)
	slices.Reverse(reversed)
	controller := prefetch.NewClient(reversed, nil)
	for i := range 30 {
		layer := prefetch.Layer{Digest: digest.FromBytes([]byte{byte(i)}), Size: 1}
		if err := controller.Fetch(wait.Context(t), prefetch.Request{Registry: "reg.example.com", Repository: "a/b", Layer: layer}); err != nil {
			t.Fatal(err)
		}
		repos, err := nodes.OpenBlob("reg.example.com/a/b:v1", layer.Digest, nil)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := wait.Receive(t, "a request", asked), repos[0].Reference.Registry; got != want {
			t.Errorf("layer %d went to %s, and nodes ask %s", i, got, want)
		}
		repos.Close()
	}
}
