package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	_ "embed"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
)

//go:embed client.py
var client string

// trial is one run of a row with one server.
type trial struct {
	flags
	row
	source *source
	server string
}

// measure starts the server, lets the clients download, and checks their files. It returns the figures by name.
func (t trial) measure(ctx context.Context) (map[string]float64, error) {
	figures := map[string]float64{}
	if t.besideOne {
		alone := t
		alone.clients, alone.besideOne = 1, false
		one, err := alone.measure(ctx)
		if err != nil {
			return nil, err
		}
		figures["requests_for_one"] = one["requests"]
	}
	server, err := t.start(ctx)
	if err != nil {
		return nil, err
	}
	defer server.stop()
	if t.cached {
		first := t
		first.clients = 1
		if _, err := first.download(ctx, server.url); err != nil {
			return nil, err
		}
	}
	cpuBefore, err := server.idleCPU(ctx)
	if err != nil {
		return nil, err
	}
	copiesBefore, requestsBefore := t.source.counts()
	if figures["seconds"], err = t.download(ctx, server.url); err != nil {
		return nil, err
	}
	cpu, err := server.idleCPU(ctx)
	if err != nil || server.group == 0 {
		return figures, err
	}
	copies, requests := t.source.counts()
	figures["cpu_per_gib"] = (cpu - cpuBefore) / float64(t.clients) / (float64(t.source.size) / (1 << 30))
	figures["copies"], figures["requests"] = copies-copiesBefore, requests-requestsBefore
	if t.cached && figures["copies"] > 0.001 {
		return nil, fmt.Errorf("the model is not cached: the source has sent %.3f copies", figures["copies"])
	}
	return figures, nil
}

// download returns the seconds until all clients have the model. Checking their files does not count.
func (t trial) download(ctx context.Context, endpoint string) (seconds float64, err error) {
	if t.light {
		return t.downloadLightly(ctx, endpoint)
	}
	defer os.RemoveAll(path("clients"))
	var caches []string
	for i := range t.clients {
		caches = append(caches, path("clients", fmt.Sprint(i)))
	}
	env := []string{"HF_ENDPOINT=" + endpoint}
	if t.server == "olah" {
		// Olah sends nothing while it fetches a block for another client. On a slow machine, that exceeds the default of 10 s.
		env = append(env, "HF_HUB_DOWNLOAD_TIMEOUT=300", "HF_HUB_ETAG_TIMEOUT=300")
	}
	here := program.Place{Name: "this machine", Command: func(args ...string) *exec.Cmd {
		return command(ctx, env, args...)
	}}
	if err := here.Output(ctx, &seconds, append([]string{t.python + "/bin/python", "-c", client, model}, caches...)...); err != nil {
		return 0, err
	}
	snapshot := filepath.Join("models--"+strings.ReplaceAll(model, "/", "--"), "snapshots", t.source.commit)
	return seconds, concurrent.Each(ctx, caches, 8, func(ctx context.Context, cache string) error {
		return sample.Check(ctx, filepath.Join(cache, snapshot), t.source.sums)
	})
}

// downloadLightly is download with clients that only receive, each file on its own connection. curl is no such client:
// with its small writes, it needs as much CPU time as huggingface_hub.
func (t trial) downloadLightly(ctx context.Context, endpoint string) (seconds float64, err error) {
	defer debug.FreeOSMemory()
	names := slices.Repeat(slices.Collect(maps.Keys(t.source.files)), t.clients)
	got := make([][]byte, len(names))
	for i, name := range names {
		got[i] = bytes.Repeat([]byte{1}, len(t.source.files[name])) // so that the kernel's clearing of pages is not timed
	}
	trust := &tls.Config{RootCAs: x509.NewCertPool()}
	trust.RootCAs.AddCert(t.source.tls.Certificates[0].Leaf)
	light := &http.Client{Transport: &http.Transport{TLSClientConfig: trust, DisableKeepAlives: true}}
	start := time.Now()
	err = concurrent.Times(ctx, len(names), len(names), func(ctx context.Context, i int) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, endpoint+"/"+model+"/resolve/main/"+names[i], nil)
		if err != nil {
			return err
		}
		resp, err := light.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK || resp.ContentLength != int64(len(got[i])) {
			return fmt.Errorf("%s: %s with %d bytes", names[i], resp.Status, resp.ContentLength)
		}
		_, err = io.ReadFull(resp.Body, got[i])
		return err
	})
	seconds = time.Since(start).Seconds()
	for i, name := range names {
		if err == nil && fmt.Sprintf("%x", sha256.Sum256(got[i])) != t.source.sums[name] {
			err = fmt.Errorf("%s has a wrong sha256", name)
		}
	}
	return seconds, err
}

// command returns a command that trusts the certificate, and has none of the user's tokens, proxies or caches.
func command(ctx context.Context, env []string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Env = append(env, "PATH="+os.Getenv("PATH"), "HOME="+path("home"), "SSL_CERT_FILE="+path("tls.crt"),
		"HF_HUB_DISABLE_TELEMETRY=1", "HF_HUB_DISABLE_PROGRESS_BARS=1")
	return cmd
}
