package clusters

import (
	"testing"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
)

func TestLoginVersion(t *testing.T) {
	for name, c := range map[string]struct{ owner, want string }{
		"written for this object":  {"uid", "1"},
		"restored from a backup":   {"another", ""},
		"stored without the owner": {"", "1"},
	} {
		var r shoalv1alpha1.ModelReplica
		r.UID, r.Annotations = "uid", map[string]string{loginAnnotation: "1", loginOwnerAnnotation: c.owner}
		if got := LoginVersion(&r); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
