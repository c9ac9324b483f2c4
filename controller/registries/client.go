package registries

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/cloud/acr"
	"github.com/shoal-project/shoal/internal/egress"
	"github.com/shoal-project/shoal/internal/fleetregistry"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// Client opens registries with the credentials that Secrets hold. Its methods may be called from several goroutines.
type Client struct {
	ReadSecret SecretReader
	// Roles says which namespaces may use the roles of this process. Set it before the first use.
	Roles cloud.Policy
	// BuiltIn is nil if there is no built-in registry. Set it before the first use.
	BuiltIn *builtin.Client
	// Fleet is the registry for the models of annotations. Set it before the first use.
	Fleet fleetregistry.Registry

	aws      cloud.AWS
	reach    map[string]string
	liveness registry.Liveness // of all registries

	mu        sync.Mutex
	acrLogins map[acr.Host]*acr.Login // by instance, region and network
	secrets   map[types.NamespacedName]cachedSecret
}

// NewClient returns a Client. reach maps hosts to the addresses at which they are reached instead, as http(s)://HOST[:PORT].
func NewClient(secrets SecretReader, reach map[string]string) *Client {
	return &Client{ReadSecret: secrets, reach: reach}
}

// Close ends the logins to ACR instances. Repositories that were opened stay open.
func (c *Client) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, l := range c.acrLogins {
		l.Close()
	}
	c.acrLogins = nil
}

// Open returns the repository of a location. The Secret that the location names is in namespace. The caller closes the
// repository. The error is a *SecretError or a *registry.Error, or says that the location is invalid.
func (c *Client) Open(ctx context.Context, namespace string, l Location) (*registry.Repository, error) {
	return c.open(ctx, c.cachedSecretData, namespace, l)
}

// OpenForDeletion is Open, but uses the last known login if the Secret is gone. When a namespace is deleted, its Secrets
// go before the tags of its models.
func (c *Client) OpenForDeletion(ctx context.Context, namespace string, l Location) (*registry.Repository, error) {
	return c.open(ctx, c.lastSecretData, namespace, l)
}

func (c *Client) open(ctx context.Context, read SecretReader, namespace string, l Location) (*registry.Repository, error) {
	namespace, l, err := c.WithLogins(namespace, l)
	if err != nil {
		return nil, err
	}
	return c.connect(ctx, read, namespace, l)
}

// connect opens a location whose Secret is in namespace. If read is nil, it uses no login.
func (c *Client) connect(ctx context.Context, read SecretReader, namespace string, l Location) (*registry.Repository, error) {
	if l.Host == "" { // a CRD without the earlier name of the field has dropped it
		return nil, errors.New("a registry has no address: give it as spec.targets.registries[].host")
	}
	// Few retries: the caller retries the whole operation, resumes where it stopped, and may choose another registry.
	cfg := registry.Config{UserAgent: "shoal-controller", Liveness: &c.liveness, Retry: registry.Retry{Tries: 5, Base: 500 * time.Millisecond, Max: 5 * time.Second}}
	if l.Host == builtin.Host {
		return c.openBuiltIn(namespace, l, cfg)
	}
	cfg.Help.ClientCert = "in the keys tls.crt and tls.key of the registry's secret"
	find, err := c.credentials(ctx, read, namespace, l)
	if err != nil {
		return nil, err
	}
	if cfg.TLS, err = c.clientTLS(ctx, read, namespace, l); err != nil {
		return nil, err
	}
	host := l.Host
	switch other := c.reach[l.Host]; {
	case other != "":
		u, err := url.Parse(other)
		if err != nil {
			return nil, err
		}
		host, cfg.PlainHTTP = u.Host, u.Scheme == "http"
	case l.Insecure:
		cfg.TLS.InsecureSkipVerify = true // the user has set insecure
		if cfg.PlainHTTP, err = speaksHTTP(ctx, host, cfg.TLS); err != nil {
			return nil, err
		}
	}
	cfg.Credential = func(ctx context.Context, asking string) (auth.Credential, error) {
		if !registry.SameHost(asking, host) { // a redirect to another host must not get the credentials
			return auth.EmptyCredential, nil
		}
		return find(ctx, asking)
	}
	return registry.Open(host+"/"+l.Repository, cfg)
}

