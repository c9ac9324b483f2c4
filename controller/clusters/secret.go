package clusters

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
)

// convention is a format of Secrets that describe clusters.
type convention struct {
	label, value string // of the Secret
	read         func(*corev1.Secret) (name string, connection *rest.Config, err error)
}

// conventions returns the supported conventions: Argo CD's (argo-cd/docs/operator-manual/declarative-setup.md, "Clusters"), and
// that of the kubeconfig provider of sigs.k8s.io/multicluster-runtime. If a Secret has both labels, the first
// convention takes precedence.
func conventions() []convention {
	return []convention{
		{"argocd.argoproj.io/secret-type", "cluster", readArgo},
		{KubeconfigLabel, "true", readKubeconfig},
	}
}

// regionKeys are the labels or annotations of a Secret that name the region. The first one that is set is used.
var regionKeys = []string{RegionLabel, corev1.LabelTopologyRegion}

const (
	// NamespaceAnnotation on a Secret names the namespace of Shoal in the cluster, if it is not defaultNamespace.
	NamespaceAnnotation = "shoal.dev/namespace"
	defaultNamespace    = "shoal-system"
	// IdentityAnnotation is on the Secrets of shoal cluster add. It is the UID of the cluster's namespace kube-system.
	IdentityAnnotation = "shoal.dev/cluster-id"
)

// entry is a cluster and its connection, as described by a Secret.
type entry struct {
	Cluster
	hasName     bool              // false if the name is invalid or taken by another cluster
	fingerprint [sha256.Size]byte // changes with the connection
	connection  *rest.Config      // nil if Err is set
	token       *renewableToken   // nil if the hub does not renew the credentials
}

// readSecret returns the cluster that a Secret describes. If the Secret is invalid, Err says why. If even the name
// cannot be read, hasName is false and Name is the name of the Secret.
func readSecret(secret *corev1.Secret) entry {
	e := entry{
		Cluster:     Cluster{Name: secret.Name, Secret: secret.Namespace + "/" + secret.Name, Labels: maps.Clone(secret.Labels)},
		fingerprint: fingerprint(secret, nil),
	}
	e.Namespace = cmp.Or(secret.Annotations[NamespaceAnnotation], defaultNamespace)
	for _, key := range regionKeys {
		e.Region = cmp.Or(e.Region, secret.Labels[key], secret.Annotations[key])
	}
	for _, c := range conventions() {
		if secret.Labels[c.label] != c.value {
			continue
		}
		name, connection, err := c.read(secret)
		if e.hasName = name != ""; e.hasName {
			e.Name = name
		}
		if err == nil {
			err = checkConnection(connection)
		}
		if err != nil {
			e.Err = newError(e.Name, Invalid, "Secret %s: %v", e.Secret, err)
			return e
		}
		e.connection, e.Server, e.Insecure = connection, connection.Host, connection.Insecure
		if c.label == KubeconfigLabel && secret.Annotations[IdentityAnnotation] != "" {
			e.token = parseRenewableToken(connection.BearerToken)
			e.fingerprint = fingerprint(secret, e.token)
		}
		return e
	}
	e.Err = newError(e.Name, Invalid, "Secret %s describes no cluster: label it as docs/clusters.md says", e.Secret)
	return e
}

// fingerprint returns a hash of everything in a Secret that determines the connection. The renewal of token, which may
// be nil, does not change it.
func fingerprint(secret *corev1.Secret, token *renewableToken) [sha256.Size]byte {
	h := sha256.New()
	for _, c := range conventions() {
		fmt.Fprintf(h, "%q ", secret.Labels[c.label])
	}
	fmt.Fprintf(h, "%q ", secret.Annotations[NamespaceAnnotation])
	for _, key := range slices.Sorted(maps.Keys(secret.Data)) {
		value := secret.Data[key]
		if token != nil {
			value = bytes.ReplaceAll(value, []byte(token.text), []byte(token.anchor.UID))
		}
		fmt.Fprintf(h, "%q %q ", key, value)
	}
	return [sha256.Size]byte(h.Sum(nil))
}

