// Package cloud gets the credentials of this process, such as the role of a Pod. It asks the SDKs of
// AWS, Alibaba Cloud, Google Cloud and Azure. The commands, the hub, packing Jobs
// and the mirror use them for buckets and for Amazon ECR.
//
// The credentials go only to the cloud's own endpoints, or to those that the operator has chosen.
package cloud

import (
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/text/problem"
)

// Policy says whose ModelDistributions may use the roles of Shoal's Pods. "*" stands for all
// namespaces.
type Policy struct {
	// Namespaces may use the roles for buckets and ECR.
	Namespaces []string `json:"namespaces,omitzero"`
	// ACRNamespaces may use the roles for ACR. nil means all, and an empty list none.
	ACRNamespaces []string `json:"acrNamespaces,omitzero"`
	// Endpoints of buckets get a role's credentials although they are not known as the cloud's own.
	// Each is http(s)://HOST[:PORT]. The first label of HOST may be "*".
	Endpoints []string `json:"endpoints,omitzero"`
}

var (
	isNamespace = regexp.MustCompile(`^(\*|[a-z0-9]([a-z0-9-]*[a-z0-9])?)$`)
	isEndpoint  = regexp.MustCompile(`^https?://((\*\.)?[A-Za-z0-9.-]+|\[[0-9A-Fa-f:]+\])(:\d+)?$`)
)

// Check returns an error if an entry could never match.
func (p Policy) Check() error {
	for _, name := range slices.Concat(p.Namespaces, p.ACRNamespaces) {
		if !isNamespace.MatchString(name) {
			return fmt.Errorf("%q cannot use a role: want the name of a namespace, or * for all", name)
		}
	}
	for i, endpoint := range p.Endpoints {
		if !isEndpoint.MatchString(endpoint) { // not quoted: it may contain a password
			return fmt.Errorf("entry %d of --role-endpoints: want http(s)://HOST[:PORT] or https://*.DOMAIN", i+1)
		}
	}
	return nil
}

// Permit returns an error unless a namespace may use the roles for buckets and ECR.
func (p Policy) Permit(namespace string) error {
	return permit(p.Namespaces, namespace, "hub.roles.namespaces (--role-namespaces)")
}

// PermitACR returns an error unless a namespace may use the roles for ACR.
func (p Policy) PermitACR(namespace string) error {
	if p.ACRNamespaces == nil {
		return nil
	}
	return permit(p.ACRNamespaces, namespace, "hub.roles.acrNamespaces (--acr-role-namespaces)")
}

func permit(allowed []string, namespace, setting string) error {
	if slices.Contains(allowed, "*") || slices.Contains(allowed, namespace) {
		return nil
	}
	return problem.New("the namespace %s may not use the hub's role", namespace).Advise(problem.Helm,
		"name a secret, or have the namespace added to the Helm value %s", setting)
}

// Only returns the part of the policy that applies to a namespace. It names no other namespace.
func (p Policy) Only(namespace string) Policy {
	var part Policy
	if p.Permit(namespace) == nil {
		part.Namespaces, part.Endpoints = []string{namespace}, p.Endpoints
	}
	if p.PermitACR(namespace) != nil {
		part.ACRNamespaces = []string{}
	}
	return part
}

// lists reports whether the operator has listed the scheme, host and port of u.
func (p Policy) lists(u *url.URL) bool {
	_, domain, _ := strings.Cut(u.Host, ".")
	return slices.ContainsFunc(p.Endpoints, func(listed string) bool {
		return strings.EqualFold(listed, u.Scheme+"://"+u.Host) ||
			strings.EqualFold(listed, u.Scheme+"://*."+domain)
	})
}
