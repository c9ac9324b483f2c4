package distribution

import "k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

// deprecatedFields returns advice for each field of o that has an earlier name.
func deprecatedFields(o *unstructured.Unstructured) []string {
	d, err := decode(o)
	if err != nil {
		return nil // the API server says what is wrong
	}
	return d.Spec.DeprecatedFields()
}
