package registries

import (
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"oras.land/oras-go/v2/registry/remote/auth"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/internal/oci/registry"
)

// SecretReader returns the data of a Secret. The error is a *SecretError if the user has to correct the Secret.
type SecretReader func(ctx context.Context, namespace, name string) (map[string][]byte, error)

// SecretsOf reads Secrets from an API server. The reader must not be a cache: a cache would list all Secrets of the cluster.
func SecretsOf(server client.Reader) SecretReader {
	return func(ctx context.Context, namespace, name string) (map[string][]byte, error) {
		var s corev1.Secret
		err := server.Get(ctx, types.NamespacedName{Namespace: namespace, Name: name}, &s)
		if apierrors.IsNotFound(err) {
			return nil, &SecretError{fmt.Errorf("there is no Secret %s in namespace %s: create it, and the model continues by itself", name, namespace)}
		}
		if apierrors.IsForbidden(err) {
			return nil, &SecretError{fmt.Errorf("no permission to read the Secret %s in namespace %s: allow the verb get for secrets there: %w", name, namespace, err)}
		}
		if err != nil {
			return nil, fmt.Errorf("read Secret %s/%s: %w", namespace, name, err)
		}
		return s.Data, nil
	}
}

// SecretError means that a Secret is missing, unreadable or incomplete, and that a user has to correct it.
type SecretError struct{ Err error }

// Error implements error.
func (e *SecretError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *SecretError) Unwrap() error { return e.Err }

// cachedSecret is the data of a Secret, and when it was read.
type cachedSecret struct {
	data map[string][]byte
	at   time.Time
	// doubted is set by RereadSecrets.
	doubted bool
}

const (
	// secretRereadTime is how long a cached Secret is used without reading it again. Registries are checked every few
	// minutes for as long as a model exists. These checks should not cause requests to the API server.
	secretRereadTime = 6 * time.Hour
	// secretCacheTime is how long lastSecretData may use it. It is longer, so that a check renews the entry in time.
	secretCacheTime = 12 * time.Hour
)

func (c *Client) cached(namespace, name string) (cachedSecret, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s, ok := c.secrets[types.NamespacedName{Namespace: namespace, Name: name}]
	return s, ok
}

// cachedSecretData returns the data of a Secret for a registry, from the cache if possible. Errors are not cached.
func (c *Client) cachedSecretData(ctx context.Context, namespace, name string) (map[string][]byte, error) {
	if s, ok := c.cached(namespace, name); ok && !s.doubted && time.Since(s.at) < secretRereadTime {
		return s.data, nil
	}
	return c.freshSecretData(ctx, namespace, name)
}

// lastSecretData is cachedSecretData, but returns the last known data of a Secret that cannot be read any more.
func (c *Client) lastSecretData(ctx context.Context, namespace, name string) (map[string][]byte, error) {
	data, err := c.cachedSecretData(ctx, namespace, name)
	if s, ok := c.cached(namespace, name); err != nil && ok && time.Since(s.at) < secretCacheTime {
		return s.data, nil
	}
	return data, err
}

// freshSecretData reads a Secret, and caches it.
func (c *Client) freshSecretData(ctx context.Context, namespace, name string) (map[string][]byte, error) {
	key := types.NamespacedName{Namespace: namespace, Name: name}
	data, err := c.ReadSecret(ctx, namespace, name)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.secrets == nil {
		c.secrets = map[types.NamespacedName]cachedSecret{}
	}
	maps.DeleteFunc(c.secrets, func(_ types.NamespacedName, s cachedSecret) bool { return time.Since(s.at) >= secretCacheTime })
	c.secrets[key] = cachedSecret{data: data, at: time.Now()}
	return data, nil
}

// RereadSecrets makes the next use of each Secret of a namespace read it again. Call it after a failure:
// the user may have corrected a Secret, or the operator one for the fleet's registry.
// OpenForDeletion still has the last known data.
func (c *Client) RereadSecrets(namespace string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, s := range c.secrets {
		if key.Namespace == namespace || key.Namespace == c.Fleet.SecretNamespace {
			s.doubted = true
			c.secrets[key] = s
		}
	}
}

// ConfirmSecrets is RereadSecrets for a new or changed object with these locations. It also forgets those of its Secrets
// that cannot be read now, so that the object gains no login of a Secret that was deleted before.
func (c *Client) ConfirmSecrets(ctx context.Context, namespace string, locations []Location) {
	c.RereadSecrets(namespace)
	for _, l := range locations {
		if _, ok := c.cached(namespace, l.Secret); !ok {
			continue
		}
		if _, err := c.cachedSecretData(ctx, namespace, l.Secret); err != nil { // the object's next operation reports it
			c.mu.Lock()
			delete(c.secrets, types.NamespacedName{Namespace: namespace, Name: l.Secret})
			c.mu.Unlock()
		}
	}
}

// ForgetSecrets removes the Secrets of a namespace from the cache. Call it when no object there needs them.
func (c *Client) ForgetSecrets(namespace string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.secrets, func(key types.NamespacedName, _ cachedSecret) bool { return key.Namespace == namespace })
}

