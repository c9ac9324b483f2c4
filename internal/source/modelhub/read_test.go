package modelhub

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestRequestsOfAPush counts all requests to the hub, and the bytes that the check adds.
func TestRequestsOfAPush(t *testing.T) {
	const header = `{"t":{"data_offsets":[0,20000]}}`
	head := append(binary.LittleEndian.AppendUint64(nil, uint64(len(header))), header...)
	b, repo := newBed(t, 0), newRepository(t)
	for path, tc := range map[string]struct {
		content         []byte
		requests, extra int
	}{
		"w.safetensors":       {append(head, noise(1, 20_000)...), 1, len(head)},
		"tokenizer.json":      {noise(2, 20_000), 2, 0},
		"like-a-pointer.json": {noise(3, 150), 2, 0},
		"w.bin.index.json":    {[]byte("{}" + strings.Repeat(" ", 5000)), 2, 0},
	} {
		alone := b.commitWithWeights(path, tc.content)
		before := b.Requests()["Hugging Face"] + 2 // for the list
		if _, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: b.open(t, "Hugging Face", alone), Target: repo, Tag: path}); err != nil {
			t.Fatal(err)
		}
		requests, extra := int(b.Requests()["Hugging Face"]-before), int(b.Sent(path))-len(tc.content)
		if requests != tc.requests || extra != tc.extra {
			t.Errorf("%s: %d requests and %d extra bytes, want %d and %d", path, requests, extra, tc.requests, tc.extra)
		}
	}
}

func TestRangesShareANewURL(t *testing.T) {
	b := newBed(t, 0)
	b.Commit(name, map[string][]byte{"w.bin": noise(1, 9000)})
	s := b.open(t, "Hugging Face")
	if _, err := listAndRead(t, s, "w.bin"); err != nil {
		t.Fatal(err)
	}
	b.Expire()
	if _, err := readAll(wait.Context(t), s, "w.bin", 0); err != nil || b.Requests()["Hugging Face"] != 2+2 {
		t.Errorf("%v after %v", err, b.Requests())
	}
}

func TestStreamResumes(t *testing.T) {
	each(t, func(t *testing.T, b *bed, kind string) {
		content := noise(1, 9000)
		alone := b.commitWithWeights("f.json", content)
		for _, fault := range []faults.Fault{{At: 1000, Cut: true}, {At: 5000, Wait: make(chan struct{})}} {
			b.set("f.json", forever, fault)
			s := b.open(t, kind, alone, func(c *Config) { c.Stall = 300 * time.Millisecond })
			if got, err := listAndRead(t, s, "f.json"); err != nil || !bytes.Equal(got, content) {
				t.Errorf("read %d bytes, %v", len(got), err)
			}
			if got, err := readAll(wait.Context(t), s, "f.json", 8000); err != nil || !bytes.Equal(got, content[8000:]) {
				t.Errorf("read %d bytes of the end, %v", len(got), err)
			}
		}
	})
}

// inMemory is a server without a network, for testing/synctest.
type inMemory http.HandlerFunc

func (serve inMemory) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	serve(w, r)
	return w.Result(), nil
}

// serveRenamed serves a model with the file f, which was renamed from a/old to a/new.
func serveRenamed(w http.ResponseWriter, r *http.Request) {
	switch at := r.URL.Path; {
	case strings.HasPrefix(at, "/api/models/a/old/"):
		http.Redirect(w, r, strings.Replace(at, "old", "new", 1), http.StatusTemporaryRedirect)
	case strings.Contains(at, "/revision/"):
		fmt.Fprintf(w, `{"id": "a/new", "sha": "%040d"}`, 1)
	case strings.Contains(at, "/tree/"):
		fmt.Fprint(w, `[{"type": "file", "path": "f", "size": 1}]`)
	case strings.HasPrefix(at, "/a/new/resolve/"):
		fmt.Fprint(w, "x")
	}
}

func TestRateWindowIsWaitedOut(t *testing.T) {
	for _, tellsTime := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			policy := retry.Policy{Tries: 3, Base: time.Second, Max: time.Second}
			s, err := HuggingFace(Config{Model: "a/old", Endpoint: "hub.invalid", Options: remote.Options{Retry: policy}})
			if err != nil {
				t.Fatal(err)
			}
			end := time.Now().Add(5 * time.Minute)
			s.client.Transport = inMemory(func(w http.ResponseWriter, r *http.Request) {
				if !strings.Contains(r.URL.Path, "/resolve/") || time.Now().After(end) {
					serveRenamed(w, r)
					return
				}
				if tellsTime {
					w.Header().Set("RateLimit", fmt.Sprintf(`"resolvers";r=0;t=%d`, time.Until(end)/time.Second))
				}
				w.WriteHeader(http.StatusTooManyRequests)
			})
			if got, err := listAndRead(t, s, "f"); string(got) != "x" || time.Since(end) > time.Second {
				t.Errorf("%q, %v, %v after the window", got, err, time.Since(end))
			}
		})
	}
}

func TestRegionOfModelScope(t *testing.T) {
	t.Setenv("MODELSCOPE_DOWNLOAD_INTRA_CLOUD_REGION", "cn-hangzhou")
	each(t, func(t *testing.T, b *bed, kind string) {
		b.Commit(name, map[string][]byte{"w.bin": {1}})
		watch := func(r *http.Request) faults.Fault {
			if got := r.Header.Get("X-Aliyun-Region-Id"); (got == "cn-hangzhou") != ("http://"+r.Host == b.ModelScope) {
				t.Errorf("%s got the region %q", r.URL, got)
			}
			return faults.Fault{}
		}
		b.fault.Store(&watch)
		if _, err := listAndRead(t, b.open(t, kind), "w.bin"); err != nil {
			t.Error(err)
		}
	})
}
