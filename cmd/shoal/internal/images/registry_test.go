package images

import (
	"strings"
	"testing"
)

func TestWrongReferences(t *testing.T) {
	flags := registryFlags{plainHTTP: true}
	for _, reference := range []string{"localhost/:", "a.b/@", "a.b/Upper:v1", "https://a.b/m:v1", "m:v1"} {
		if _, err := flags.open(t.Context(), reference, nil); err == nil {
			t.Errorf("%s is accepted", reference)
		}
	}
}

func TestOnlyCopyTakesALayout(t *testing.T) {
	if err := checkReference("oci:model"); err == nil || !strings.Contains(err.Error(), "with shoal copy") {
		t.Errorf("got %v", err)
	}
}

func TestBuiltInRegistryHasNoAddress(t *testing.T) {
	_, _, err := new(registryFlags).openImage(t.Context(), "registry.shoal.internal/team/m:v1", nil)
	if err == nil || !strings.Contains(err.Error(), "built-in registry") || !strings.Contains(err.Error(), "shoal distribute") {
		t.Errorf("got %v", err)
	}
}
