package doctor

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// secretFields calls found for each field below v that names a Secret, while that field alone is set to its own path.
func secretFields(v reflect.Value, path string, found func(path string)) {
	defer v.SetZero()
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		secretFields(v.Elem(), path, found)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		secretFields(v.Index(0), path, found)
	case reflect.Struct:
		for i := range v.NumField() {
			if field := v.Type().Field(i); field.IsExported() {
				secretFields(v.Field(i), path+"."+field.Name, found)
			}
		}
	case reflect.Map:
		item := reflect.New(v.Type().Elem()).Elem()
		secretFields(item, path, func(path string) {
			v.Set(reflect.MakeMap(v.Type()))
			v.SetMapIndex(reflect.Zero(v.Type().Key()), item)
			found(path)
		})
	case reflect.String:
		if v.Type() == reflect.TypeFor[v1alpha1.SecretName]() || strings.Contains(path, "Secret") {
			v.SetString(path)
			found(path)
		}
	default: // it holds no name
	}
}

// TestSecretsOf fails if the API gets a field for a Secret that secretsOf does not read.
func TestSecretsOf(t *testing.T) {
	var spec v1alpha1.ModelDistributionSpec
	var fields []string
	secretFields(reflect.ValueOf(&spec).Elem(), "spec", func(path string) {
		fields = append(fields, path)
		read := spec.DeepCopy()
		read.ResolveAliases() // as the client does
		if got := secretsOf(read); !slices.Equal(got, []string{path}) {
			t.Errorf("with only %s, the Secrets are %q", path, got)
		}
	})
	if !slices.Contains(fields, "spec.Targets.Clusters.PreloadConfig.ImagePullSecret") {
		t.Errorf("the test has found only %q", fields)
	}
}