// speaksHTTP reports whether a registry that is marked as insecure speaks plain HTTP instead of TLS.
func speaksHTTP(ctx context.Context, host string, config *tls.Config) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	transport := egress.Transport{Base: egress.Follow(&http.Transport{
		DialContext:       (&net.Dialer{Control: egress.RefuseMetadata}).DialContext,
		TLSClientConfig:   config,
		DisableKeepAlives: true,
	})}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+host+"/v2/", http.NoBody)
	if err != nil {
		return false, err
	}
	resp, err := transport.RoundTrip(req)
	if err == nil {
		return false, resp.Body.Close()
	}
	_, atProxy := errors.AsType[*egress.ProxyError](err)
	_, isNoTLS := errors.AsType[tls.RecordHeaderError](err)
	switch {
	case atProxy:
	case isNoTLS, errors.Is(err, http.ErrSchemeMismatch):
		return true, nil
	case certs.ReceivedAlert(err) != "": // the first request fails, too, and says what to do
		return false, nil
	}
	return false, &registry.Error{Registry: host, Op: "reach it", Err: err}
}

// Credentials returns the function by which requests to a location get their credentials. The error is a *SecretError if the
// Secret is missing or has no entry for the registry, or if the namespace may not use the role that it needs.
func (c *Client) Credentials(ctx context.Context, namespace string, l Location) (auth.CredentialFunc, error) {
	return c.credentials(ctx, c.cachedSecretData, namespace, l)
}

func (c *Client) credentials(ctx context.Context, read SecretReader, namespace string, l Location) (auth.CredentialFunc, error) {
	switch {
	case read == nil:
	case l.Secret != "":
		return c.secretCredentials(ctx, read, namespace, l)
	case l.InFleetRegistry() && c.Fleet.WorkloadIdentity && l.Host == c.Fleet.Host:
		return c.workloadCredentials(ctx)
	case cloud.IsECR(l.Host):
		return c.ecrCredentials(namespace, l)
	case l.ACRInstance != "":
		if err := c.Roles.PermitACR(namespace); err != nil {
			return nil, &SecretError{fmt.Errorf("registry %s: %w", l.Host, err)}
		}
		login, err := c.acrLogin(l)
		if err != nil {
			return nil, err
		}
		find := login.For(l.Host)
		return func(ctx context.Context, _ string) (auth.Credential, error) { return find(ctx, l.Host) }, nil
	}
	return auth.StaticCredential("", auth.EmptyCredential), nil
}

// ecrCredentials returns the logins of this process's role for a registry of Amazon ECR.
func (c *Client) ecrCredentials(namespace string, l Location) (auth.CredentialFunc, error) {
	err := c.Roles.Permit(namespace)
	if err == nil && l.Insecure {
		err = errors.New("the hub's role is used only with verified HTTPS: remove insecure, or name a secret")
	}
	switch {
	case err == nil:
		return func(ctx context.Context, _ string) (auth.Credential, error) { return c.aws.ECRLogin(ctx, l.Host) }, nil
	case c.reach[l.Host] != "": // a proxy at that address may need no login
		return func(context.Context, string) (auth.Credential, error) {
			return auth.EmptyCredential, &registry.LoginError{Err: err}
		}, nil
	}
	return nil, &SecretError{fmt.Errorf("registry %s: %w", l.Host, err)}
}

// acrLogin returns the login to the ACR instance of a location. All objects share it.
func (c *Client) acrLogin(l Location) (*acr.Login, error) {
	host, _ := acr.ParseHost(l.Host)
	key := acr.Host{Instance: l.ACRInstance, Region: l.Region, Network: host.Network}
	c.mu.Lock()
	defer c.mu.Unlock()
	if login := c.acrLogins[key]; login != nil {
		return login, nil
	}
	cfg := acr.Config{InstanceID: l.ACRInstance, Region: l.Region}
	login, err := acr.New(cfg.ChooseEndpoints(l.Host, c.reach))
	if err != nil {
		return nil, err
	}
	if c.acrLogins == nil {
		c.acrLogins = map[acr.Host]*acr.Login{}
	}
	c.acrLogins[key] = login
	return login, nil
}

// PullConfig returns the docker configuration with which a cluster pulls from a location. It contains the entry of this
// registry only, whatever else the user's Secret has.
func (c *Client) PullConfig(ctx context.Context, namespace string, l Location) ([]byte, error) {
	namespace, l, err := c.WithLogins(namespace, l)
	if err != nil {
		return nil, err
	}
	data, err := c.cachedSecretData(ctx, namespace, l.PullSecret)
	if err != nil {
		return nil, err
	}
	found, err := LoginFromSecret(ctx, data, l.Host, l.Repository)
	if err != nil {
		return nil, &SecretError{fmt.Errorf("the Secret %s/%s %w", namespace, l.PullSecret, err)}
	}
	login := base64.StdEncoding.EncodeToString([]byte(found.Username + ":" + found.Password))
	return json.Marshal(map[string]any{"auths": map[string]any{l.Host: map[string]string{"auth": login}}})
}
