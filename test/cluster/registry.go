package cluster

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"strings"

	"golang.org/x/crypto/bcrypt"
)

// RegistryOptions configure a registry. The zero value needs no credentials, and uses plain HTTP.
type RegistryOptions struct {
	User, Password string // basic authentication, when User is set
	Auth           string // distribution's section auth in YAML, instead of User; {ip} is the registry's address
	TLS            bool   // with its own certificate authority (Registry.CAFile)
}

// Registry is a distribution registry on its own host.
type Registry struct {
	*Process

	Host   string // HOST:PORT for references
	CAFile string // of its authority, empty without TLS
	Dir    string // where it keeps its blobs

	CertFile, KeyFile string // for its machine's address, empty without TLS

	Machine *Host // for what is to run beside it

	host *host
}

const registryPort = 5000

// AddRegistry starts a registry. It returns when the registry answers.
func (w *World) AddRegistry(ctx context.Context, name string, o RegistryOptions) (*Registry, error) {
	r, err := w.newRegistry(ctx, name, o)
	if err != nil {
		return nil, fmt.Errorf("registry %s: %w", name, err)
	}
	w.Registries = append(w.Registries, r)
	ctx, cancel := context.WithTimeout(ctx, startPatience)
	defer cancel()
	if err := r.Start(ctx); err != nil {
		return nil, err
	}
	w.cfg.Log("%s: the registry answers at %s", name, r.Host)
	return r, nil
}

func (w *World) newRegistry(ctx context.Context, name string, o RegistryOptions) (*Registry, error) {
	h, err := w.newHost(ctx, name)
	if err != nil {
		return nil, err
	}
	ip := w.cfg.Slot.hostIP(100, len(w.Registries)+1)
	if err := h.cable(ctx, ip); err != nil {
		return nil, err
	}
	r := &Registry{Host: fmt.Sprintf("%s:%d", ip, registryPort), Dir: h.path("blobs"), Machine: &Host{IP: ip, host: h}, host: h}
	config := fmt.Sprintf("version: 0.1\nlog: {level: info}\nstorage: {filesystem: {rootdirectory: %q}, delete: {enabled: true}}\nhttp:\n  addr: %q\n", r.Dir, r.Host)
	scheme, client := "http", http.DefaultClient
	if o.TLS {
		ca, err := newAuthority(h.path(), name)
		if err != nil {
			return nil, err
		}
		if err := ca.serve("registry", []string{ip}, name); err != nil {
			return nil, err
		}
		r.CAFile, r.CertFile, r.KeyFile = ca.path("ca.crt"), ca.path("registry.crt"), ca.path("registry.key")
		config += fmt.Sprintf("  tls: {certificate: %q, key: %q}\n", r.CertFile, r.KeyFile)
		roots := x509.NewCertPool()
		roots.AddCert(ca.cert)
		scheme, client = "https", &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	}
	if o.User != "" {
		hash, err := bcrypt.GenerateFromPassword([]byte(o.Password), bcrypt.MinCost)
		if err != nil {
			return nil, err
		}
		if err := os.WriteFile(h.path("htpasswd"), fmt.Appendf(nil, "%s:%s\n", o.User, hash), 0o600); err != nil {
			return nil, err
		}
		config += fmt.Sprintf("auth: {htpasswd: {realm: %q, path: %q}}\n", name, h.path("htpasswd"))
	}
	if o.Auth != "" {
		config += "auth: " + strings.ReplaceAll(o.Auth, "{ip}", ip) + "\n"
	}
	if err := os.WriteFile(h.path("registry.yaml"), []byte(config), 0o600); err != nil {
		return nil, err
	}
	r.Process = &Process{
		Name: "registry " + name, Log: h.path("registry.log"), group: h.group(),
		command: func() []string { return h.inside(w.tool("registry"), "serve", h.path("registry.yaml")) },
		ready: func(ctx context.Context) error {
			return answersHTTP(ctx, client, scheme+"://"+r.Host+"/v2/")
		},
	}
	return r, nil
}

// answersHTTP returns an error if a URL is not answered. An answer such as 401 is enough.
func answersHTTP(ctx context.Context, client *http.Client, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	resp.Body.Close()
	if resp.StatusCode >= http.StatusInternalServerError {
		return errors.New(resp.Status)
	}
	return nil
}

// Sent returns how many bytes the registry's host has sent, including all headers.
func (r *Registry) Sent(ctx context.Context) (int64, error) {
	text, err := output(ctx, r.host.inside("cat", "/proc/net/dev")...) // /sys shows another namespace's
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(text) {
		name, counts, _ := strings.Cut(strings.TrimSpace(line), ":")
		if fields := strings.Fields(counts); name == "eth0" && len(fields) > 8 {
			return strconv.ParseInt(fields[8], 10, 64)
		}
	}
	return 0, errors.New("the registry's machine has no eth0")
}

// Shape limits the registry's link to a rate in each direction, in the format of tc ("100mbit"). "" removes the limit.
func (r *Registry) Shape(ctx context.Context, rate string) error { return r.host.shape(ctx, rate) }

// Cut disconnects the registry from the network.
func (r *Registry) Cut(ctx context.Context) error { return r.host.cut(ctx) }

// Mend connects the registry again after Cut.
func (r *Registry) Mend(ctx context.Context) error { return r.host.mend(ctx) }

// Collect runs the registry's garbage collector, which deletes everything without a tag. The registry is stopped
// meanwhile.
func (r *Registry) Collect(ctx context.Context) error {
	if err := r.Stop(); err != nil {
		return err
	}
	argv := r.command()
	argv = append(argv[:len(argv)-2], "garbage-collect", "--delete-untagged", argv[len(argv)-1])
	return errors.Join(run(ctx, argv...), r.Start(ctx))
}
