package member

import (
	"slices"
	"strings"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/tracker/wire"
)

// earlierModels returns the images that a refresh has replaced, as models that no node preloads.
// Nodes can then repair the files of the Pods that still run with them.
func (s *replicaState) earlierModels(created int64) (all []wire.DesiredModel) {
	repository, _, _ := strings.Cut(s.replica.Spec.Reference, "@")
	for _, image := range s.replica.Spec.EarlierImages {
		name := wire.EarlierName(s.replica.Name, image)
		// The tracker would refuse the whole set for two digests that begin alike.
		if !slices.ContainsFunc(all, func(m wire.DesiredModel) bool { return m.Name == name }) {
			all = append(all, wire.DesiredModel{
				Name: name, Reference: repository + "@" + image, Login: s.login, Created: created,
			})
		}
	}
	return all
}

// earlierUsers returns status.earlierImages. The hub frees an image without Pods, so an image is
// left out unless all nodes have reported.
func (r *regionState) earlierUsers(replica *shoalv1alpha1.ModelReplica) map[string]v1alpha1.ImageUsers {
	if r.err != nil || !r.settled || len(replica.Spec.EarlierImages) == 0 {
		return nil
	}
	users := map[string]v1alpha1.ImageUsers{}
	for _, image := range replica.Spec.EarlierImages {
		if m, counted := r.models[wire.EarlierName(replica.Name, image)]; counted {
			users[image] = v1alpha1.ImageUsers{PodCount: m.PodCount, Pods: slices.Clone(m.Pods)}
		}
	}
	return users
}
