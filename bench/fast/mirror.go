package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/retry"
)

// compareMirror compares the CPU time of an empty mirror with that of a relay. One figure ends when
// the node has the model. The other includes the sha256 of each layer.
func (r *region) compareMirror(ctx context.Context) (figures, error) {
	m, err := r.pushed(ctx, shape{r.size, 4})
	if err := errors.Join(err, r.startMirror(ctx, r.registry)); err != nil {
		return nil, err
	}
	n, nodeErr := r.startNode(ctx, nodeOptions{})
	before, err := r.Mirror.CPU()
	if err := errors.Join(nodeErr, err); err != nil {
		return nil, err
	}
	d, err := r.deliver(ctx, m, n)
	if err := errors.Join(err, r.awaitFills(ctx)); err != nil {
		return nil, err
	}
	after, err := r.Mirror.CPU()
	if err := errors.Join(err, r.reset(ctx)); err != nil {
		return nil, err
	}
	relay, err := r.measureRelay(ctx, m)
	return figures{
		"available": d.mirrorCPU * m.gib() / relay, "verified": (after - before) / relay,
		"floor_cpu": relay / m.gib(), "mirror_cpu": (after - before) / m.gib(),
	}, err
}

// awaitFills waits until the mirror has verified all its blobs.
func (r *region) awaitFills(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()
	for {
		if n, err := r.Mirror.Metric(ctx, "shoal_mirror_fills_running"); err != nil || n == 0 {
			return err
		}
		if err := retry.Sleep(ctx, 250*time.Millisecond); err != nil {
			return err
		}
	}
}

// measureRelay returns the CPU seconds of relayCommand, for a client that does the work of a node.
func (r *region) measureRelay(ctx context.Context, m *modelImage) (float64, error) {
	serverCerts, serverErr := r.Certs(ctx, "mirror")
	clientCerts, clientErr := r.Certs(ctx, "client")
	bundle, err := certs.Load(clientCerts)
	if err := errors.Join(serverErr, clientErr, err); err != nil {
		return 0, err
	}
	server, err := r.place.StartTool(ctx, "relay", r.self, "relay", r.registry, r.runPath("relay"), serverCerts)
	if err != nil {
		return 0, err
	}
	defer server.Kill()
	files, filesErr := r.layersAt(ctx, m, server.Addr())
	for i := range files {
		files[i].url = strings.Replace(files[i].url, "http:", "https:", 1)
	}
	before, err := server.CPU()
	if err := errors.Join(filesErr, err, r.touchMemory(2*m.size)); err != nil {
		return 0, err
	}
	client := download{connections: 4, tls: bundle.Client(), hashes: true}
	_, downloadErr := client.toFolder(ctx, files, r.runPath("relayed"))
	after, err := server.CPU()
	return after - before, errors.Join(downloadErr, err)
}

// relayCommand runs a relay.
func relayCommand() *cobra.Command {
	return &cobra.Command{
		Use: "relay REGISTRY FOLDER CERTS", Hidden: true, Args: cobra.ExactArgs(3),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[1], 0o755); err != nil {
				return err
			}
			client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 16}}
			return serveTLS(cmd.Context(), "relay", args[2], relay{client, args[0], args[1]})
		},
	}
}

// relay is a proxy that only reads a range from the registry, hashes its pieces, writes it to a file and sends it, all
// from one buffer. It never reads the file, and computes no sha256 of a whole layer.
type relay struct {
	client        *http.Client
	registry, dir string
}

// ServeHTTP implements http.Handler.
func (p relay) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := p.forward(w, r); err != nil {
		fmt.Fprintln(os.Stderr, "relay:", err)
		panic(http.ErrAbortHandler)
	}
}

func (p relay) forward(w http.ResponseWriter, r *http.Request) error {
	var first, last int64
	if _, err := fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-%d", &first, &last); err != nil {
		return err
	}
	file, err := os.OpenFile(filepath.Join(p.dir, path.Base(r.URL.Path)), os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	defer file.Close()
	n := last - first + 1
	w.Header().Set("Content-Length", strconv.FormatInt(n, 10))
	w.WriteHeader(http.StatusPartialContent)
	to := io.MultiWriter(io.NewOffsetWriter(file, first), w)
	return download{hashes: true}.copyRange(r.Context(), p.client, "http://"+p.registry+r.URL.Path, to, first, n)
}
