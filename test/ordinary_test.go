package test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"io"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/oci/pullapi"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// pushOrdinaryImage pushes an image whose layers come from other tools.
func (r *region) pushOrdinaryImage(tag, config string, layers ...ordinaryLayer) ocispec.Descriptor {
	t := r.t
	t.Helper()
	repo := openRepository(t, r.reference(tag))
	push := func(desc ocispec.Descriptor, content io.Reader) ocispec.Descriptor {
		t.Helper()
		if err := repo.Push(wait.Context(t), desc, content); err != nil {
			t.Fatal(err)
		}
		return desc
	}
	m := ocispec.Manifest{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest}
	empty := []byte("{}")
	m.Config = push(ocispec.Descriptor{MediaType: config, Digest: digest.FromBytes(empty), Size: int64(len(empty))}, bytes.NewReader(empty))
	for _, l := range layers {
		f, err := os.Open(l.file)
		if err != nil {
			t.Fatal(err)
		}
		sum, err := digest.FromReader(f)
		if err != nil {
			t.Fatal(err)
		}
		size, err := f.Seek(0, io.SeekCurrent)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.Seek(0, io.SeekStart); err != nil {
			t.Fatal(err)
		}
		m.Layers = append(m.Layers, push(ocispec.Descriptor{
			MediaType: l.mediaType, Digest: sum, Size: size, Annotations: l.annotations,
		}, f))
		f.Close()
	}
	raw, err := json.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	desc := ocispec.Descriptor{MediaType: m.MediaType, Digest: digest.FromBytes(raw), Size: int64(len(raw))}
	if err := repo.PushReference(wait.Context(t), desc, bytes.NewReader(raw), tag); err != nil {
		t.Fatal(err)
	}
	return desc
}

type ordinaryLayer struct {
	mediaType, file string
	annotations     map[string]string
}

// gzipLayer writes a compressed tar with one file of size random bytes, and returns the digest of this file.
func gzipLayer(t *testing.T, at string, size int64) digest.Digest {
	t.Helper()
	f, err := os.Create(at)
	if err != nil {
		t.Fatal(err)
	}
	z, err := gzip.NewWriterLevel(f, gzip.NoCompression) // weights do not compress
	if err != nil {
		t.Fatal(err)
	}
	w := tar.NewWriter(z)
	if err := w.WriteHeader(&tar.Header{Name: "weights/model.bin", Mode: 0o644, Size: size, Typeflag: tar.TypeReg}); err != nil {
		t.Fatal(err)
	}
	sum := digest.SHA256.Digester()
	if _, err := io.CopyN(io.MultiWriter(w, sum.Hash()), rand.NewChaCha8([32]byte{1}), size); err != nil {
		t.Fatal(err)
	}
	for _, c := range []io.Closer{w, z, f} {
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
	}
	return sum.Digest()
}

// wantFirst asks the mirror for the layer in a file, like a further node. The first node to ask reads
// without a swarm until it hears of others, and how much it reads until then depends on the machine.
func (r *region) wantFirst(file string) {
	r.t.Helper()
	layer, err := os.Open(file)
	must(r.t, err)
	defer layer.Close()
	sum, err := digest.FromReader(layer)
	must(r.t, err)
	bundle, err := r.Bundle(r.t.Context(), "node/first")
	must(r.t, err)
	cfg := registry.Config{TLS: bundle.Client(certs.Mirror), Namespace: r.upstream.host}
	repo, err := registry.Open(r.Mirror.Listen+"/models/m", cfg)
	must(r.t, err)
	defer repo.Close()
	query := url.Values{"from": {"0"}, pullapi.AloneParameter: {pullapi.AloneAsk}}
	_, err = repo.Extension(wait.Context(r.t), "_shoal/segments/"+sum.String(), query, 1<<10)
	must(r.t, err)
}

