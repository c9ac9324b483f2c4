package registries

import (
	"context"
	"fmt"

	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/cloud/acr"
	"github.com/shoal-project/shoal/internal/fleetregistry"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// This file has the access to the fleet's registry. The operator's logins are valid for all of it,
// so these checks keep a namespace from the models of the others.

// operatorsSecret is the PullSecret of a location in the fleet's registry. No Secret has this name.
const operatorsSecret = "(operator)"

// InFleetRegistry reports whether l is in a repository for annotations, whoever that belongs to.
func (l Location) InFleetRegistry() bool {
	return l.Host != builtin.Host && fleetregistry.IsReserved(l.Repository)
}

// WithLogins returns the namespace that has the Secrets of a location, and the location with their
// names. Only a location in the fleet's registry changes. The error is a *SecretError.
func (c *Client) WithLogins(namespace string, l Location) (string, Location, error) {
	switch {
	case !l.InFleetRegistry():
		return namespace, l, nil
	case !c.Fleet.BelongsTo(namespace, l.Host, l.Repository):
		return namespace, l, &SecretError{fmt.Errorf("%s: %w", l.Reference(), fleetregistry.ErrReserved)}
	}
	return c.Fleet.SecretNamespace, c.inFleet(l.Repository), nil
}

// inFleet takes nothing else from a user's location: insecure would show the login to the network.
func (c *Client) inFleet(repository string) Location {
	f := c.Fleet
	return Location{Host: f.Host, Repository: repository, Secret: f.Secret, PullSecret: f.PullSecret}
}

// WithMirrorsRole returns l without a PullSecret if mirrors read it with their workload identity.
// They do so only for a repository of the namespace itself.
func (c *Client) WithMirrorsRole(namespace string, l Location) Location {
	if c.Fleet.WorkloadIdentity && c.Fleet.BelongsTo(namespace, l.Host, l.Repository) {
		l.PullSecret, l.PullACRInstance = "", c.Fleet.ACRInstance
	}
	return l
}

// workloadCredentials returns the logins of this Pod's role for the fleet's registry. The operator
// has chosen that role for all of Fleet.Namespaces, so Roles does not apply.
func (c *Client) workloadCredentials(ctx context.Context) (auth.CredentialFunc, error) {
	host := c.Fleet.Host
	if err := cloud.CheckPodIdentity(ctx, host); err != nil {
		return nil, &SecretError{fmt.Errorf("registry %s: %w", host, err)}
	}
	find := c.aws.ECRLogin
	if !cloud.IsECR(host) {
		name, _ := acr.ParseHost(host)
		login, err := c.acrLogin(Location{Host: host, Region: name.Region, ACRInstance: c.Fleet.ACRInstance})
		if err != nil {
			return nil, err
		}
		find = login.For(host)
	}
	return func(ctx context.Context, _ string) (auth.Credential, error) { return find(ctx, host) }, nil
}

// OpenInFleet opens any repository of the fleet's registry. Its name must not come from a user.
func (c *Client) OpenInFleet(ctx context.Context, repository string) (*registry.Repository, error) {
	return c.connect(ctx, c.cachedSecretData, c.Fleet.SecretNamespace, c.inFleet(repository))
}

// OpenInFleetAnonymously is OpenInFleet without a login. It shows a client certificate, as mirrors do for every Pod.
func (c *Client) OpenInFleetAnonymously(ctx context.Context, repository string) (*registry.Repository, error) {
	return c.connect(ctx, nil, c.Fleet.SecretNamespace, c.inFleet(repository))
}
