package oss

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"testing"
	"time"

	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/model/weights"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/bucket"
	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// newRepository returns a repository of a registry on loopback.
func newRepository(t *testing.T) *registry.Repository {
	t.Helper()
	server, err := registryserver.New(registryserver.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	done := make(chan error, 1)
	go func() { done <- server.Run(ctx) }()
	repo, err := registry.Open(server.Addr().String()+"/models/m", registry.Config{
		PlainHTTP: true, Credential: auth.StaticCredential("", auth.EmptyCredential),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		repo.Close()
		cancel()
		if err := wait.Receive(t, "the server stops", done); err != nil {
			t.Error(err)
		}
	})
	return repo
}

var shardSize = tier.Pick(3<<20, 17<<20)

// shards returns a model with small files and four shards, each of which becomes its own layer.
func shards() map[string][]byte {
	files := map[string][]byte{"config.json": []byte("{}"), "sub/tokenizer.json": buckettest.Noise(9, 5000), "empty": {}}
	for i := range byte(4) {
		files[fmt.Sprintf("%d/model.safetensors", i)] = buckettest.Noise(i, shardSize+int(i))
	}
	return files
}

func (b *bed) upload(dir string, files map[string][]byte) {
	for name, content := range files {
		b.Put(models, dir+"/"+name, osstest.Bytes(content))
	}
}

// sentOf returns how many bytes of each object in dir were sent, besides those for one check.
func (b *bed) sentOf(dir string, files map[string][]byte) map[string]int64 {
	sent := map[string]int64{}
	for name := range files {
		n := b.Sent(models, dir+"/"+name)
		if weights.HasHeader(name) {
			n -= weights.ProbeBytes
		}
		if n > 0 {
			sent[name] = n
		}
	}
	return sent
}

// large sets the range options to their defaults.
func large(c *Config) { c.ReadAhead, c.RangeBytes = 0, 0 }

func checkPulled(t *testing.T, repo *registry.Repository, tag string, files map[string][]byte) {
	t.Helper()
	out := filepath.Join(t.TempDir(), "out")
	pulled, err := publish.Pull(wait.Context(t), repo, tag, out, publish.PullConfig{})
	if err != nil {
		t.Fatal(err)
	}
	if pulled.Files != len(files) {
		t.Errorf("%d files pulled of %d", pulled.Files, len(files))
	}
	for name, want := range files {
		got, err := os.ReadFile(filepath.Join(out, name))
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s is not what was in the bucket: %v", name, err)
		}
	}
}

// TestPackVersions packs two versions of a model, the second one without saved state. Then only the
// changed shard is read, and only once.
func TestPackVersions(t *testing.T) {
	b := newBed(t)
	repo := newRepository(t)
	first := shards()
	b.upload("m/v1", first)
	if _, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: b.open(t, large), Target: repo, Tag: "v1"}); err != nil {
		t.Fatal(err)
	}
	for name, n := range b.sentOf("m/v1", first) {
		if n != int64(len(first[name])) {
			t.Errorf("%s: %d bytes sent of %d", name, n, len(first[name]))
		}
	}
	checkPulled(t, repo, "v1", first)

	second := maps.Clone(first)
	second["2/model.safetensors"] = buckettest.Noise(102, shardSize+2)
	b.upload("m/v2", second)
	v2 := func(c *Config) { c.Path = "m/v2" }
	result, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: b.open(t, large, v2), Target: repo, Tag: "v2"})
	if err != nil {
		t.Fatal(err)
	}
	sent := b.sentOf("m/v2", second)
	if len(sent) != 1 || sent["2/model.safetensors"] != int64(len(second["2/model.safetensors"])) {
		t.Errorf("sent for the second version: %v", sent)
	}
	if changed := int64(len(second["2/model.safetensors"])); result.BytesRead != changed || result.BytesSent > changed+100<<10 {
		t.Errorf("%d bytes read and %d sent for a shard of %d", result.BytesRead, result.BytesSent, changed)
	}
	checkPulled(t, repo, "v2", second)

	again, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: b.open(t, large, v2), Target: repo, Tag: "v2"})
	if err != nil || again.BytesRead != 0 || again.Image.Index.Digest != result.Image.Index.Digest {
		t.Errorf("the same model again: %+v, %v", again, err)
	}
}

