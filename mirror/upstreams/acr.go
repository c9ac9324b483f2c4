package upstreams

import (
	"cmp"
	"fmt"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/cloud/acr"
)

// ACRSettings is an instance of Alibaba Cloud Container Registry.
type ACRSettings struct {
	// InstanceID is the identifier of the instance, cri-....
	InstanceID string `yaml:"instanceId"`
	// Region is the region of the instance. The default follows from the registry's host name.
	Region string `yaml:"region"`
	// Endpoint is the address of ACR's OpenAPI, http(s)://HOST[:PORT]. The default is the endpoint of the region, inside the VPC
	// if the registry is reached there.
	Endpoint string `yaml:"endpoint"`
}

// Opener opens upstreams, and keeps the logins to ACR until Close.
type Opener struct {
	// Reach overrides the addresses of registries and of ACR's OpenAPI. It maps HOST[:PORT] to http(s)://HOST[:PORT].
	Reach map[string]string
	// Registerer receives the metrics of the logins.
	Registerer prometheus.Registerer

	mu       sync.Mutex
	logins   []*acr.Login
	replicas map[instance]*acr.Login // of the instances that ModelReplicas name
}

type instance struct{ id, registry string }

// maxReplicaLogins limits the number of ACR instances that the mirror logs in to for ModelReplicas.
const maxReplicaLogins = 100

// Addresses returns the address overrides in the format of mirror.Config.Reach.
func (o *Opener) Addresses() map[string]Upstream {
	all := map[string]Upstream{}
	for name, address := range o.Reach {
		scheme, host, _ := strings.Cut(address, "://")
		all[name] = Upstream{Registry: host, PlainHTTP: scheme == "http"}
	}
	return all
}

// ReplicaCredentials returns the credentials for an instance that a ModelReplica names. It implements mirror.ACR.
func (o *Opener) ReplicaCredentials(id, registry string) (auth.CredentialFunc, error) {
	host, _, _ := strings.Cut(registry, ":")
	if known, ok := acr.ParseHost(host); !ok || known.Instance == "" {
		return nil, fmt.Errorf("%s is not an enterprise instance of Alibaba Cloud Container Registry", registry)
	}
	key := instance{id, registry}
	o.mu.Lock()
	defer o.mu.Unlock()
	if login := o.replicas[key]; login != nil {
		return login.For(registry), nil
	}
	if len(o.replicas) >= maxReplicaLogins {
		return nil, fmt.Errorf("the mirror already has credentials for %d instances of ACR, which is the limit for ModelReplicas", maxReplicaLogins)
	}
	login, err := o.login(ACRSettings{InstanceID: id}, registry, registry)
	if err != nil {
		return nil, err
	}
	if o.replicas == nil {
		o.replicas = map[instance]*acr.Login{}
	}
	o.replicas[key] = login
	return login.For(registry), nil
}

// login prepares the login to the registry at host[:port]. name is the upstream's name in metrics. The caller holds mu.
func (o *Opener) login(a ACRSettings, host, name string) (*acr.Login, error) {
	cfg := acr.Config{
		InstanceID: a.InstanceID, Region: a.Region, Endpoint: a.Endpoint,
		Registerer: prometheus.WrapRegistererWith(prometheus.Labels{"upstream": name}, o.Registerer),
	}
	hostname, _, _ := strings.Cut(host, ":")
	if known, ok := acr.ParseHost(hostname); ok {
		if known.Instance == "" {
			return nil, fmt.Errorf("%s is a personal instance: only enterprise instances give temporary credentials, use a credentials file", hostname)
		}
		cfg.Region = cmp.Or(cfg.Region, known.Region)
		if cfg.Region != known.Region {
			return nil, fmt.Errorf("%s is in %s, not in %s", hostname, known.Region, cfg.Region)
		}
	}
	login, err := acr.New(cfg.ChooseEndpoints(hostname, o.Reach))
	if err != nil {
		return nil, err
	}
	o.logins = append(o.logins, login)
	return login, nil
}

// Close ends the logins. Call it after the mirror has ended.
func (o *Opener) Close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, login := range o.logins {
		login.Close()
	}
}
