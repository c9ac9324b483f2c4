package migrate

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

// checkOptions names the flag that has to change, and sets m.registries.
func (m *migration) checkOptions() error {
	if m.Source != "" {
		_, err := parseOrigin(m.Source, nil)
		if err == nil {
			_, err = m.withOptions(origin{}).source()
		}
		if err != nil {
			return fmt.Errorf("--source: %w", err)
		}
	}
	for i, name := range m.Object.Clusters {
		if len(validation.IsDNS1123Subdomain(name)) > 0 || slices.Contains(m.Object.Clusters[:i], name) {
			return fmt.Errorf("--clusters: %q is not the name of a cluster, or is there twice", name)
		}
	}
	for _, name := range []string{m.Object.Secret, m.PushSecret, m.PullSecret} {
		if name != "" && len(validation.IsDNS1123Subdomain(name)) > 0 {
			return errors.New("--secret, --push-secret and --pull-secret take the name of a Secret")
		}
	}
	if len(m.Registries) == 0 && m.PushSecret+m.PullSecret != "" {
		return errors.New("--push-secret and --pull-secret need --registry")
	}
	for _, text := range m.Registries {
		host, namespace, _ := strings.Cut(strings.TrimSuffix(text, "/"), "/")
		if _, err := userinput.ParseReference(strings.TrimSuffix(text, "/") + "/model"); err != nil || !strings.ContainsAny(host, ".:") {
			return errors.New("--registry: write HOST or HOST/NAMESPACE, such as registry.example.com/models")
		}
		m.registries = append(m.registries, v1alpha1.RegistryTarget{
			Host: host, Namespace: v1alpha1.RepositoryName(namespace), Options: v1alpha1.RegistryOptions{Type: v1alpha1.RegistryGeneric},
			Secret: v1alpha1.SecretName(m.PushSecret), PullSecret: v1alpha1.SecretName(m.PullSecret),
		})
	}
	return nil
}

// withOptions returns the source that the user has named, or else from.
func (m *migration) withOptions(from origin) origin {
	if given, err := parseOrigin(m.Source, nil); err == nil {
		given.secret, given.include, given.exclude = from.secret, from.include, from.exclude
		from = given
	}
	from.endpoint, from.secret = cmp.Or(m.Endpoint, from.endpoint), cmp.Or(m.Object.Secret, from.secret)
	return from
}
