package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
)

// The hidden commands in this file are programs that the benchmark runs on its hosts, in addition to shoal itself.

// download is what downloadCommand and receiveZerosCommand print.
type download struct {
	Seconds float64 `json:"seconds"`
	Bytes   int64   `json:"bytes"`
}

// downloadCommand reads every layer of images by plain HTTP, computes its sha256 and writes it to a file. Its time is the bound.
func downloadCommand() *cobra.Command {
	return &cobra.Command{
		Use: "download REF... DIR", Hidden: true, Args: cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, dir := cmd.Context(), args[len(args)-1]
			begin := time.Now()
			var sum int64
			for _, ref := range args[:len(args)-1] {
				size, err := downloadImage(ctx, ref, dir)
				if err != nil {
					return err
				}
				sum += size
			}
			return json.NewEncoder(os.Stdout).Encode(download{time.Since(begin).Seconds(), sum})
		},
	}
}

func downloadImage(ctx context.Context, ref, dir string) (size int64, err error) {
	repo, err := registry.Open(ref, registry.Config{PlainHTTP: true})
	if err != nil {
		return 0, err
	}
	defer repo.Close()
	image, err := model.Resolve(ctx, repo, repo.Reference.Reference)
	if err != nil {
		return 0, err
	}
	for _, l := range image.Layers {
		if err := downloadLayer(ctx, repo, l, filepath.Join(dir, l.Digest.Encoded())); err != nil {
			return 0, err
		}
		size += l.Size
	}
	return size, nil
}

func downloadLayer(ctx context.Context, repo *registry.Repository, l model.Layer, file string) error {
	url := "http://" + repo.Reference.Registry + "/v2/" + repo.Reference.Repository + "/blobs/" + l.Digest.String()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	req.Header.Set("Range", fmt.Sprintf("bytes=0-%d", l.Size-1))
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusPartialContent {
		return fmt.Errorf("%s: %s", url, resp.Status)
	}
	f, err := os.Create(file)
	if err != nil {
		return err
	}
	defer f.Close()
	h := sha256.New()
	if _, err := io.CopyBuffer(struct{ io.Writer }{io.MultiWriter(f, h)}, resp.Body, make([]byte, 1<<20)); err != nil {
		return err
	}
	if sum := fmt.Sprintf("%x", h.Sum(nil)); sum != l.Digest.Encoded() {
		return fmt.Errorf("%s: the content has the sha256 %s", url, sum)
	}
	return f.Close()
}

// sendZerosCommand sends zeros to every client until it disconnects. Together with receiveZerosCommand, it shows what the links of the
// testbed can carry.
func sendZerosCommand() *cobra.Command {
	return &cobra.Command{
		Use: "send-zeros ADDR", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			l, err := program.Listen(cmd.Context(), "zeros", args[0])
			if err != nil {
				return err
			}
			for {
				conn, err := l.Accept()
				if err != nil {
					return err
				}
				go func() {
					defer conn.Close()
					buf := make([]byte, 1<<20)
					for {
						if _, err := conn.Write(buf); err != nil {
							return
						}
					}
				}()
			}
		},
	}
}

func receiveZerosCommand() *cobra.Command {
	return &cobra.Command{
		Use: "receive-zeros ADDR BYTES", Hidden: true, Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			n, err := strconv.ParseInt(args[1], 10, 64)
			if err != nil {
				return err
			}
			begin := time.Now()
			conn, err := (&net.Dialer{}).DialContext(cmd.Context(), "tcp", args[0])
			if err != nil {
				return err
			}
			defer conn.Close()
			if _, err := io.CopyBuffer(struct{ io.Writer }{io.Discard}, io.LimitReader(conn, n), make([]byte, 1<<20)); err != nil {
				return err
			}
			return json.NewEncoder(os.Stdout).Encode(download{time.Since(begin).Seconds(), n})
		},
	}
}
