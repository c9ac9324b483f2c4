package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"math"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/internal/testkit/testbed/sample"
	"github.com/shoal-project/shoal/internal/traffic/tlsbatch"
)

// This file measures the floor: the work that no node can avoid. That is to receive each byte by TLS, to hash it once
// for its piece, and to write it.

// measureFloor returns the CPU seconds per GiB that floorCommand needs for a model from serveCommand.
func (r *region) measureFloor(ctx context.Context, m *modelImage) (float64, error) {
	serverCerts, serverErr := r.Certs(ctx, "mirror")
	clientCerts, err := r.Certs(ctx, "client")
	if err := errors.Join(serverErr, err); err != nil {
		return 0, err
	}
	server, err := r.place.StartTool(ctx, "serve", r.self, "serve", m.dir, serverCerts)
	if err != nil {
		return 0, err
	}
	defer server.Kill()
	args := []string{r.self, "floor", clientCerts, r.runPath("floor"), strconv.FormatInt(m.size/int64(m.files), 10)}
	for name := range m.sums {
		args = append(args, "https://"+server.Addr()+"/"+name)
	}
	// Memory that a virtual machine has to get from its host can triple the time. A floor is the least that is possible.
	least := math.Inf(1)
	for range 3 {
		if err := r.touchMemory(m.size); err != nil {
			return 0, err
		}
		var seconds float64
		err := r.place.Output(ctx, &seconds, args...)
		if err := errors.Join(err, sample.Remove(r.runPath("floor"))); err != nil {
			return 0, err
		}
		least = min(least, seconds)
	}
	return least / m.gib(), nil
}

// floorCommand gets files of the same size, and prints the CPU seconds for that. They leave out the start of the program,
// because a node is running already.
func floorCommand() *cobra.Command {
	return &cobra.Command{
		Use: "floor CERTS FOLDER SIZE URL...", Hidden: true, Args: cobra.MinimumNArgs(4),
		RunE: func(cmd *cobra.Command, args []string) error {
			bundle, certsErr := certs.Load(args[0])
			size, err := strconv.ParseInt(args[2], 10, 64)
			if err := errors.Join(certsErr, err, os.MkdirAll(args[1], 0o755)); err != nil {
				return err
			}
			// Several writers of a file spin on its lock, and several threads wake each other. Both cost CPU time.
			runtime.GOMAXPROCS(1)
			client := &http.Client{Transport: &http.Transport{TLSClientConfig: bundle.Client()}}
			before, err := ownCPU()
			for _, url := range args[3:] {
				err = errors.Join(err, receiveFile(cmd.Context(), client, remoteFile{url, size}, args[1]))
			}
			after, cpuErr := ownCPU()
			if err := errors.Join(err, cpuErr); err != nil {
				return err
			}
			return json.NewEncoder(os.Stdout).Encode((after - before).Seconds())
		},
	}
}

// receiveFile gets a file with one request, hashes its pieces, and writes it into dir.
func receiveFile(ctx context.Context, client *http.Client, from remoteFile, dir string) error {
	file, err := os.Create(filepath.Join(dir, path.Base(from.url)))
	if err != nil {
		return err
	}
	err = download{hashes: true}.copyRange(ctx, client, from.url, file, 0, from.size)
	return errors.Join(err, file.Close())
}

func ownCPU() (time.Duration, error) {
	var u syscall.Rusage
	err := syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano()), err
}

// serveCommand serves the files of a folder with TLS.
func serveCommand() *cobra.Command {
	return &cobra.Command{
		Use: "serve FOLDER CERTS", Hidden: true, Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			return serveTLS(cmd.Context(), "serve", args[1], http.FileServer(http.Dir(args[0])))
		},
	}
}

// serveTLS runs a server that sends many TLS records at once, as mirrors and nodes do. Single records would cost the
// sender more system calls, and would wake the receiver more often.
func serveTLS(ctx context.Context, name, certsDir string, handler http.Handler) error {
	bundle, err := certs.Load(certsDir)
	if err != nil {
		return err
	}
	l, err := program.Listen(ctx, name, "127.0.0.1:0")
	if err != nil {
		return err
	}
	server := &http.Server{
		ReadHeaderTimeout: time.Minute, ConnContext: tlsbatch.ConnContext,
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			handler.ServeHTTP(batchedAnswer{w, tlsbatch.Writer(r.Context(), w)}, r)
		}),
	}
	return server.Serve(tls.NewListener(tlsbatch.NewListener(l), bundle.Server()))
}

// batchedAnswer writes its body through package tlsbatch.
type batchedAnswer struct {
	http.ResponseWriter
	body io.Writer
}

// Write implements io.Writer.
func (a batchedAnswer) Write(p []byte) (int, error) { return a.body.Write(p) }

// ReadFrom implements io.ReaderFrom, because the buffer of io.Copy holds only two records.
func (a batchedAnswer) ReadFrom(from io.Reader) (int64, error) {
	return io.CopyBuffer(a.body, from, make([]byte, bufferSize))
}
