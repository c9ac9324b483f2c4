//go:build linux

package podendpoint

import (
	"cmp"
	"context"
	"crypto/x509"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/crypto/x509roots/fallback/bundle"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// options are the flags of the command. Admission writes them.
type options struct {
	port                              uint16
	cache                             string
	covered                           []string
	wait, link, modelScope, pastProxy bool
}

// Command is the program of the sidecar that admission adds to Pods that ask a model hub.
func Command() *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use: modeluse.EndpointCommand + " MODEL=SOURCE...", Short: "Answer for a model hub inside a Pod", Hidden: true,
		RunE: func(cmd *cobra.Command, models []string) error {
			if o.wait {
				return awaitListener(cmd.Context(), Address(o.port))
			}
			return o.run(cmd.Context(), models, slog.New(slog.NewJSONHandler(cmd.ErrOrStderr(), nil)))
		},
	}
	fl := cmd.Flags()
	fl.Uint16Var(&o.port, "port", 0, "port on the loopback address")
	fl.StringVar(&o.cache, "cache", "", "cache in which the models are mounted")
	fl.BoolVar(&o.link, "link", false, "link the models of the image into that cache")
	fl.StringArrayVar(&o.covered, "covered", nil, "folder of the image to copy into the volume that covers it in the container")
	fl.BoolVar(&o.modelScope, "modelscope", false, "answer for ModelScope instead of Hugging Face")
	fl.BoolVar(&o.pastProxy, "past-proxy", false, "the container's NO_PROXY has the loopback address")
	fl.BoolVar(&o.wait, "wait", false, "only wait until the endpoint listens")
	return cmd
}

func (o options) run(ctx context.Context, models []string, log *slog.Logger) error {
	if err := modeluse.CheckProxy(os.Getenv); err != nil && !o.pastProxy {
		return err
	}
	cfg := o.config(models, os.Getenv)
	cfg.Log = log
	shown := builtIn{hub: cfg.Hub, listed: cfg.Models, log: log}
	for _, folder := range o.covered {
		shown.merge(folder, modeluse.CoveringFolder+folder, copyEntry)
	}
	for _, cache := range cachesOfImage(cfg.Hub, os.Getenv) {
		isCovered := slices.ContainsFunc(o.covered, func(folder string) bool { return strings.HasPrefix(cache+"/", folder+"/") })
		if o.link && !isCovered {
			shown.merge(cache, cfg.Cache, os.Symlink)
		}
	}
	// The container starts now. Its first request waits until the models are listed.
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", Address(o.port))
	if err != nil {
		return err
	}
	defer l.Close()
	cfg.Authorities = authoritiesOfClients(log)
	endpoint, err := New(cfg)
	if err != nil {
		return err
	}
	log.Info("the endpoint listens", "address", l.Addr().String())
	return endpoint.Serve(ctx, l)
}

// config takes the upstream from the variables of the container's clients, so that tokens go where they would have gone.
func (o options) config(models []string, getenv func(string) string) Config {
	cfg := Config{Hub: clientcache.HuggingFace, Cache: o.cache, OfOtherHub: map[string]string{}}
	own, site := getenv(modeluse.EndpointVariable), "https://huggingface.co"
	if o.modelScope { // as in modelscope_hub, config.py
		cfg.Hub, site = clientcache.ModelScope, "modelscope.cn"
		own = cmp.Or(getenv(modeluse.ModelScopeVariable), getenv(modeluse.ModelScopeDomainVariable))
		if slices.Contains([]string{"1", "true", "yes", "on"}, strings.ToLower(getenv(modeluse.ModelScopeSiteVariable))) {
			site = "www.modelscope.ai"
		}
	}
	cfg.Upstream = modeluse.CleanEndpoint(strings.TrimSpace(cmp.Or(own, site)))
	switch shared, source := getenv(modeluse.SharedVariable), getenv(modeluse.SharedSourceVariable); {
	case modeluse.IsSharedEndpoint(own, shared):
		own = source
	case shared != "" && modeluse.SameHub(cfg.Upstream, source):
		cfg.Shared, cfg.PlainTokens = shared, getenv(modeluse.SharedPlainTokensVariable) == "true"
	}
	for _, word := range models {
		name, source, _ := strings.Cut(word, "=")
		if cfg.Models = append(cfg.Models, name); own != "" && !modeluse.SameHub(own, source) {
			cfg.OfOtherHub[name] = source
		}
	}
	return cfg
}

// awaitListener has no time limit of its own: it runs in the sidecar, and ends with it.
func awaitListener(ctx context.Context, address string) error {
	for {
		if conn, err := new(net.Dialer).DialContext(ctx, "tcp", address); err == nil {
			return conn.Close()
		}
		if err := retry.Sleep(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
}

// authoritiesOfClients returns those of the image, and those that Python's clients trust besides.
func authoritiesOfClients(log *slog.Logger) *x509.CertPool {
	pool, err := x509.SystemCertPool() // it follows SSL_CERT_FILE and SSL_CERT_DIR
	if err != nil {
		pool = x509.NewCertPool()
	}
	if file := cmp.Or(os.Getenv("REQUESTS_CA_BUNDLE"), os.Getenv("CURL_CA_BUNDLE")); file != "" {
		if text, err := os.ReadFile(file); err != nil || !pool.AppendCertsFromPEM(text) {
			log.Warn("the container's authorities cannot be read", "file", file)
		}
	} else if os.Getenv("SSL_CERT_FILE") == "" { // the clients bring Mozilla's authorities, so the image may have none
		for root := range bundle.Roots() {
			if cert, err := x509.ParseCertificate(root.Certificate); err == nil {
				pool.AddCertWithConstraint(cert, root.Constraint)
			}
		}
	}
	return pool
}
