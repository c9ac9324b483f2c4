package fleet

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/internal/kube/extrameta"
)

// account is the ServiceAccount that Shoal's chart creates for hubs.
const account = "shoal-hub"

// ErrNotInstalled means that a cluster has no ServiceAccount for a hub.
var ErrNotInstalled = errors.New("there is no account " + account)

// Cluster is a cluster that is in the fleet or is being added to it, as accessed by an administrator.
type Cluster struct {
	config    *rest.Config
	client    kubernetes.Interface
	namespace string
	id        string
}

// NewCluster connects to a cluster. namespace is the namespace of Shoal there.
func NewCluster(ctx context.Context, config *rest.Config, namespace string) (*Cluster, error) {
	client, id, err := connect(ctx, config, extrameta.Installed(ctx, config, namespace))
	if err != nil {
		return nil, fmt.Errorf("the cluster: %w", err)
	}
	return &Cluster{config, client, namespace, id}, nil
}

// Description is what the hub should know about a cluster. Empty fields leave the existing values unchanged.
type Description struct {
	Name string
	// Server is the URL at which the hub reaches the API server of the cluster. Default: the URL in the administrator's
	// kubeconfig.
	Server string
	// Region replaces the existing region. Labels are added to the existing ones, and replace those with the same keys.
	// ModelDistributions can choose clusters by Labels.
	Region string
	Labels map[string]string
	// TokenLife is how long each token of the hub is valid. Default: DefaultTokenLife.
	TokenLife time.Duration
}

// AddResult is the result of Hub.Add.
type AddResult struct {
	Server  string
	Changed bool // the cluster was in the fleet before
	// UnreachableHere means that Server does not answer on this machine. The credentials were checked at another
	// address.
	UnreachableHere bool
	// Loopback means that Server is an address such as 127.0.0.1, at which the hub cannot reach the cluster.
	Loopback bool
	// TokenLife is how long each token is valid. It is 0 if the token does not expire, because the hub or the cluster has
	// a release that cannot renew it.
	TokenLife time.Duration
}

// Add adds a cluster to the fleet. If it is there already, Add changes its description and renews its credentials. The
// error wraps ErrNotInstalled if the cluster lacks Shoal.
func (h *Hub) Add(ctx context.Context, c *Cluster, e Description) (AddResult, error) {
	if err := h.checkDirect(); err != nil {
		return AddResult{}, err
	}
	if wrong := validation.IsDNS1123Subdomain(e.Name); len(wrong) > 0 {
		return AddResult{}, fmt.Errorf("%q cannot be a cluster's name: use lower-case letters, digits, '-' and '.'", e.Name)
	}
	old, err := h.checkName(ctx, e.Name, c.id)
	if err != nil {
		return AddResult{}, err
	}
	if e.TokenLife == 0 && old != nil {
		e.TokenLife, _ = time.ParseDuration(old.Annotations[tokenLifeAnnotation]) // 0 if it has none
	}
	if e.Server == "" && old != nil {
		e.Server = clusters.Read([]corev1.Secret{*old})[0].Server
	}
	life, err := h.tokenLife(ctx, c, e.TokenLife)
	if err != nil {
		return AddResult{}, err
	}
	token, err := c.createToken(ctx, h.id, life)
	if err != nil {
		return AddResult{}, err
	}
	done := AddResult{Changed: old != nil, TokenLife: token.life}
	err = h.checkAndStore(ctx, c, e, old, token, &done)
	if errors.Is(err, errUncertain) {
		return AddResult{}, err // the hub may already use the token, so it stays valid. The next Add revokes it
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
		defer cancel()
		return AddResult{}, errors.Join(err, c.deleteToken(ctx, token.secret))
	}
	if _, err := c.revokeTokens(ctx, h.id, token.secret); err != nil {
		return AddResult{}, fmt.Errorf("the hub has new credentials, but the old ones are still valid: run this again: %w", err)
	}
	return done, nil
}

// checkAndStore checks the new credentials and stores them in the hub.
func (h *Hub) checkAndStore(ctx context.Context, c *Cluster, e Description, old *corev1.Secret, token token, done *AddResult) error {
	secret, err := c.newSecret(e, token)
	if err != nil {
		return err
	}
	secret.Namespace = h.namespace
	checked := clusters.Check(ctx, []corev1.Secret{*secret})[0]
	if e.Server != "" && clusters.ReasonOf(errorOf(checked)) == clusters.Unreachable {
		// The hub may reach an address that this machine does not. Check the token at the address in the kubeconfig.
		near := e
		near.Server = ""
		other, err := c.newSecret(near, token)
		if err != nil {
			return err
		}
		if clusters.Check(ctx, []corev1.Secret{*other})[0].Err == nil {
			checked.Err, done.UnreachableHere = nil, true
		}
	}
	if checked.Err != nil {
		return checked.Err
	}
	done.Server, done.Loopback = checked.Server, isLoopback(checked.Server)
	return h.storeSecret(ctx, old, secret)
}