// TestPackResumes interrupts a pack in the middle of an object. As after a kill, the next call
// knows only what is on the disk.
func TestPackResumes(t *testing.T) {
	tier.Long(t)
	const size = 64 << 20
	b := newBed(t)
	repo := newRepository(t)
	files := map[string][]byte{"big.bin": buckettest.Noise(1, size)}
	b.upload("m/v1", files)
	state := t.TempDir()
	ctx, cancel := context.WithCancel(wait.Context(t))
	defer cancel()
	_, err := publish.Pack(ctx, publish.PackConfig{Source: b.open(t, large), Target: repo, Tag: "v1", StateDir: state, Progress: func(p publish.Progress) {
		if p.Done >= size/2 {
			cancel()
		}
	}})
	if !errors.Is(err, context.Canceled) {
		t.Fatalf("a pack that was stopped: %v", err)
	}
	before := b.Sent(models, "m/v1/big.bin")
	if _, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: b.open(t, large), Target: repo, Tag: "v1", StateDir: state}); err != nil {
		t.Fatal(err)
	}
	// The progress of the last chunk may not have been saved.
	if sent := b.Sent(models, "m/v1/big.bin") - before; sent > size/2+8<<20 {
		t.Errorf("%d bytes of %d were read again", sent, size)
	}
	checkPulled(t, repo, "v1", files)
}

// TestPackOverFaults adds faults to the reads of one shard. The error names the reason, and no tag
// is written.
func TestPackOverFaults(t *testing.T) {
	const shard = "v1%2Fmodel-2.safetensors"
	files := map[string][]byte{"config.json": []byte("{}"), "model-2.safetensors": buckettest.Noise(2, 17<<20+2)}
	config, object := osstest.Bytes(files["config.json"]), osstest.Bytes(files["model-2.safetensors"])
	for name, tc := range map[string]struct {
		fault func(*bed) func(*http.Request) osstest.Fault
		check func(error) bool // nil if Pack succeeds
	}{
		"bodies break off for a while": {fault: func(*bed) func(*http.Request) osstest.Fault {
			return buckettest.Only("GET", "safetensors", 12, osstest.Fault{Fault: faults.Fault{At: 1 << 20, Cut: true}})
		}},
		"503 for a while": {fault: func(*bed) func(*http.Request) osstest.Fault {
			return buckettest.Only("GET", shard, 3, buckettest.Refuse(503, ""))
		}},
		"bodies break off": {
			func(*bed) func(*http.Request) osstest.Fault {
				return buckettest.Only("GET", shard, buckettest.Forever, osstest.Fault{Fault: faults.Fault{At: 100, Cut: true}})
			},
			func(err error) bool { return errors.Is(err, io.ErrUnexpectedEOF) },
		},
		"500 for ever": {
			func(*bed) func(*http.Request) osstest.Fault {
				return buckettest.Only("GET", shard, buckettest.Forever, buckettest.Refuse(500, ""))
			},
			func(err error) bool {
				refused, ok := errors.AsType[*bucket.Error](err)
				return ok && refused.Status == 500 && refused.Tries == 4
			},
		},
		"a wrong byte": {
			func(*bed) func(*http.Request) osstest.Fault {
				// The first request is for the header.
				return buckettest.Only("GET", shard, 2, osstest.Fault{Fault: faults.Fault{At: 1000, Flip: true}})
			},
			func(err error) bool {
				wrong, ok := errors.AsType[*publish.ChecksumError](err)
				return ok && wrong.Path == "model-2.safetensors" && wrong.Scheme == "crc64-ecma"
			},
		},
		"changed under way": {
			func(b *bed) func(*http.Request) osstest.Fault {
				var seen atomic.Int64
				return func(r *http.Request) osstest.Fault {
					if r.Method == "GET" && r.URL.Path == "/"+models+"/m/v1/model-2.safetensors" && seen.Add(1) == 3 {
						b.Put(models, "m/v1/model-2.safetensors", osstest.Bytes(buckettest.Noise(77, 17<<20+2)))
					}
					return osstest.Fault{}
				}
			},
			func(err error) bool { return errors.Is(err, source.ErrChanged) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBed(t)
			b.Put(models, "m/v1/config.json", config)
			b.Put(models, "m/v1/model-2.safetensors", object)
			b.faults.Set(tc.fault(b))
			repo := newRepository(t)
			state := t.TempDir()
			pack := func() error {
				_, err := publish.Pack(wait.Context(t), publish.PackConfig{Source: b.open(t, large), Target: repo, Tag: "v1", StateDir: state})
				return err
			}
			err := pack()
			if tc.check == nil {
				if err != nil {
					t.Fatal(err)
				}
				checkPulled(t, repo, "v1", files)
				return
			}
			if !tc.check(err) {
				t.Errorf("error %v", err)
			}
			buckettest.Explained(t, err, "oss://models/m/v1/", b.url, "model-2.safetensors")
			if _, err := repo.Resolve(wait.Context(t), "v1"); !errors.Is(err, errdef.ErrNotFound) {
				t.Errorf("a failed pack left a tag: %v", err)
			}
			// Without the fault, the next pack succeeds.
			b.faults.Set(func(*http.Request) osstest.Fault { return osstest.Fault{} })
			b.Put(models, "m/v1/model-2.safetensors", object)
			if err := pack(); err != nil {
				t.Error(err)
			}
		})
	}
}