// clusterName matches the names that spec.targets.clusters.names allows (ClusterName in api/v1alpha1).
var clusterName = regexp.MustCompile(`^[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?$`)

// argoConfig is the JSON in the key config of Argo CD's Secrets.
type argoConfig struct {
	Username    string `json:"username"`
	Password    string `json:"password"`
	BearerToken string `json:"bearerToken"`
	TLS         struct {
		Insecure   bool   `json:"insecure"`
		ServerName string `json:"serverName"`
		CAData     []byte `json:"caData"`
		CertData   []byte `json:"certData"`
		KeyData    []byte `json:"keyData"`
	} `json:"tlsClientConfig"`
	AWS                json.RawMessage `json:"awsAuthConfig"`
	Exec               json.RawMessage `json:"execProviderConfig"`
	ProxyURL           string          `json:"proxyUrl"`
	DisableCompression bool            `json:"disableCompression"`
}

func readArgo(secret *corev1.Secret) (string, *rest.Config, error) {
	name := string(secret.Data["name"])
	if !clusterName.MatchString(name) {
		return "", nil, errors.New("give the cluster a name under the key name: lower-case letters, digits, '-' and '.'")
	}
	var c argoConfig
	if err := json.Unmarshal(secret.Data["config"], &c); err != nil {
		return name, nil, fmt.Errorf("the key config has to be JSON as Argo CD reads it, with bearerToken, tlsClientConfig, or username and password%s", errorPosition(err))
	}
	if isSet(c.Exec) || isSet(c.AWS) {
		return name, nil, errors.New("execProviderConfig and awsAuthConfig run programs on the hub, which is refused: put bearerToken, or tlsClientConfig.certData and keyData, into config")
	}
	connection := &rest.Config{
		Host: string(secret.Data["server"]), BearerToken: c.BearerToken, Username: c.Username, Password: c.Password,
		TLSClientConfig: rest.TLSClientConfig{
			Insecure: c.TLS.Insecure, ServerName: c.TLS.ServerName, CAData: c.TLS.CAData, CertData: c.TLS.CertData, KeyData: c.TLS.KeyData,
		},
		DisableCompression: c.DisableCompression,
	}
	if c.ProxyURL != "" {
		u, err := parseProxy(c.ProxyURL)
		if err != nil {
			return name, nil, err
		}
		connection.Proxy = http.ProxyURL(u)
	}
	return name, connection, nil
}

// errorPosition describes the position of a JSON error. The text of err may quote credentials, and is not used.
func errorPosition(err error) string {
	var syntax *json.SyntaxError
	var kind *json.UnmarshalTypeError
	var encoding base64.CorruptInputError
	switch {
	case errors.As(err, &syntax):
		return fmt.Sprintf(": byte %d is not JSON", syntax.Offset)
	case errors.As(err, &encoding): // an UnmarshalTypeError wraps it
		return ": caData, certData and keyData are base64"
	case errors.As(err, &kind):
		return fmt.Sprintf(": the value of %s is of another type", kind.Field)
	}
	return ""
}

func isSet(raw json.RawMessage) bool { return len(raw) > 0 && string(raw) != "null" }

func readKubeconfig(secret *corev1.Secret) (string, *rest.Config, error) {
	name := secret.Name
	raw := secret.Data["kubeconfig"]
	if len(raw) == 0 {
		return name, nil, errors.New("put a kubeconfig under the key kubeconfig")
	}
	k, err := clientcmd.Load(raw)
	if err != nil { // err may quote the kubeconfig, so it is dropped
		return name, nil, errors.New("the value of the key kubeconfig is no kubeconfig: try it with kubectl --kubeconfig FILE version")
	}
	if err := checkKubeconfig(k); err != nil {
		return name, nil, err
	}
	connection, err := clientcmd.NewNonInteractiveClientConfig(*k, k.CurrentContext, &clientcmd.ConfigOverrides{}, nil).ClientConfig()
	if err != nil {
		return name, nil, errors.New("the kubeconfig cannot be used: check that it has a server and exactly one way to log in")
	}
	return name, connection, nil
}

