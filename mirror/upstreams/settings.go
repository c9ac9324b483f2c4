package upstreams

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

// This file parses the settings with which a mirror connects and logs in to its registries. The
// command shoal mirror calls it once at the start, and for each instance of Alibaba Cloud Container
// Registry that a ModelReplica names.

// Entry is one registry, as a value of the flag --upstream describes it.
type Entry struct {
	// Name is the registry's HOST[:PORT] in image references.
	Name string `yaml:"name"`
	// Address is where the registry is reached, as http(s)://HOST[:PORT][/PATH]. The path precedes the names of
	// repositories, without a leading /v2. The default is https://NAME.
	Address string `yaml:"address"`
	// CA is a file of certificate authorities that are trusted in addition to the system's.
	CA string `yaml:"ca"`
	// ClientCert and ClientKey are files in PEM for a registry that demands a client certificate. ClientKey defaults to
	// the same file. Each connection reads them again. All requests show the certificate, also those for Pods.
	ClientCert string `yaml:"clientCert"`
	ClientKey  string `yaml:"clientKey"`
	// Insecure accepts any certificate.
	Insecure bool `yaml:"insecure"`
	// Credentials is a file in the format of docker's configuration, such as a mounted pull Secret. It is read again when it
	// changes. Without Credentials, ACR and ECR, a mirror with a tracker and certificates reads its user's docker configuration.
	Credentials string `yaml:"credentials"`
	// ACRSettings gets temporary credentials for an instance of Alibaba Cloud Container Registry.
	ACR *ACRSettings `yaml:"acr"`
	// ECR gets temporary credentials for a registry of Amazon ECR, with the role of the mirror.
	ECR bool `yaml:"ecr"`
	// Rate limits how many bytes of blobs are read per second, such as 200MiB. The default is no limit.
	Rate string `yaml:"rate"`
}

// Parse reads a value of --upstream: NAME, NAME=http(s)://HOST[:PORT][/PATH], or a YAML object with the fields of Entry.
//
//	registry.example.com
//	docker.io=https://registry-1.docker.io
//	{name: registry.example.com, credentials: /etc/shoal/pull.json, rate: 200MiB}
func Parse(value string) (Entry, error) {
	var e Entry
	value = strings.TrimSpace(value)
	if strings.HasPrefix(value, "{") {
		var err error
		if e, err = parseObject(value); err != nil {
			return Entry{}, fmt.Errorf("--upstream: %w", err)
		}
	} else {
		var hasAddress bool
		if e.Name, e.Address, hasAddress = strings.Cut(value, "="); hasAddress && e.Address == "" {
			return Entry{}, fmt.Errorf("--upstream %s: the address after = is missing", e.Name)
		}
	}
	if e.Name == "" {
		return Entry{}, errors.New("--upstream: a registry has no name: want NAME or NAME=https://HOST")
	}
	if strings.Contains(e.Name, "://") || strings.ContainsAny(e.Name, "@, ") { // it may have a password
		return Entry{}, errors.New("--upstream: a name is one HOST[:PORT], as in image references: " +
			"want NAME or NAME=https://HOST")
	}
	if _, _, err := e.Location(); err != nil {
		return Entry{}, fmt.Errorf("--upstream %s: %w", e.Name, err)
	}
	return e, nil
}

func parseObject(value string) (Entry, error) {
	documents, err := userinput.ParseYAML([]byte(value))
	if err != nil {
		return Entry{}, err
	}
	if len(documents) != 1 {
		return Entry{}, errors.New("want one object: repeat the flag for each registry")
	}
	return userinput.Decode[Entry](documents[0].Value)
}