// zeros is content that takes no memory.
type zeros struct{}

func (zeros) ReadAt(p []byte, _ int64) (int, error) {
	clear(p)
	return len(p), nil
}

// TestPackMemory checks that the memory does not grow with the size of the object. It fixes the number of ranges, which
// otherwise follows the speed of the machine.
func TestPackMemory(t *testing.T) {
	tier.Long(t)
	defer debug.SetGCPercent(debug.SetGCPercent(100)) // make raises it
	if testing.Short() {
		t.Skip("the race detector has a heap of its own: run make test-long")
	}
	const size = 192 << 20
	b := newBed(t)
	o, err := osstest.NewObject(zeros{}, size)
	if err != nil {
		t.Fatal(err)
	}
	b.Put(models, "m/v1/big.bin", o)
	repo := newRepository(t)
	runtime.GC()
	var before runtime.MemStats
	runtime.ReadMemStats(&before)
	var peak atomic.Uint64
	_, err = publish.Pack(wait.Context(t), publish.PackConfig{
		Source: b.open(t, large, func(c *Config) { c.Retry, c.Stall, c.ReadAhead = retry.Default(), time.Minute, 4 }),
		Target: repo, Tag: "v1",
		Progress: func(publish.Progress) {
			var now runtime.MemStats
			runtime.ReadMemStats(&now)
			peak.Store(max(peak.Load(), now.HeapInuse))
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	if grown := int64(peak.Load()) - int64(before.HeapInuse); grown > 96<<20 {
		t.Errorf("the heap grew by %d MiB", grown>>20)
	}
	if sent := b.Sent(models, "m/v1/big.bin"); sent != size {
		t.Errorf("%d bytes sent of %d", sent, size)
	}
}

// Releases have taken links and empty weights for files. Their images must stay restorable.
func TestLostImageWithLink(t *testing.T) {
	b := newBed(t)
	b.Put(models, "m/v1/model.safetensors", osstest.Bytes(nil))
	pack := func(cfg publish.PackConfig) (*publish.PackResult, error) {
		cfg.Source, cfg.Target = b.open(t, func(*Config) {}), newRepository(t)
		cfg.Tag, cfg.AllowIncomplete = "v1", true
		return publish.Pack(wait.Context(t), cfg)
	}
	first, err := pack(publish.PackConfig{})
	if err != nil {
		t.Fatal(err)
	}
	b.Mark("m/v1/model.safetensors", buckettest.Marks{Metadata: map[string]string{"mode": "41471"}})
	_, err = pack(publish.PackConfig{})
	buckettest.Explained(t, err, "symbolic link")
	if _, err := pack(publish.PackConfig{Expect: first.Image.Digest()}); err != nil {
		t.Error(err)
	}
}