// checkKubeconfig returns an error if a kubeconfig would run programs or read files on the hub.
func checkKubeconfig(k *clientcmdapi.Config) error {
	current, ok := k.Contexts[k.CurrentContext]
	if !ok {
		return errors.New("the current-context of the kubeconfig names no existing context: set it with kubectl config use-context")
	}
	user, cluster := k.AuthInfos[current.AuthInfo], k.Clusters[current.Cluster]
	switch {
	case cluster == nil:
		return errors.New("the current context of the kubeconfig names a cluster that is not in it: create it with kubectl config view --minify --flatten --raw")
	case user == nil:
		return errors.New("the current context of the kubeconfig names a user who is not in it: create it with kubectl config view --minify --flatten --raw")
	case user.Exec != nil, user.AuthProvider != nil:
		return errors.New("exec and auth-provider run programs on the hub, which is refused: give the user a token or a client certificate (docs/clusters.md)")
	case user.TokenFile != "", user.ClientCertificate != "", user.ClientKey != "", cluster.CertificateAuthority != "":
		return errors.New("the kubeconfig names files, which the hub does not have: create it with kubectl config view --minify --flatten --raw, and replace tokenFile by token with the content of that file")
	}
	if cluster.ProxyURL != "" {
		if _, err := parseProxy(cluster.ProxyURL); err != nil {
			return err
		}
	}
	return nil
}

func parseProxy(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || !slices.Contains([]string{"http", "https", "socks5"}, u.Scheme) {
		return nil, errors.New("the proxy's URL has to be http://, https:// or socks5:// with a host")
	}
	return u, nil
}

// checkConnection returns an error if a connection cannot work.
func checkConnection(c *rest.Config) error {
	u, err := url.Parse(c.Host)
	switch {
	case err != nil || u.Scheme != "https" || u.Host == "" || u.User != nil:
		return errors.New("the server has to be https:// with a host: credentials go over nothing else")
	case (len(c.CertData) == 0) != (len(c.KeyData) == 0):
		return errors.New("it has a client certificate without its key, or a key without its certificate: give both")
	case c.BearerToken == "" && c.Username == "" && len(c.CertData) == 0:
		return errors.New("it has no credentials: give a token, a client certificate with its key, or a username with its password")
	}
	if _, err := rest.TLSConfigFor(c); err != nil {
		return fmt.Errorf("its certificates cannot be used: %w", err)
	}
	return nil
}

// readSecrets returns the clusters that the Secrets describe, and the hub if it is not nil, sorted by name. If several
// have the same name, the hub has precedence, and then the oldest Secret. The others get an error that names the one
// with precedence.
func readSecrets(hub *entry, secrets []corev1.Secret) []entry {
	slices.SortFunc(secrets, func(a, b corev1.Secret) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	var all []entry
	holders := map[string]string{}
	if hub != nil {
		all = append(all, *hub)
		holders[hub.Name] = "the hub itself"
	}
	for i := range secrets {
		e := readSecret(&secrets[i])
		if holder, taken := holders[e.Name]; taken && e.hasName {
			e.Err = newError(e.Name, Invalid, "the cluster in Secret %s has a name that %s already uses: give this cluster another name, or delete its Secret", e.Secret, holder)
			e.connection, e.hasName = nil, false
		} else if e.hasName {
			holders[e.Name] = "Secret " + e.Secret
		}
		all = append(all, e)
	}
	slices.SortStableFunc(all, func(a, b entry) int { return cmp.Compare(a.Name, b.Name) })
	return all
}
