//go:build linux

package main

import (
	"cmp"
	"crypto/x509"
	"log/slog"
	"net"
	"os"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/hubendpoint"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// hubEndpointCommand is the program of the sidecar that admission adds to online Pods.
func hubEndpointCommand() *cobra.Command {
	var (
		cfg   hubendpoint.Config
		port  uint16
		check bool
	)
	cmd := &cobra.Command{
		Use: modeluse.EndpointCommand + " MODEL...", Short: "Answer for Hugging Face inside a Pod", Hidden: true,
		RunE: func(cmd *cobra.Command, models []string) error {
			if check {
				conn, err := new(net.Dialer).DialContext(cmd.Context(), "tcp", hubendpoint.Address(port))
				if err != nil {
					return err
				}
				return conn.Close()
			}
			cfg.Models, cfg.Log = models, slog.New(slog.NewJSONHandler(cmd.ErrOrStderr(), nil))
			cfg.Upstream = cmp.Or(os.Getenv(modeluse.EndpointVariable), cfg.Upstream)
			cfg.Authorities = authoritiesOfClients(cfg.Log)
			endpoint, err := hubendpoint.New(cfg)
			if err != nil {
				return err
			}
			l, err := new(net.ListenConfig).Listen(cmd.Context(), "tcp", hubendpoint.Address(port))
			if err != nil {
				return err
			}
			defer l.Close()
			cfg.Log.Info("the endpoint listens", "address", l.Addr().String())
			return endpoint.Serve(cmd.Context(), l)
		},
	}
	cmd.Flags().Uint16Var(&port, "port", 0, "port on the loopback address")
	cmd.Flags().StringVar(&cfg.Cache, "cache", "", "cache in which the models are mounted")
	cmd.Flags().StringVar(&cfg.Upstream, "upstream", "https://huggingface.co", "where other requests go, unless HF_ENDPOINT is set")
	cmd.Flags().BoolVar(&check, "check", false, "only check that the endpoint listens")
	return cmd
}

// authoritiesOfClients adds the files that Python's requests trusts to those that Go finds. It
// returns nil if there are none, so that the system's are read only when they are needed.
func authoritiesOfClients(log *slog.Logger) *x509.CertPool {
	file := cmp.Or(os.Getenv("REQUESTS_CA_BUNDLE"), os.Getenv("CURL_CA_BUNDLE"))
	if file == "" {
		return nil
	}
	pool, err := x509.SystemCertPool()
	if err != nil {
		pool = x509.NewCertPool()
	}
	if text, err := os.ReadFile(file); err != nil || !pool.AppendCertsFromPEM(text) {
		log.Warn("the container's authorities cannot be read, so only public ones are trusted: mount them from a volume", "file", file)
	}
	return pool
}
