package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/testkit/ports"
	"github.com/shoal-project/shoal/test/cluster"
)

const (
	tracker, mirror, controller = "tracker", "mirror", "controller"
	clusterName, registryHost   = "large", "registry.example.com"
	authoritySecret             = "authority"
)

// region has everything that runs for one size.
type region struct {
	config
	dir, trackerURL string
	controllerAddr  string
	api             *apiServer
	nodes           nodes
	flags           map[string][]string // by component
	processes       map[string]*process

	fail    context.CancelCauseFunc
	running sync.WaitGroup
}

// prepare creates the certificates and flags of the components, and starts the registry.
func (r *region) prepare(ctx context.Context) error {
	free, err := ports.Reserve(ctx, 2)
	if err != nil {
		return err
	}
	registry := httptest.NewServer(http.HandlerFunc(serveManifest))
	context.AfterFunc(ctx, registry.Close)
	address := fmt.Sprint("127.0.0.1:", free[0])
	r.trackerURL, r.controllerAddr = "https://"+address, fmt.Sprint("127.0.0.1:", free[1])
	r.flags = map[string][]string{
		tracker: {"--listen", address},
		mirror: {
			"--tracker", r.trackerURL, "--listen=127.0.0.1:0", "--dir", filepath.Join(r.dir, "blobs"),
			"--upstream", registryHost + "=" + registry.URL, "--keep-free=1GiB",
		},
		controller: {
			"--tracker", r.trackerURL, "--hub=false", "--steer-pods", "--cluster-name", clusterName,
			"--kubeconfig", r.api.control.Kubeconfig(cluster.Admin), "--listen", r.controllerAddr, "--ca-secret", authoritySecret,
		},
	}
	ca := filepath.Join(r.dir, "ca")
	err = errors.Join(certs.CreateCA(ca), r.api.shareAuthority(ctx, ca))
	for name := range r.flags {
		dir, issueErr := r.issue(certs.Role(name), "")
		r.flags[name] = append(r.flags[name], "--certs", dir, "--admin=127.0.0.1:0", "--pprof")
		err = errors.Join(err, issueErr)
	}
	return err
}

func (r *region) issue(role certs.Role, name string) (dir string, err error) {
	dir = filepath.Join(r.dir, "certs", cmp.Or(name, string(role)))
	id := certs.Identity{Role: role, Cluster: clusterName, Name: name}
	return dir, certs.Issue(filepath.Join(r.dir, "ca"), dir, id)
}

// layerSizes returns the sizes of the layers of a model or adapter.
func layerSizes(name string) []int64 {
	if strings.Contains(name, "adapter") {
		return []int64{50 << 20, 1 << 20}
	}
	sizes := make([]int64, 16)
	for i := range sizes {
		sizes[i] = 5e9
	}
	return sizes
}

func manifestOf(name string) string {
	blob := func(mediaType string, i int, size int64) string {
		d := digest.FromString(fmt.Sprint(name, "/", i))
		return fmt.Sprintf(`{"mediaType":%q,"digest":%q,"size":%d}`, mediaType, d, size)
	}
	var layers []string
	for i, size := range layerSizes(name) {
		layers = append(layers, blob(ocispec.MediaTypeImageLayer, i, size))
	}
	return fmt.Sprintf(`{"schemaVersion":2,"mediaType":%q,"config":%s,"layers":[%s]}`,
		ocispec.MediaTypeImageManifest, blob(ocispec.MediaTypeImageConfig, -1, 100), strings.Join(layers, ","))
}

func referenceOf(name string) string {
	return fmt.Sprintf("%s/%s/%s@%s", registryHost, namespace, name, digest.FromString(manifestOf(name)))
}

func serveManifest(w http.ResponseWriter, req *http.Request) {
	name, _, ok := strings.Cut(strings.TrimPrefix(req.URL.Path, "/v2/"+namespace+"/"), "/manifests/")
	if !ok && req.URL.Path != "/v2/" {
		http.NotFound(w, req)
		return
	}
	manifest := manifestOf(name)
	w.Header().Set("Content-Type", ocispec.MediaTypeImageManifest)
	w.Header().Set("Docker-Content-Digest", digest.FromString(manifest).String())
	http.ServeContent(w, req, "", time.Time{}, strings.NewReader(manifest))
}

// process is a running component.
type process struct {
	pid  int
	kill func() // returns when it has ended
}

func (r *region) start(ctx context.Context, name string) error {
	log, err := os.Create(filepath.Join(r.dir, name+".log"))
	if err != nil {
		return err
	}
	defer log.Close()
	ctx, cancel := context.WithCancel(ctx)
	// Real nodes have their own CPUs, so the simulated ones come first.
	cmd := exec.CommandContext(ctx, "nice", append([]string{"-n", "5", r.shoal, name}, r.flags[name]...)...)
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		cancel()
		return err
	}
	ended := make(chan struct{})
	r.running.Go(func() {
		defer close(ended)
		if err := cmd.Wait(); ctx.Err() == nil {
			text, _ := os.ReadFile(log.Name())
			r.fail(fmt.Errorf("the %s has ended: %w\n%s", name, err, text[max(0, len(text)-2000):]))
		}
	})
	r.processes[name] = &process{pid: cmd.Process.Pid, kill: func() {
		cancel()
		<-ended
	}}
	return nil
}

// usage is what a process has used since its start.
type usage struct {
	cpuSeconds, mib, peakMiB float64
	bytes                    int64 // read and written
}

// usage reads /proc. An error ends the run.
func (r *region) usage(name string) usage {
	number := func(file, label string, field int) int64 {
		text, readErr := os.ReadFile(fmt.Sprintf("/proc/%d/%s", r.processes[name].pid, file))
		_, rest, _ := strings.Cut(string(text), label)
		fields := append(strings.Fields(rest), make([]string, field+1)...)
		n, err := strconv.ParseInt(fields[field], 10, 64)
		if err != nil {
			r.fail(fmt.Errorf("%s of the %s: %w", file, name, cmp.Or(readErr, err)))
		}
		return n
	}
	return usage{
		cpuSeconds: float64(number("stat", ")", 11)+number("stat", ")", 12)) / 100,
		mib:        float64(number("status", "VmRSS:", 0)) / 1024,
		peakMiB:    float64(number("status", "VmHWM:", 0)) / 1024,
		bytes:      number("io", "rchar:", 0) + number("io", "wchar:", 0),
	}
}
