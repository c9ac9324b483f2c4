// Package certs creates, renews and checks the certificates of Shoal's processes.
//
// Each process has one certificate. The certificate authority that signs it belongs to one cluster, or to all clusters
// that share a region. The certificate has the process's role in a URI, such as spiffe://shoal/mirror or
// spiffe://shoal/cluster/beijing-1/node/NAME. It has no host names or IP addresses, because those of a node can change.
// Instead, both ends of a connection check the role of the other (mutual TLS 1.3).
//
// A Renewer gets certificates from the controller (Issuer).
//
// Bundle creates the tls.Config values of a process. HTTP handlers call From to find out who sent a request.
package certs

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
)

// Role says what a process may do.
type Role string

// The roles.
const (
	Node       Role = "node"       // the peer on a node; it acts only for the node in its certificate
	Mirror     Role = "mirror"     // a regional registry mirror
	Tracker    Role = "tracker"    // a regional tracker
	Controller Role = "controller" // writes desired sets
	Registry   Role = "registry"   // the built-in registry
	Client     Role = "client"     // a command that a person runs; it only reads status
)

const trustDomain = "shoal"

// Identity says whose certificate it is.
type Identity struct {
	Role Role
	// Name is the node's name. Other roles have none.
	Name string
	// Cluster is the Kubernetes cluster in which the process runs, or "" outside of a cluster. Two clusters can have
	// nodes with the same name.
	Cluster string
}

const clusterPrefix = "cluster/"

// ParseIdentity parses an identity: "node/NAME", or the name of another role. In a Kubernetes cluster it begins with
// "cluster/CLUSTER/", such as "cluster/beijing-1/mirror".
func ParseIdentity(s string) (Identity, error) {
	rest, inCluster := strings.CutPrefix(s, clusterPrefix)
	if !inCluster {
		return parseRole(s)
	}
	cluster, role, _ := strings.Cut(rest, "/")
	if cluster == "" || strings.ContainsAny(cluster, notInNames) {
		return Identity{}, fmt.Errorf("identity %q: want cluster/CLUSTER/ROLE, where CLUSTER has no slash, space or ?#%%", s)
	}
	id, err := parseRole(role)
	id.Cluster = cluster
	return id, err
}

// notInNames are the characters that names must not have, because they would change the meaning of the URI.
const notInNames = "/?#% "

func parseRole(s string) (Identity, error) {
	role, name, named := strings.Cut(s, "/")
	id := Identity{Role: Role(role), Name: name}
	switch id.Role {
	case Node:
		if name == "" || strings.ContainsAny(name, notInNames) {
			return Identity{}, fmt.Errorf("identity %q: a node's is node/NAME, where NAME has no slash, space or ?#%%", s)
		}
		return id, nil
	case Mirror, Tracker, Controller, Registry, Client:
		if named {
			return Identity{}, fmt.Errorf("identity %q: only nodes carry a name", s)
		}
		return id, nil
	}
	return Identity{}, fmt.Errorf("identity %q: want node/NAME, mirror, tracker, controller, registry or client", s)
}

// String returns the text that ParseIdentity parses.
func (id Identity) String() string {
	text := string(id.Role)
	if id.Name != "" {
		text += "/" + id.Name
	}
	if id.Cluster != "" {
		text = clusterPrefix + id.Cluster + "/" + text
	}
	return text
}

// Qualify prefixes a name with id's cluster, so that the name is unique among all clusters: "node-1" becomes
// "cluster/beijing-1/node-1". Outside of a cluster the name stays as it is.
func (id Identity) Qualify(name string) string {
	if id.Cluster == "" {
		return name
	}
	return clusterPrefix + id.Cluster + "/" + name
}

// admits reports whether a certificate for other is one for id. If id names no cluster, every cluster is right.
func (id Identity) admits(other Identity) bool {
	return other.Role == id.Role && other.Name == id.Name && (id.Cluster == "" || other.Cluster == id.Cluster)
}

func (id Identity) uri() *url.URL {
	return &url.URL{Scheme: "spiffe", Host: trustDomain, Path: "/" + id.String()}
}

// ErrNoIdentity means that a certificate is not from Shoal.
var ErrNoIdentity = errors.New("certificate names no Shoal role (want one URI name spiffe://shoal/ROLE)")

// Of returns the identity in a certificate.
func Of(cert *x509.Certificate) (Identity, error) { return ofURIs(cert.URIs) }

func ofURIs(uris []*url.URL) (Identity, error) {
	if len(uris) != 1 || uris[0].Scheme != "spiffe" || uris[0].Host != trustDomain {
		return Identity{}, ErrNoIdentity
	}
	return ParseIdentity(strings.TrimPrefix(uris[0].Path, "/"))
}

// From returns who sent a request. ok is false if the request did not come over mutual TLS.
func From(r *http.Request) (id Identity, ok bool) {
	if r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
		return Identity{}, false
	}
	id, err := Of(r.TLS.VerifiedChains[0][0])
	return id, err == nil
}
