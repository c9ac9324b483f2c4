package hub

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

// TestDeletionSparesLateUsers: they appear while the deletion waits for a slot.
func TestDeletionSparesLateUsers(t *testing.T) {
	for name, change := range map[string]func(md *v1alpha1.ModelDistribution){
		"same version": func(*v1alpha1.ModelDistribution) {},
		"copy": func(md *v1alpha1.ModelDistribution) {
			md.Spec.ModelSource = v1alpha1.ModelSource{Image: &v1alpha1.ImageSource{Reference: registries.BuiltInLocation(md).Reference()}}
			md.Spec.ModelName = "copy"
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			s.commit("a")
			md, late := s.apply(s.version(modeluse.HuggingFace)), s.version(modeluse.HuggingFace)
			md.Spec.DeletionPolicy = v1alpha1.DeletionDelete
			registries.SetDefaultRegistry(md)
			o, err := s.observe(t.Context(), md)
			must(t, err)
			for range cap(s.copies.slots[laneOrdinary]) {
				s.copies.slots[laneOrdinary] <- struct{}{}
			}
			s.startDeletingImages(md, o, nil)
			late.Name = "late"
			change(late)
			s.create(late)
			<-s.copies.slots[laneOrdinary]
			s.copies.wait()
			s.stores(md, md.Status.Digest, true)
		})
	}
}

// TestDeletionSparesSilentCluster: giving up on a cluster does not show that its Pods have ended.
func TestDeletionSparesSilentCluster(t *testing.T) {
	s := newSite(t)
	s.commit("a")
	md := s.apply(s.version(modeluse.HuggingFace))
	md.Spec.DeletionPolicy = v1alpha1.DeletionDelete
	registries.SetDefaultRegistry(md)
	o, err := s.observe(t.Context(), md)
	must(t, err)
	s.startWork(t.Context(), md, o, actions{pack: -1, deleteImages: true, giveUp: []string{"far"}}, false)
	s.copies.wait()
	s.stores(md, md.Status.Digest, true)
	var notes corev1.ConfigMapList
	if must(t, s.client.List(t.Context(), &notes, client.HasLabels{"shoal.dev/delete-later"})); len(notes.Items) != 1 {
		t.Errorf("nothing frees the image later: %+v", notes.Items)
	}
}

func TestClusterJoinsDuringReconciliation(t *testing.T) {
	seen := []observedCluster{{name: "a", chosen: true}, {name: "b", hasReplica: true}}
	must(t, checkUnchosen(seen, []clusters.Cluster{{Name: "a"}}))
	if checkUnchosen(seen, []clusters.Cluster{{Name: "a"}, {Name: "b"}}) == nil {
		t.Error("b would lose its ModelReplica")
	}
}