// Location returns where the registry is reached, as HOST[:PORT][/PATH], and whether it speaks HTTP without TLS.
func (e Entry) Location() (location string, plainHTTP bool, err error) {
	if e.Address == "" {
		return e.Name, false, nil
	}
	u, err := url.Parse(e.Address)
	if err != nil {
		return "", false, errors.New("the address cannot be parsed: want http(s)://HOST[:PORT]") // the cause may quote a password
	}
	if (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "" {
		return "", false, fmt.Errorf("%q is not the address of a registry: want http(s)://HOST[:PORT]", u.Redacted())
	}
	prefix, err := repositoryPrefix(u.Path)
	return u.Host + prefix, u.Scheme == "http", err
}

// repositoryPrefix returns the part of an address's path that precedes the names of repositories.
// An address from containerd's hosts.toml can include /v2, the root of the registry's API
// (https://github.com/spegel-org/spegel/issues/1328).
func repositoryPrefix(path string) (string, error) {
	path = strings.TrimRight(path, "/")
	switch strings.Index(path+"/", "/v2/") {
	case -1:
		return path, nil
	case 0:
		return strings.TrimPrefix(path, "/v2"), nil
	}
	return "", fmt.Errorf("the path %s has /v2 in it, but the registry's API has to be at HOST/v2: "+
		"write HOST/v2/PREFIX, where PREFIX precedes the names of repositories", path)
}

// OpenAll returns the upstreams that the values of --upstream describe.
func (o *Opener) OpenAll(values []string) ([]Upstream, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	var all []Upstream
	seen := map[string]bool{}
	for _, value := range values {
		e, err := Parse(value)
		if err != nil {
			return nil, err
		}
		if seen[e.Name] {
			return nil, fmt.Errorf("--upstream %s is given twice", e.Name)
		}
		seen[e.Name] = true
		up, err := o.open(e)
		if err != nil {
			return nil, fmt.Errorf("--upstream %s: %w", e.Name, err)
		}
		all = append(all, up)
	}
	return all, nil
}

// open opens the upstream of an entry. The caller holds mu.
func (o *Opener) open(e Entry) (up Upstream, err error) {
	up.Name = e.Name
	if up.Registry, up.PlainHTTP, err = e.Location(); err != nil {
		return up, err
	}
	if up.TLS, err = e.TLS(); err != nil {
		return up, err
	}
	if e.Rate != "" {
		if up.BytesPerSecond, err = userinput.ParseSize(e.Rate); err != nil || up.BytesPerSecond <= 0 {
			return up, fmt.Errorf("rate %q: want bytes per second, such as 200MiB", e.Rate)
		}
	}
	host, _, _ := strings.Cut(up.Registry, "/")
	switch {
	case e.Credentials != "" && e.ACR != nil:
		return up, errors.New("credentials and acr exclude each other: give one")
	case e.Credentials != "":
		up.Credential = orByName(registry.SecretFile(e.Credentials), up.Registry, e.Name)
	case e.ACR != nil:
		login, err := o.login(*e.ACR, host, e.Name)
		if err != nil {
			return up, fmt.Errorf("acr: %w", err)
		}
		up.Credential = registry.ByHost(login.For(host))
	}
	if at, ok := o.Addresses()[e.Name]; ok && up.Registry == e.Name {
		up.Registry, up.PlainHTTP = at.Registry, at.PlainHTTP
	}
	if e.ECR {
		up.Credential, err = ecrLogin(e, up.Registry)
	}
	return up, err
}

// ecrLogin returns the logins of the mirror's role for an entry that is reached at location.
func ecrLogin(e Entry, location string) (registry.Logins, error) {
	switch {
	case e.Credentials != "" || e.ACR != nil:
		return nil, errors.New("credentials, acr and ecr exclude each other: give one")
	case !cloud.IsECR(e.Name):
		return nil, errors.New("ecr needs a name such as 123456789012.dkr.ecr.us-east-1.amazonaws.com")
	case e.Insecure || strings.HasPrefix(strings.ToLower(e.Address), "http:"):
		return nil, errors.New("ecr needs verified HTTPS: use an https address, and remove insecure")
	}
	host, _, _ := strings.Cut(location, "/")
	var chain cloud.AWS
	return func(ctx context.Context, asked, _ string) (auth.Credential, error) {
		if !registry.SameHost(asked, host) {
			return auth.EmptyCredential, nil
		}
		return chain.ECRLogin(ctx, e.Name)
	}, nil
}

// orByName returns the credentials for a registry's address, or else those for its name: a pull Secret is usually made for
// the name in image references.
func orByName(find registry.Logins, location, name string) registry.Logins {
	host, prefix, _ := strings.Cut(location, "/")
	return func(ctx context.Context, asked, repository string) (auth.Credential, error) {
		found, err := find(ctx, asked, repository)
		if err == nil && found == auth.EmptyCredential && registry.SameHost(asked, host) {
			return find(ctx, name, strings.TrimPrefix(repository, prefix+"/"))
		}
		return found, err
	}
}

// TLS returns how the registry is reached by HTTPS, or nil if the system's certificate authorities are enough.
func (e Entry) TLS() (*tls.Config, error) {
	config, err := registry.TLSFiles{CA: e.CA, ClientCert: e.ClientCert, ClientKey: e.ClientKey}.Load()
	if err != nil {
		return nil, err
	}
	if e.Insecure {
		config = cmp.Or(config, &tls.Config{MinVersion: tls.VersionTLS12})
		config.InsecureSkipVerify = true // the user asked for it
	}
	if _, plainHTTP, _ := e.Location(); plainHTTP && config != nil { // Parse reports the error
		return nil, errors.New("clientCert, ca and insecure have no effect on an http address: remove them, or use https")
	}
	return config, nil
}
