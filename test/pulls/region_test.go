package pulls

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/registry/remote"

	"github.com/shoal-project/shoal/internal/testkit/disktest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/scratch"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

const (
	registryName = "any.registry.test"
	// directHeader marks the requests that containerd sends to the registry itself.
	directHeader = "Direct"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// region is a containerd with Shoal's real programs. Both containerd and the mirror reach the registry.
type region struct {
	*regiontest.Region
	t          *testing.T
	registry   *registryserver.Server
	containerd *node
	peer       *regiontest.Daemon
	// forMirror changes the registry's answers to the mirror.
	forMirror atomic.Pointer[func(*http.Request) registryserver.Fault]
	// directBlobs counts containerd's own requests for blobs.
	directBlobs atomic.Int64
}

// newBareRegion starts only the registry.
func newBareRegion(t *testing.T) *region {
	t.Helper()
	r := &region{t: t, Region: &regiontest.Region{Shoal: os.Getenv("SHOAL"), Dir: t.TempDir()}}
	var stop func() error
	var err error
	r.registry, stop, err = regiontest.StartRegistry(context.WithoutCancel(t.Context()), registryserver.Config{Dir: scratch.Dir(t), Faults: r.fault})
	must(t, err)
	t.Cleanup(func() { must(t, stop()) })
	return r
}

// newRegion starts registry, containerd and tracker. settings are further tables of containerd's configuration.
func newRegion(t *testing.T, containerd string, settings ...string) *region {
	t.Helper()
	r := newBareRegion(t)
	front := startFront(t, &httputil.ReverseProxy{Rewrite: func(p *httputil.ProxyRequest) {
		p.SetURL(&url.URL{Scheme: "http", Host: r.registry.Addr().String()})
		p.Out.Header.Set(directHeader, "1")
	}})
	r.containerd = startNode(t, containerd, front.proxy, map[string]string{
		configFile: "version = 2\n" + oldTable + oneDir + strings.Join(settings, ""), first + registryName + "/ca.crt": front.cert,
	})
	// The peers reach the registry in the same way as containerd.
	r.Place.Command = func(args ...string) *exec.Cmd {
		cmd := exec.CommandContext(context.WithoutCancel(t.Context()), args[0], args[1:]...)
		cmd.Env = []string{"HOME=" + r.Dir, "HTTPS_PROXY=" + front.proxy, "SSL_CERT_FILE=" + r.containerd.root + first + registryName + "/ca.crt"}
		return cmd
	}
	t.Cleanup(r.Close)
	must(t, r.StartTracker(t.Context()))
	return r
}

func (r *region) fault(req *http.Request) registryserver.Fault {
	fault := r.forMirror.Load()
	if isDirect := req.Header.Get(directHeader) != ""; isDirect && strings.Contains(req.URL.Path, "/blobs/") {
		r.directBlobs.Add(1)
	} else if !isDirect && fault != nil {
		return (*fault)(req)
	}
	return registryserver.Fault{}
}

// start starts the mirror and containerd's peer.
func (r *region) start() {
	r.t.Helper()
	upstream := "--upstream=" + registryName + "=http://" + r.registry.Addr().String()
	r.run(r.NewMirror("mirror", upstream, "--keep-free=0"))
	r.peer = r.addPeer("peer", r.containerd.root)
}

func (r *region) run(d *regiontest.Daemon) *regiontest.Daemon {
	r.t.Helper()
	must(r.t, d.Start(r.t.Context()))
	r.t.Cleanup(func() {
		if r.t.Failed() {
			r.t.Logf("%s:\n%s", d.Name, d.LastLines())
		}
	})
	return d
}

// startPeer starts a peer that configures the containerd below root.
func (r *region) startPeer(name, root string, flags ...string) *regiontest.Daemon {
	r.t.Helper()
	return r.run(r.NewNode(name, append(flags, regiontest.NoYield, "--keep-free=0", "--containerd-listen=127.0.0.1:0",
		"--containerd-config", root+first, "--containerd-toml", root+configFile, "--containerd-root", root+"/root")...))
}

// addPeer is startPeer for only registryName, and waits until containerd is configured.
func (r *region) addPeer(name, root string) *regiontest.Daemon {
	r.t.Helper()
	d := r.startPeer(name, root, "--containerd-registry", registryName)
	wait.Until(r.t, func() error { _, err := os.Stat(root + first + registryName + "/hosts.toml"); return err })
	return d
}

// addNeighbour starts a second peer, and lets it fetch a blob until the test ends.
func (r *region) addNeighbour(blob digest.Digest) *regiontest.Daemon {
	r.t.Helper()
	root := r.t.TempDir()
	neighbour := r.addPeer("neighbour", root)
	address, transport, err := regiontest.ReadHosts(root + first + registryName + "/hosts.toml")
	must(r.t, err)
	req, err := http.NewRequestWithContext(r.t.Context(), http.MethodGet, fmt.Sprint(address, "/v2/app/blobs/", blob, "?ns=", registryName), http.NoBody)
	must(r.t, err)
	var reading sync.WaitGroup
	r.t.Cleanup(reading.Wait)
	reading.Go(func() {
		if resp, err := transport.RoundTrip(req); err == nil { // the test may end this peer
			_, _ = io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
		}
	})
	return neighbour
}

// addDisk gives the daemon of this name a disk of its own. Few of its writes can wait in memory.
func (r *region) addDisk(name string) *disktest.Disk {
	r.t.Helper()
	device := os.Getenv("SHOAL_TEST_DISK")
	if device == "" {
		r.t.Skip("run make test-pulls")
	}
	d, err := disktest.New(context.WithoutCancel(r.t.Context()), disktest.Config{Device: device, Dir: r.Path(name), Size: 1 << 30})
	must(r.t, err)
	r.t.Cleanup(func() {
		err := d.Work() // a process that waits for the disk cannot end
		r.Close()
		must(r.t, errors.Join(err, d.Close()))
	})
	must(r.t, d.LimitDirty(1<<20))
	return d
}

// image is what push has pushed.
type image struct {
	// id is the digest of its config, by which the kubelet knows it.
	id     digest.Digest
	layers []ocispec.Descriptor
}

// push gives the tag v1 a new image with layers of about these sizes.
func (r *region) push(sizes ...int) (pushed image) {
	t, ctx := r.t, wait.Context(r.t)
	t.Helper()
	repo, err := remote.NewRepository(r.registry.Addr().String() + "/app")
	must(t, err)
	repo.PlainHTTP, repo.Client = true, directClient{}
	config := ocispec.Image{Platform: ocispec.Platform{OS: "linux", Architecture: runtime.GOARCH}, RootFS: ocispec.RootFS{Type: "layers"}}
	before := r.directBlobs.Load()
	for i, size := range sizes {
		var layer bytes.Buffer
		archive, name := tar.NewWriter(&layer), fmt.Sprint("file-", i, "-", r.registry.Requests())
		must(t, archive.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(size)}))
		_, err := io.CopyN(archive, rand.NewChaCha8([32]byte{byte(i)}), int64(size))
		must(t, errors.Join(err, archive.Close()))
		desc, err := oras.PushBytes(ctx, repo, ocispec.MediaTypeImageLayer, layer.Bytes())
		must(t, err)
		pushed.layers, config.RootFS.DiffIDs = append(pushed.layers, desc), append(config.RootFS.DiffIDs, desc.Digest)
	}
	raw, err := json.Marshal(config)
	must(t, err)
	m := ocispec.Manifest{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest, Layers: pushed.layers}
	m.Config, err = oras.PushBytes(ctx, repo, ocispec.MediaTypeImageConfig, raw)
	must(t, err)
	raw, err = json.Marshal(m)
	must(t, err)
	_, err = oras.TagBytes(ctx, repo, m.MediaType, raw, "v1")
	must(t, err)
	r.directBlobs.Store(before)
	pushed.id = m.Config.Digest
	return pushed
}

// directClient is not affected by region.forMirror.
type directClient struct{}

func (directClient) Do(req *http.Request) (*http.Response, error) {
	req.Header.Set(directHeader, "1")
	return http.DefaultClient.Do(req)
}

// pull pulls the tag v1 as the kubelet does, and returns an error unless containerd then has the image.
func (r *region) pull(want image) error {
	out, err := r.containerd.output("pull", registryName+"/app:v1")
	if err == nil && !strings.Contains(out, want.id.String()) {
		err = fmt.Errorf("want the image %s: %s", want.id, out)
	}
	return err
}

// received returns the size of containerd's finished and unfinished blobs.
func (r *region) received() (size int64) {
	_ = filepath.WalkDir(r.containerd.root+"/root/io.containerd.content.v1.content", func(_ string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() { // files come and go
			return nil
		}
		if info, err := e.Info(); err == nil {
			size += info.Size()
		}
		return nil
	})
	return size
}
