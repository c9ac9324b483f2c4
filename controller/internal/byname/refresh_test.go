package byname

import (
	"cmp"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// TestRoomOfRefresh: a model has 40 bytes in an image of 42, and its namespace may have 100.
func TestRoomOfRefresh(t *testing.T) {
	for name, c := range map[string]struct {
		status v1alpha1.ModelDistributionStatus
		unused bool
		want   int64
	}{
		"grown":                  {status: v1alpha1.ModelDistributionStatus{NeededBytes: 100}, want: 100},
		"grown without a Pod":    {status: v1alpha1.ModelDistributionStatus{NeededBytes: 100}, unused: true, want: 100},
		"smaller than its image": {status: v1alpha1.ModelDistributionStatus{NeededBytes: 41}, want: 41},
		"too large":              {status: v1alpha1.ModelDistributionStatus{NeededBytes: 101}, unused: true, want: 40},
		"shrunk":                 {status: v1alpha1.ModelDistributionStatus{Refreshed: "1", Bytes: 12}, want: 12},
		"not answered":           {status: v1alpha1.ModelDistributionStatus{Refreshed: "0", Bytes: 12}, want: 40},
		"failed":                 {status: v1alpha1.ModelDistributionStatus{Refreshed: "1", RefreshError: "e", Bytes: 12}, want: 40},
	} {
		n := newTeam(t)
		n.admit("hf://o/a")
		n.settle(0, 1)
		md := &n.models[0]
		md.Annotations, md.Spec.MaxBytes = map[string]string{v1alpha1.RefreshAnnotation: "1"}, new(int64(40))
		md.Status = c.status
		md.Status.Digest, md.Status.Bytes = "sha256:a", cmp.Or(c.status.Bytes, 42)
		if c.unused {
			n.pods = nil
		}
		if n.settle(0, 1); *md.Spec.MaxBytes != c.want {
			t.Errorf("%s: maxBytes is %d, want %d", name, *md.Spec.MaxBytes, c.want)
		}
	}
}
