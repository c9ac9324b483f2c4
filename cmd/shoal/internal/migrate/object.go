package migrate

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// object is a JSON object whose fields keep their text.
type object map[string]json.RawMessage

func set[T any](o object, key string, value T) (err error) {
	o[key], err = json.Marshal(value)
	return err
}

// edit changes the object at a path, if there is one. It removes the object if that is empty afterwards.
func (o object) edit(change func(object) error, path ...string) error {
	if len(path) == 0 {
		return change(o)
	}
	var inner object
	if raw, ok := o[path[0]]; ok {
		if err := json.Unmarshal(raw, &inner); err != nil {
			return err
		}
	}
	if len(inner) == 0 {
		return nil
	}
	err := inner.edit(change, path[1:]...)
	if len(inner) == 0 {
		delete(o, path[0])
		return err
	}
	return errors.Join(err, set(o, path[0], inner))
}

// removing returns a change that removes fields. A name that ends in a slash stands for all that begin with it.
func removing(names ...string) func(object) error {
	return func(o object) error {
		maps.DeleteFunc(o, func(key string, _ json.RawMessage) bool {
			prefix, _, _ := strings.Cut(key, "/")
			return slices.Contains(names, key) || slices.Contains(names, prefix+"/")
		})
		return nil
	}
}

// removeState removes what a cluster has added to an object.
func (o object) removeState() error {
	return errors.Join(
		o.edit(removing("status")),
		o.edit(removing("uid", "resourceVersion", "generation", "creationTimestamp", "managedFields", "selfLink"), "metadata"),
		o.edit(removing(corev1.LastAppliedConfigAnnotation, "deployment.kubernetes.io/revision"), "metadata", "annotations"))
}

func (o object) yaml() ([]byte, error) { return yaml.Marshal(o) }
