//go:build linux

package hubendpoint

import (
	"cmp"
	"crypto/x509"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/internal/hubcache"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// Command is the program of the sidecar that admission adds to Pods that ask a model hub.
func Command() *cobra.Command {
	var (
		cfg               Config
		port              uint16
		check, modelScope bool
	)
	cmd := &cobra.Command{
		Use: modeluse.EndpointCommand + " MODEL...", Short: "Answer for a model hub inside a Pod", Hidden: true,
		RunE: func(cmd *cobra.Command, models []string) error {
			if check {
				conn, err := new(net.Dialer).DialContext(cmd.Context(), "tcp", Address(port))
				if err != nil {
					return err
				}
				return conn.Close()
			}
			cfg.Models, cfg.Log = models, slog.New(slog.NewJSONHandler(cmd.ErrOrStderr(), nil))
			if modelScope {
				cfg.Hub, cfg.Upstream = hubcache.ModelScope, modelScopeOfClients(cfg.Upstream)
			} else {
				cfg.Hub = hubcache.HuggingFace
				cfg.Upstream = cmp.Or(os.Getenv(modeluse.EndpointVariable), cfg.Upstream, "https://huggingface.co")
			}
			cfg.Authorities = authoritiesOfClients(cfg.Log)
			endpoint, err := New(cfg)
			if err != nil {
				return err
			}
			l, err := new(net.ListenConfig).Listen(cmd.Context(), "tcp", Address(port))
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
	cmd.Flags().StringVar(&cfg.Upstream, "upstream", "", "where other requests go, unless the client's variables say it (default: the hub itself)")
	cmd.Flags().BoolVar(&modelScope, "modelscope", false, "answer for ModelScope instead of Hugging Face")
	cmd.Flags().BoolVar(&check, "check", false, "only check that the endpoint listens")
	return cmd
}

// modelScopeOfClients returns the address that ModelScope's client would ask first (modelscope_hub, config.py).
// ofOperator comes before its defaults, and may be "".
func modelScopeOfClients(ofOperator string) string {
	site := "modelscope.cn"
	if slices.Contains([]string{"1", "true", "yes", "on"}, strings.ToLower(os.Getenv(modeluse.ModelScopeSiteVariable))) {
		site = "www.modelscope.ai"
	}
	address := strings.TrimSpace(cmp.Or(os.Getenv(modeluse.ModelScopeVariable), os.Getenv(modeluse.ModelScopeDomainVariable), ofOperator, site))
	if !strings.Contains(address, "://") {
		return "https://" + address
	}
	return address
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
