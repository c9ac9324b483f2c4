package hub

import (
	"slices"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// TestOldHoldIsEnded: release 0.4.0 was stopped during a refresh, and has left its hold.
func TestOldHoldIsEnded(t *testing.T) {
	t.Run("a reservation in the built-in registry", func(t *testing.T) {
		s := newSite(t)
		s.commit("a")
		md := s.apply(s.named(modeluse.S3))
		must(t, s.store(md).Repo.Reserve(t.Context(), "refresh-"+string(md.UID), 0))
		s.leavesNothing(md) // a reservation would keep the image
	})
	t.Run("a tag in another registry", func(t *testing.T) {
		h, md := newSigningHub(t, ""), toRefresh()
		md.UID = "1"
		h.push(h.main, "m", "refresh-1")
		repo := h.repository("m")
		must(t, endOldHold(t.Context(), repo, md))
		if tags, err := repo.ListTags(t.Context()); err != nil || slices.Contains(tags, "refresh-1") {
			t.Errorf("the tags are %q: %v", tags, err)
		}
	})
}

func TestHomeOfStoredReplica(t *testing.T) {
	r := shoalv1alpha1.ModelReplica{}
	r.Labels = map[string]string{clusters.HubLabel: "id"}
	if home := homeOf(&r); home != "id" {
		t.Errorf("without the annotation, the home is %q", home)
	}
	metav1.SetMetaDataAnnotation(&r.ObjectMeta, clusters.HomeAnnotation, "cluster")
	if home := homeOf(&r); home != "cluster" {
		t.Errorf("with the annotation, the home is %q", home)
	}
}