// Three nodes get an image with a gzip layer, as docker pushes it, from a registry with a slow uplink. The mirror sends it once.
// SHOAL_TEST_LAYER_MIB and SHOAL_TEST_UPLINK_MIB set the size of the layer, and the rate of the uplink per second.
func TestOrdinaryLayerOverASlowUplink(t *testing.T) {
	t.Parallel()
	mib, uplink := tier.Pick[int64](40, 320), tier.Pick[int64](16, 64)
	for name, v := range map[string]*int64{"SHOAL_TEST_LAYER_MIB": &mib, "SHOAL_TEST_UPLINK_MIB": &uplink} {
		if s := os.Getenv(name); s != "" {
			n, err := strconv.ParseInt(s, 10, 64)
			if err != nil {
				t.Fatal(err)
			}
			*v = n
		}
	}
	r := newPatientRegion(t, 3, func(c *registryserver.Config) { c.UplinkBytesPerSecond = uplink << 20 })
	layer := filepath.Join(t.TempDir(), "layer")
	want := gzipLayer(t, layer, mib<<20)
	info, err := os.Stat(layer)
	if err != nil {
		t.Fatal(err)
	}
	desc := r.pushOrdinaryImage("docker", "application/vnd.docker.container.image.v1+json",
		ordinaryLayer{mediaType: "application/vnd.docker.image.rootfs.diff.tar.gzip", file: layer})
	began := time.Now()
	r.wantFirst(layer)
	r.setDesired("docker")
	for _, n := range r.Nodes {
		r.until(n.Name+" has the layer", func() bool { return r.report(n, "docker").Bytes >= info.Size() })
	}
	moved := time.Since(began)
	for _, n := range r.Nodes {
		m := r.awaitReady(n, "docker")
		if m.Bytes != info.Size() {
			t.Errorf("%s has %d bytes of %d", n.Name, m.Bytes, info.Size())
		}
	}
	took := time.Since(began)
	bound := time.Duration(float64(info.Size()) / float64(uplink<<20) * float64(time.Second))
	t.Logf("%d bytes over %d MiB/s, size/uplink is %.1f s: the last of 3 nodes has the layer after %.1f s (%.2f), and the unpacked tree after %.1f s",
		info.Size(), uplink, bound.Seconds(), moved.Seconds(), moved.Seconds()/bound.Seconds(), took.Seconds())
	checkCopies(t, "the mirror sent", r.mirrorSent(), info.Size(), 105)
	for _, n := range r.Nodes {
		f, err := os.Open(filepath.Join(n.Dir, "models", desc.Digest.Encoded(), "weights", "model.bin"))
		if err != nil {
			t.Fatal(err)
		}
		got, err := digest.FromReader(f)
		f.Close()
		if err != nil || got != want {
			t.Errorf("%s: the file is %s, %v; want %s", n.Name, got, err, want)
		}
	}
}

// A raw layer of a ModelPack artifact is a file of the model, so the disk has only one copy of it.
func TestModelPackArtifact(t *testing.T) {
	t.Parallel()
	r := newRegion(t, 2)
	dir := t.TempDir()
	files := map[string][]byte{"weights/a.bin": make([]byte, 9<<20), "config.json": []byte("{}")}
	_, _ = rand.NewChaCha8([32]byte{2}).Read(files["weights/a.bin"]) // never fails
	var layers []ordinaryLayer
	for name, b := range files {
		at := filepath.Join(dir, filepath.Base(name))
		writeFile(t, at, b)
		layers = append(layers, ordinaryLayer{
			"application/vnd.cncf.model.weight.v1.raw", at, map[string]string{"org.cncf.model.filepath": name},
		})
	}
	desc := r.pushOrdinaryImage("modctl", "application/vnd.cncf.model.config.v1+json", layers...)
	r.setDesired("modctl")
	for _, n := range r.Nodes {
		m := r.awaitReady(n, "modctl")
		checkTree(t, filepath.Join(n.Dir, "models", desc.Digest.Encoded()), files)
		if got := diskUse(t, n.Dir); got > m.Total*101/100+256<<10 {
			t.Errorf("%s uses %d bytes of disk for %d", n.Name, got, m.Total)
		}
	}
}
