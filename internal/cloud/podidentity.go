package cloud

import (
	"context"

	"github.com/shoal-project/shoal/internal/cloud/acr"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// CheckPodIdentity returns a *registry.LoginError if a login for a registry of ECR or ACR would come
// from the role of the machine, which all Pods of a node share. It sends no request. A process that
// has an identity of its own never falls back to that role.
func CheckPodIdentity(ctx context.Context, host string) error {
	hasOwn := acr.HasOwnKeys()
	if IsECR(host) {
		hasOwn = new(AWS).configured(ctx)
	}
	if hasOwn {
		return nil
	}
	return &registry.LoginError{Err: noPodIdentityError{}}
}

type noPodIdentityError struct{}

// RemedyNeeds answers problem.NeedsOf.
func (noPodIdentityError) RemedyNeeds() problem.Needs { return problem.Helm }

// Error implements error.
func (noPodIdentityError) Error() string {
	return "the Pod has no workload identity, and byName.registry never uses the role of a node: " +
		"give roles to the ServiceAccounts shoal-controller and shoal-mirror (Helm value cloudIdentity), " +
		"and restart their Pods"
}

// Refused tells the mirror that this is no outage.
func (noPodIdentityError) Refused() bool { return true }
