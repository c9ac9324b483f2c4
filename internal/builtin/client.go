package builtin

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// Describe is the command that shows why the registry does not run.
const Describe = "kubectl describe pods -A -l app.kubernetes.io/part-of=shoal,app.kubernetes.io/component=registry"

// ReasonFull is the reason of the problem that the built-in registry has no room for an image.
const ReasonFull = "RegistryFull"

// IsFull reports whether err is that refusal, or a packing Job's report of it.
func IsFull(err error) bool {
	e, ok := errors.AsType[*registry.Error](err)
	isRefusal := ok && e.Registry == Host && e.Status == http.StatusInsufficientStorage
	return isRefusal || problem.ReasonOf(err) == ReasonFull
}

// Client says how a process reaches the registry, and who it is there.
type Client struct {
	Dial func(context.Context) (net.Conn, error)
	// TLS accepts only the role certs.Registry. The hub logs in with the certificate in it.
	TLS *tls.Config
	// Login is nil for the hub.
	Login auth.CredentialFunc
}

// DialTo returns a Client.Dial for HOST:PORT.
func DialTo(address string) func(context.Context) (net.Conn, error) {
	dialer := net.Dialer{Timeout: 10 * time.Second, KeepAlive: 15 * time.Second}
	return func(ctx context.Context) (net.Conn, error) { return dialer.DialContext(ctx, "tcp", address) }
}

// Open returns a repository. It sets the fields of cfg that say how to connect and log in.
func (c *Client) Open(repository string, cfg registry.Config) (*registry.Repository, error) {
	cfg.Dial, cfg.TLS, cfg.Credential, cfg.Reserves = c.Dial, c.TLS, c.Login, true
	if c.Login == nil {
		cfg.Credential = auth.StaticCredential("", auth.EmptyCredential)
	}
	cfg.Help = registry.Help{Name: "the built-in registry", NoAnswer: "run " + Describe}
	return registry.Open(Host+"/"+repository, cfg)
}

const (
	// statusTimeout is short, because the registry reads little for its answers.
	statusTimeout = 5 * time.Second
	// maxAnswer is enough for the names of 100,000 images.
	maxAnswer = 16 << 20
)

// Status asks the registry for its state.
func (c *Client) Status(ctx context.Context) (status Status, err error) {
	err = c.getJSON(ctx, StatusPath, &status)
	return status, err
}

// Images asks the registry for Images.Names.
func (c *Client) Images(ctx context.Context) ([]string, error) {
	var images Images
	err := c.getJSON(ctx, ImagesPath, &images)
	return images.Names, err
}

func (c *Client) getJSON(ctx context.Context, path string, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	return c.ask(ctx, http.MethodGet, path, answer)
}

func (c *Client) ask(ctx context.Context, method, path string, answer any) error {
	return c.send(ctx, method, path, http.NoBody, answer)
}

func (c *Client) send(ctx context.Context, method, path string, body io.Reader, answer any) error {
	client := http.Client{Transport: &http.Transport{
		DialContext:     func(ctx context.Context, _, _ string) (net.Conn, error) { return c.Dial(ctx) },
		TLSClientConfig: c.TLS, DisableKeepAlives: true,
	}}
	req, err := http.NewRequestWithContext(ctx, method, "https://"+Host+path, body)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("ask the built-in registry for %s: %w", path, registry.ReadError(resp))
	}
	return json.NewDecoder(io.LimitReader(resp.Body, maxAnswer)).Decode(answer)
}
