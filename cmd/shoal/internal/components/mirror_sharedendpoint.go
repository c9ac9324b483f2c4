//go:build linux

package components

import (
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
	"github.com/shoal-project/shoal/internal/text/userinput"
	"github.com/shoal-project/shoal/internal/traffic/patience"
	"github.com/shoal-project/shoal/mirror"
)

// sharedFlags configure the shared endpoint.
type sharedFlags struct {
	enabled           bool
	listen, cert, key string
	models            []string
	settings          mirror.SharedEndpoint
}

func (f *sharedFlags) register(fl *pflag.FlagSet) {
	fl.BoolVar(&f.enabled, "shared-endpoint", false, "cache Hugging Face and ModelScope for clients that name this mirror in HF_ENDPOINT or MODELSCOPE_ENDPOINT")
	fl.StringVar(&f.listen, "shared-endpoint-listen", "127.0.0.1:7084", "IP:PORT of the shared endpoint; it serves everybody who can connect")
	fl.StringVar(&f.cert, "shared-endpoint-cert", "", "file of the shared endpoint's certificate, which is read again when it changes (default: no TLS)")
	fl.StringVar(&f.key, "shared-endpoint-key", "", "file of that certificate's key (default: the file of the certificate)")
	fl.BoolVar(&f.settings.PlainTokens, "shared-endpoint-plain-tokens", false, "let the shared endpoint accept tokens without TLS")
	fl.StringArrayVar(&f.models, "shared-endpoint-model", []string{"hf://*", "modelscope://*"}, "pattern of the models that the shared endpoint serves, such as hf://Qwen/* (repeatable)")
	fl.StringVar(&f.settings.HuggingFace, "huggingface-endpoint", "", "address at which the shared endpoint reads Hugging Face (default: its own site)")
	fl.StringVar(&f.settings.ModelScope, "modelscope-endpoint", "", "address at which the shared endpoint reads ModelScope (default: its own site)")
}

// config returns nil if the endpoint is off.
func (f *sharedFlags) config(slack patience.Slack) *mirror.SharedEndpoint {
	if !f.enabled {
		return nil
	}
	f.settings.Patience = slack.Nodes
	f.settings.Allows = func(hub clientcache.Hub, name, revision string) bool {
		m := modeluse.Model{Kind: modeluse.HuggingFace, Name: name, Revision: revision}
		if hub == clientcache.ModelScope {
			m.Kind = modeluse.ModelScope
		}
		return slices.ContainsFunc(f.models, m.MatchedBy)
	}
	return &f.settings
}

// check finds flags that would silently have no effect.
func (f *sharedFlags) check() error {
	for _, pattern := range f.models {
		if pattern != "" && !strings.Contains(pattern, "://") && !strings.HasPrefix(pattern, "*") {
			return fmt.Errorf("--shared-endpoint-model %q matches no model: write hf://%[1]s or modelscope://%[1]s", pattern)
		}
	}
	if f.cert == "" && f.key != "" {
		return errors.New("--shared-endpoint-key needs --shared-endpoint-cert")
	}
	return nil
}

// serverTLS returns nil without a certificate.
func (f *sharedFlags) serverTLS() (*tls.Config, error) {
	if f.cert == "" {
		return nil, nil //nolint:nilnil // plain HTTP
	}
	current, err := userinput.FollowKeyPair("server", f.cert, f.key)
	if err != nil {
		return nil, fmt.Errorf("--shared-endpoint-cert: %w", err)
	}
	return &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return current(), nil }}, nil
}
