package member

import (
	"slices"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/tracker/wire"
)

// A ModelReplica may name a draft instead of an image (ADR 53). Its claim is created only when a node has the
// files. Until then, Pods stay unscheduled and hold no GPU, and package scheduling chooses their nodes.

// awaitsDraft reports whether r gets no volumes yet.
func awaitsDraft(r *shoalv1alpha1.ModelReplica, existing volumes, region *regionState) bool {
	m, _ := region.modelStatus(r)
	return draft.Is(r.Spec.Reference) && r.DeletionTimestamp.IsZero() && len(existing.pvs) == 0 && m.HoldersRevision == ""
}

// describeDraft returns status.draft and status.draftProblem.
func (s *replicaState) describeDraft() (_ shoalv1alpha1.DraftState, problem string) {
	r := s.replica
	m, _ := s.region.modelStatus(r)
	nodes, isDecided := s.region.requested[r.Name]
	says := func(n wire.NodeNote) string { return conditions.Shorten("the node " + n.Node + " says: " + n.Message) }
	wrong := slices.IndexFunc(m.FailedRequests, func(n wire.NodeNote) bool { return n.Reason == stuck.ImageDamaged })
	switch {
	case !draft.Is(r.Spec.Reference):
		return "", ""
	case !r.DeletionTimestamp.IsZero(), s.awaitsDraft && !isDecided:
		return r.Status.Draft, r.Status.DraftProblem
	case !s.awaitsDraft:
		return shoalv1alpha1.DraftDelivered, ""
	case wrong >= 0:
		return shoalv1alpha1.DraftWrong, says(m.FailedRequests[wrong])
	case len(nodes) == 0:
		return shoalv1alpha1.DraftUnwanted, ""
	case m.MirrorState == "Failed":
		problem = conditions.Shorten(m.MirrorError)
	case len(m.FailedRequests) >= min(len(nodes), wire.MaxNotes):
		problem = says(m.FailedRequests[0])
	}
	return shoalv1alpha1.DraftFetching, problem
}