// secretRefreshTime is the maximum age of the data that RefreshingSecret caches.
const secretRefreshTime = 30 * time.Second

// RefreshingSecret returns a function that returns the data of a Secret and caches it for 30 seconds. A source calls
// the function whenever it needs credentials: temporary ones expire while a large model is packed. If name is empty,
// the data is nil.
func (c *Client) RefreshingSecret(namespace, name string) func(context.Context) (map[string][]byte, error) {
	var mu sync.Mutex
	var data map[string][]byte
	var at time.Time
	return func(ctx context.Context) (map[string][]byte, error) {
		mu.Lock()
		defer mu.Unlock()
		if name == "" || data != nil && time.Since(at) < secretRefreshTime {
			return data, nil
		}
		fresh, err := c.ReadSecret(ctx, namespace, name)
		if err == nil {
			data, at = fresh, time.Now()
		}
		return fresh, err
	}
}

// secretCredentials returns a function that returns the login in the Secret of a location, as read returns it. A client
// asks a second time only if its login is no longer enough, so the Secret is then read again.
func (c *Client) secretCredentials(ctx context.Context, read SecretReader, namespace string, l Location) (auth.CredentialFunc, error) {
	first, err := secretLogin(ctx, read, namespace, l)
	if err != nil {
		return nil, err
	}
	var asked atomic.Bool
	return func(ctx context.Context, _ string) (auth.Credential, error) {
		if asked.Swap(true) {
			// An API server that is down must not end a push whose login may still be valid.
			if current, err := secretLogin(ctx, c.freshSecretData, namespace, l); err == nil {
				return current, nil
			}
		}
		return first, nil
	}, nil
}

// secretLogin returns the login for a location from its Secret.
func secretLogin(ctx context.Context, read SecretReader, namespace string, l Location) (auth.Credential, error) {
	data, err := read(ctx, namespace, l.Secret)
	if err != nil {
		return auth.EmptyCredential, err
	}
	if _, hasLogins := data[corev1.DockerConfigJsonKey]; hasClientCert(data) && !hasLogins {
		return auth.EmptyCredential, nil
	}
	found, err := findLogin(ctx, data, l.Host, l.Repository)
	if err == nil && found == auth.EmptyCredential {
		err = fmt.Errorf("has no credentials for the registry %s: create it with `kubectl create secret docker-registry --docker-server=%s`", l.Host, l.Host)
	}
	if err != nil {
		return auth.EmptyCredential, &SecretError{fmt.Errorf("the Secret %s/%s %w", namespace, l.Secret, err)}
	}
	return found, nil
}

func hasClientCert(data map[string][]byte) bool {
	return len(data[corev1.TLSCertKey]) > 0 || len(data[corev1.TLSPrivateKeyKey]) > 0
}

// clientTLS returns the configuration for a location, with the client certificate of its Secret if that has one.
// Without read, the cache is used.
func (c *Client) clientTLS(ctx context.Context, read SecretReader, namespace string, l Location) (*tls.Config, error) {
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if l.Secret == "" {
		return config, nil
	}
	if read == nil {
		read = c.cachedSecretData
	}
	data, err := read(ctx, namespace, l.Secret)
	if err != nil || !hasClientCert(data) {
		return config, err
	}
	pair, err := tls.X509KeyPair(data[corev1.TLSCertKey], data[corev1.TLSPrivateKeyKey])
	if err != nil {
		return nil, &SecretError{fmt.Errorf("the Secret %s/%s has no usable client certificate: put a certificate into %s "+
			"and its key into %s, both in PEM: %w", namespace, l.Secret, corev1.TLSCertKey, corev1.TLSPrivateKeyKey, err)}
	}
	// With Certificates, Go would send none to a registry that names other authorities, and the advice would be wrong.
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	return config, nil
}

// findLogin is LoginFromSecret, but the login may be a token, or empty.
func findLogin(
	ctx context.Context, data map[string][]byte, host, repository string,
) (auth.Credential, error) {
	raw, ok := data[corev1.DockerConfigJsonKey]
	if !ok {
		return auth.EmptyCredential, fmt.Errorf("has no key %s: create it with `kubectl create secret docker-registry`", corev1.DockerConfigJsonKey)
	}
	find, err := registry.Secret(raw)
	if err != nil {
		return auth.EmptyCredential, fmt.Errorf("has a key %s that %w", corev1.DockerConfigJsonKey, err)
	}
	return find(ctx, host, repository)
}

// LoginFromSecret returns the user and password for a registry from the data of a Secret of the type
// kubernetes.io/dockerconfigjson. The text of the error continues a sentence that begins with the Secret's name, as in
// "the Secret default/pull has no key .dockerconfigjson". It quotes nothing of the Secret's content.
func LoginFromSecret(
	ctx context.Context, data map[string][]byte, host, repository string,
) (auth.Credential, error) {
	found, err := findLogin(ctx, data, host, repository)
	switch {
	case err != nil:
		return auth.EmptyCredential, err
	case found.Username == "" || found.Password == "":
		return auth.EmptyCredential, fmt.Errorf("has no user and password for the registry %s: create it with `kubectl create secret docker-registry --docker-server=%s`", host, host)
	}
	return found, nil
}
