package test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/testkit/probe"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

// pullPath connects to the endpoint of a node like containerd does.
type pullPath struct {
	client *http.Client
	url    string // of the endpoint
}

// containerdPath waits until the node has written its hosts.toml, and connects as this file says.
func (r *region) containerdPath(config string) pullPath {
	r.t.Helper()
	file := filepath.Join(config, r.upstream.host, "hosts.toml")
	r.until("the node has written hosts.toml", func() bool { _, err := os.Stat(file); return err == nil })
	url, transport, err := regiontest.ReadHosts(file)
	must(r.t, err)
	r.t.Cleanup(transport.CloseIdleConnections)
	return pullPath{&http.Client{Transport: transport, Timeout: hangTime}, url}
}

// read copies n bytes of a blob, starting at off, to w.
func (p pullPath) read(ctx context.Context, w io.Writer, registry, repository string, d digest.Digest, off, n int64) error {
	url := fmt.Sprintf("%s/v2/%s/blobs/%s?ns=%s", p.url, repository, d, registry)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return err
	}
	req.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", off, off+n-1))
	resp, err := p.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusPartialContent {
		body, _ := io.ReadAll(io.LimitReader(resp.Body, 1000)) // the status is enough for the error
		return fmt.Errorf("%s: %s", resp.Status, body)
	}
	got, err := io.Copy(w, resp.Body)
	if err == nil && got != n {
		err = fmt.Errorf("%d of %d bytes", got, n)
	}
	return err
}

// containerdFlags returns the flags with which a node serves the images of the registry to containerd.
func (r *region) containerdFlags(config string) []string {
	return []string{"--containerd-config", config, "--containerd-registry", r.upstream.host, "--containerd-listen", "127.0.0.1:0"}
}

// pushBlob pushes an ordinary image with one layer of size random bytes, and returns the digest of the layer. Another seed results in
// other bytes.
func (r *region) pushBlob(tag string, size int64, seed ...byte) digest.Digest {
	r.t.Helper()
	file := filepath.Join(r.t.TempDir(), "layer")
	f, err := os.Create(file)
	if err != nil {
		r.t.Fatal(err)
	}
	sum := digest.SHA256.Digester()
	var from [32]byte
	copy(from[:], seed)
	if _, err := io.CopyN(io.MultiWriter(f, sum.Hash()), rand.NewChaCha8(from), size); err != nil {
		r.t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		r.t.Fatal(err)
	}
	r.pushOrdinaryImage(tag, "application/vnd.oci.image.config.v1+json", ordinaryLayer{mediaType: "application/vnd.oci.image.layer.v1.tar", file: file})
	return sum.Digest()
}

// When 200 clients read ranges of a blob that the node does not have, the node downloads it once. SHOAL_TEST_READERS_MIB sets the
// size of the blob.
func TestManyReadersOfOneBlob(t *testing.T) {
	t.Parallel()
	const readers = 200
	mib := tier.Pick[int64](25, 100)
	if s := os.Getenv("SHOAL_TEST_READERS_MIB"); s != "" {
		var err error
		if mib, err = strconv.ParseInt(s, 10, 64); err != nil {
			t.Fatal(err)
		}
	}
	size := mib << 20
	r := newRegion(t, 0)
	config := r.Path("certs.d")
	node := r.addNode(r.containerdFlags(config)...)
	d := r.pushBlob("cold", size)
	before := r.metric(r.Mirror, "shoal_mirror_sent_bytes_total")
	path := r.containerdPath(config)
	path.client.Transport.(*http.Transport).MaxIdleConnsPerHost = readers

	// Each client reads another part, and one more reads the whole blob.
	part := (size + readers - 1) / readers
	parts := make([][]byte, readers)
	group, ctx := errgroup.WithContext(t.Context())
	for i := range readers {
		group.Go(func() error {
			off := int64(i) * part
			n := min(part, size-off)
			out := bytes.NewBuffer(make([]byte, 0, n+bytes.MinRead))
			if err := path.read(ctx, out, r.upstream.host, "models/m", d, off, n); err != nil {
				return fmt.Errorf("reader %d: %w", i, err)
			}
			parts[i] = out.Bytes()
			return nil
		})
	}
	whole := sha256.New()
	group.Go(func() error { return path.read(ctx, whole, r.upstream.host, "models/m", d, 0, size) })
	if err := group.Wait(); err != nil {
		t.Fatal(err)
	}
	sum := sha256.New()
	for _, p := range parts {
		sum.Write(p)
	}
	for what, got := range map[string][]byte{"the parts": sum.Sum(nil), "the whole": whole.Sum(nil)} {
		if hex.EncodeToString(got) != d.Encoded() {
			t.Errorf("%s: the bytes do not match the digest", what)
		}
	}
	sent := r.metric(r.Mirror, "shoal_mirror_sent_bytes_total") - before
	anon, err := probe.AnonymousMemory(node.Pid())
	must(t, err)
	t.Logf("%d readers of %d MiB: the mirror sent %.3f copies, the node has %d MiB of anonymous memory", readers, mib, float64(sent)/float64(size), anon>>20)
	if sent > size*105/100 {
		t.Errorf("the mirror sent %d bytes of %d", sent, size)
	}
	// The node has the blob, but does not give it to a client that asks for another repository.
	if err := path.read(t.Context(), io.Discard, r.upstream.host, "models/other", d, 0, 10); err == nil || !strings.Contains(err.Error(), "404") {
		t.Errorf("through a repository that lacks the blob: %v", err)
	}
	if anon > 250<<20 {
		t.Errorf("the node has %d MiB of anonymous memory", anon>>20)
	}
}

// A node that was killed while it served a blob serves the complete blob after a restart.
func TestNodeKilledInMidBlob(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r := newRegion(t, 0, func(c *registryserver.Config) { c.UplinkBytesPerSecond = 16 << 20 })
	config := r.Path("certs.d")
	node := r.addNode(r.containerdFlags(config)...)
	const size = 24 << 20
	d := r.pushBlob("slow", size)
	path := r.containerdPath(config)
	if err := path.read(t.Context(), io.Discard, r.upstream.host, "models/m", d, 0, 5<<20); err != nil {
		t.Fatal(err)
	}
	r.kill(node)
	if err := path.read(t.Context(), io.Discard, r.upstream.host, "models/m", d, 0, size); err == nil {
		t.Error("a killed node answers")
	}
	r.start(node)
	sum := sha256.New()
	r.until("the node serves again", func() bool {
		sum.Reset()
		return r.containerdPath(config).read(t.Context(), sum, r.upstream.host, "models/m", d, 0, size) == nil
	})
	if got := hex.EncodeToString(sum.Sum(nil)); got != d.Encoded() {
		t.Errorf("the blob came as %s", got)
	}
}