// errUncertain means that the hub may or may not have stored the new credentials.
var errUncertain = errors.New("the hub may have the new credentials or the former ones, which both stay valid: run this again")

// storeSecret creates the Secret that describes a cluster, or changes old if it is not nil. The error may be
// errUncertain.
func (h *Hub) storeSecret(ctx context.Context, old, secret *corev1.Secret) (err error) {
	if old == nil {
		_, err = h.secrets().Create(ctx, secret, metav1.CreateOptions{})
	} else {
		labels, annotations := old.Labels, maps.Clone(old.Annotations)
		maps.Copy(labels, secret.Labels)
		if annotations == nil {
			annotations = map[string]string{}
		}
		maps.Copy(annotations, secret.Annotations)
		old.Labels, old.Annotations, old.Data = labels, annotations, secret.Data
		_, err = h.secrets().Update(ctx, old, metav1.UpdateOptions{})
	}
	if err == nil {
		return nil
	}
	// The answer may have been lost after the hub stored the Secret.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	now, readErr := h.secrets().Get(ctx, secret.Name, metav1.GetOptions{})
	switch {
	case readErr == nil && bytes.Equal(now.Data["kubeconfig"], secret.Data["kubeconfig"]):
		return nil
	case readErr != nil && !apierrors.IsNotFound(readErr):
		return fmt.Errorf("%w: %w", errUncertain, errors.Join(err, readErr))
	case apierrors.IsNotFound(err):
		return fmt.Errorf("the hub has no namespace %s: install Shoal there first, or name its namespace with --hub-namespace", h.namespace)
	}
	return fmt.Errorf("the hub: %w", err)
}

// errorOf returns c.Err as an error. A nil *Error in an interface would not be nil.
func errorOf(c clusters.Cluster) error {
	if c.Err == nil {
		return nil
	}
	return c.Err
}

// newSecret returns the Secret that describes the cluster to the hub. Its namespace is not set.
func (c *Cluster) newSecret(e Description, token token) (*corev1.Secret, error) {
	config := rest.CopyConfig(c.config)
	if err := rest.LoadTLSFiles(config); err != nil {
		return nil, fmt.Errorf("the cluster's context: %w", err)
	}
	server := clientcmdapi.Cluster{Server: config.Host, TLSServerName: config.ServerName, CertificateAuthorityData: config.CAData}
	elsewhere := e.Server != "" && e.Server != config.Host
	if elsewhere {
		server.Server, server.TLSServerName = e.Server, ""
	}
	// A kubeconfig without a CA relies on the CAs of the system, or verifies nothing. If it verifies nothing, or the hub
	// uses another address, add the CA of the cluster.
	if len(server.CertificateAuthorityData) == 0 && (elsewhere || config.Insecure) {
		server.CertificateAuthorityData = token.ca
	}
	k := clientcmdapi.NewConfig()
	k.Clusters[e.Name] = &server
	k.AuthInfos[account] = &clientcmdapi.AuthInfo{Token: token.text}
	k.Contexts[e.Name] = &clientcmdapi.Context{Cluster: e.Name, AuthInfo: account}
	k.CurrentContext = e.Name
	raw, err := clientcmd.Write(*k)
	if err != nil {
		return nil, errors.New("the kubeconfig cannot be written") // err may quote the token
	}
	labels := map[string]string{}
	maps.Copy(labels, e.Labels)
	labels[clusters.KubeconfigLabel] = "true"
	if e.Region != "" {
		labels[clusters.RegionLabel] = e.Region
	}
	annotations := map[string]string{identityAnnotation: c.id, clusters.NamespaceAnnotation: c.namespace}
	if e.TokenLife != 0 {
		annotations[tokenLifeAnnotation] = e.TokenLife.String()
	}
	return &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: e.Name, Labels: labels, Annotations: annotations},
		Data:       map[string][]byte{"kubeconfig": raw},
	}, nil
}

func isLoopback(server string) bool {
	u, err := url.Parse(server)
	return err == nil && (u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback())
}
