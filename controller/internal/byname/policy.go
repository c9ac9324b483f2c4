package byname

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/fleetregistry"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// Policy is what the operator allows Pods to ask for. The zero value allows nothing.
type Policy struct {
	// Namespaces are those of the Pods. "*" stands for all but kube-* and that of Shoal.
	Namespaces []string
	// Models are patterns for the addresses of sources, in which "*" matches any characters.
	Models []string
	// Endpoints are the values that the option endpoint may have.
	Endpoints []string
	// HuggingFace and ModelScope are the default endpoints of the model hubs. "" means their own.
	HuggingFace, ModelScope string
	// OnlineEndpoint answers for the model hubs in Pods that ask them.
	OnlineEndpoint modeluse.Endpoint
	// SharedEndpoint is where that sidecar, and the Pods themselves, may read other models.
	SharedEndpoint modeluse.SharedEndpoint
	// Roles lets Pods use the cloud roles that the ModelDistributions of their namespace may use.
	Roles bool
	// Weights is the default of the option weights for new Pods: "one", or else all.
	Weights string
	// Drafts lets Pods get a model from a model hub before it is packed. The mirrors have to know the controller.
	Drafts bool
	// Enforce makes sure that no Pod stays without the models that it names. From Kubernetes 1.30, the chart does that.
	Enforce bool
	// Signatures are the cluster's rules, or nil.
	Signatures *signature.Policy
	// MaxModels and MaxBytes limit the models of each namespace.
	MaxModels int
	MaxBytes  int64
	// IdleTime is how long a model without a Pod keeps its room in a registry that is full.
	IdleTime time.Duration
	// MaxIdle is how many freed models of each namespace keep their revision. With 0, they are deleted instead.
	MaxIdle int
	// UndoTime is that of hub.Config.
	UndoTime time.Duration
	// Registry takes new models instead of the built-in registry, if it is enabled.
	Registry fleetregistry.Registry
	// RegistryKeepsBytes and RegistryKeepsPercent are what the built-in registry leaves free on its volume.
	RegistryKeepsBytes, RegistryKeepsPercent int64
	// Release and ReleaseNamespace name Helm's release in advice. The defaults are shoal and Shoal's namespace.
	Release, ReleaseNamespace string
	// Subchart is the key under which a parent chart has Shoal's values, or "".
	Subchart string
}

// Config configures the admission and the loop.
type Config struct {
	Policy

	// Namespace is that of Shoal, and Cluster the name of this cluster in its own hub.
	Namespace, Cluster string
	// HubRoles says which ModelDistributions may use cloud roles.
	HubRoles cloud.Policy
}

// checkNamespace returns an error unless the Pods of a namespace may ask for models. The chart has the same rule.
func (c *Config) checkNamespace(name string) error {
	unserved := problem.New("this cluster does not serve the annotation %s in the namespace %s",
		modeluse.Annotation, name)
	isAmongAll := slices.Contains(c.Namespaces, "*") && !strings.HasPrefix(name, "kube-")
	switch {
	case name == c.Namespace || name == metav1.NamespaceSystem || name == corev1.NamespaceNodeLease:
		return unserved.Advise(problem.Tenant, "use another one")
	case !isAmongAll && !slices.Contains(c.Namespaces, name):
		return unserved.Advise(problem.Helm,
			"add the namespace to Shoal's chart value byName.namespaces, and create the Pod again")
	}
	return nil
}

// admissionIn returns how the Pods of an allowed namespace are changed.
func (c *Config) admissionIn(namespace string) modeluse.Admission {
	return modeluse.Admission{
		Mirrors: c.mirrors(), Endpoint: c.OnlineEndpoint, Shared: c.SharedEndpoint,
		ChecksSignatures: c.Signatures.RuleFor(namespace) != nil,
		Allows:           func(m modeluse.Model) bool { return c.checkModel(namespace, m) == nil },
	}
}

