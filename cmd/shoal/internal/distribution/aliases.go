package distribution

import (
	"encoding/json"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// deprecatedFields returns advice for each field of o that has an earlier name.
func deprecatedFields(o *unstructured.Unstructured) []string {
	d, err := decode(o)
	if err != nil {
		return nil // the API server says what is wrong
	}
	return d.Spec.ResolveAliases()
}

// MarshalJSON implements json.Marshaler. It adds the key that the problems had in release 0.0.1.
func (e estimate) MarshalJSON() ([]byte, error) {
	type current estimate // without this method
	return json.Marshal(struct {
		current
		InTheWay []string `json:"in_the_way"`
	}{current(e), e.Problems})
}