// checkModel returns an error unless the Pods of an allowed namespace may ask for m.
func (c *Config) checkModel(namespace string, m modeluse.Model) error {
	isEndpoint := func(allowed string) bool { return modeluse.CleanEndpoint(allowed) == m.Endpoint }
	switch {
	case m.Kind == modeluse.Image && fleetregistry.IsReserved(m.Name):
		return fmt.Errorf("%s: %w", m.Address(), fleetregistry.ErrReserved)
	case isBuiltIn(m) && !c.allows(namespace, m):
		return fmt.Errorf("%s is not an image of this namespace: name one that begins with oci://%s/%s/", m.Address(), builtin.Host, namespace)
	case !c.allows(namespace, m):
		return problem.New("%s is not allowed", m.Address()).Advise(problem.Helm,
			"choose a model that matches %q, or add it to Shoal's chart value byName.models", c.Models)
	case m.Endpoint != "" && !isEndpoint(c.mirrors()[m.Kind]) && !slices.ContainsFunc(c.Endpoints, isEndpoint):
		return problem.New("%s: the endpoint %s is not allowed", m.Address(), m.Endpoint).
			Advise(problem.Helm, "add it to Shoal's chart value byName.endpoints")
	case !c.Roles && triesRole(m) && c.HubRoles.Permit(namespace) == nil:
		return problem.New("%s would be read with Shoal's cloud role", m.Address()).
			Advise(problem.Helm, "add secret=NAME, or set Shoal's chart value byName.roles")
	}
	return nil
}

// allows reports whether the Pods of a namespace may name the source of m. In the built-in registry, they may name the
// images of their own namespace and no others, whatever the patterns say.
func (c *Config) allows(namespace string, m modeluse.Model) bool {
	if isBuiltIn(m) {
		return builtin.InNamespace(strings.TrimPrefix(m.Name, builtin.Host+"/"), namespace)
	}
	return slices.ContainsFunc(c.Models, m.MatchedBy)
}

func isBuiltIn(m modeluse.Model) bool {
	return m.Kind == modeluse.Image && strings.HasPrefix(m.Name, builtin.Host+"/")
}

func triesRole(m modeluse.Model) bool {
	host, _, _ := strings.Cut(m.Name, "/")
	return m.Secret == "" && !m.Kind.IsModelHub() && (m.Kind != modeluse.Image || cloud.IsECR(host))
}

// mirrors returns the operator's endpoints.
func (c *Config) mirrors() map[modeluse.Kind]string {
	return map[modeluse.Kind]string{modeluse.HuggingFace: c.HuggingFace, modeluse.ModelScope: c.ModelScope}
}

func (c *Config) specOf(m modeluse.Model) v1alpha1.ModelDistributionSpec {
	return m.Spec(c.Cluster, c.mirrors()[m.Kind])
}

// registriesOf returns the targets of a namespace's new models. None means the built-in registry.
func (c *Config) registriesOf(namespace string) []v1alpha1.RegistryTarget {
	if !c.Registry.Enabled() {
		return nil
	}
	return []v1alpha1.RegistryTarget{{
		Host: c.Registry.Host, Namespace: v1alpha1.RepositoryName(c.Registry.FolderOf(namespace)),
		Options: v1alpha1.RegistryOptions{Type: v1alpha1.RegistryGeneric},
	}}
}

// followRegistry moves a model whose repository the hub cannot use any more: the operator has named
// another registry, or has restored the object in another cluster. The hub packs its commit again.
func (c *Config) followRegistry(md *v1alpha1.ModelDistribution) {
	if slices.ContainsFunc(registries.Locations(&md.Spec), registries.Location.InFleetRegistry) {
		md.Spec.Targets.Registries = c.registriesOf(md.Namespace)
	}
}

// checkName returns an error if the objects with the name of m's claim would show other files. Both may be nil.
func (c *Config) checkName(m modeluse.Model, md *v1alpha1.ModelDistribution, claim *corev1.PersistentVolumeClaim) error {
	const taken = "%s needs the name %s, which a %s with other content has"
	if claim != nil && !isOwnClaim(claim) {
		return problem.New(taken, m.Address(), claim.Name, "PersistentVolumeClaim").
			Advise(problem.Tenant, "delete that object")
	}
	if md == nil {
		return nil
	}
	want, got := c.specOf(m), md.Spec.Targets.Clusters
	if sources.Identity(&md.Spec.ModelSource) != sources.Identity(&want.ModelSource) || got == nil ||
		got.HuggingFaceName != want.Targets.Clusters.HuggingFaceName || got.ModelScopeName != want.Targets.Clusters.ModelScopeName {
		return problem.New(taken, m.Address(), md.Name, "ModelDistribution").
			Advise(problem.Models, "delete that object")
	}
	return nil
}

// isOwnClaim reports whether a claim is that of the ModelDistribution with its name and namespace. Anybody could copy
// its labels, but only a member creates the volume REPLICA.NAMESPACE.
func isOwnClaim(claim *corev1.PersistentVolumeClaim) bool {
	return claim.Spec.VolumeName == claim.Namespace+"."+claim.Name+"."+claim.Namespace
}
