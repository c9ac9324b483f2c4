package hub

import (
	"cmp"
	"slices"
	"time"

	apimeta "k8s.io/apimachinery/pkg/api/meta"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/internal/relay"
	"github.com/shoal-project/shoal/internal/model/draft"
)

// This file decides about drafts. draft.go describes their steps.

const (
	// draftLinger is how long a draft stays after its last byte, while Pods have yet to mount it.
	draftLinger = 15 * time.Second
	// maxDraftDelay is how long after the packing a draft stays for nodes that fetch it from each other.
	maxDraftDelay = 10 * time.Minute

	// The packing reads the source itself if no node is chosen for unwantedTime: a Pod's other models come a moment later.
	unwantedTime = 2 * time.Second
	// It also does if a chosen node gets nothing for startTime, or nothing more for outageTime. The mirror may
	// never reach this controller, but a second read of a model costs more than most outages.
	startTime, outageTime = time.Minute, 10 * time.Minute
)

// observedDraft is zero for a model that no annotation has asked for.
type observedDraft struct {
	applies bool
	// whyNot is why the object or the installation allows no draft, or "".
	whyNot string
	// saved is the draft in the stored status, and reference its name.
	saved     v1alpha1.DraftStatus
	reference string
	// making is the operation, and made its result. asksRegistry and mayStart are about its next run.
	making                 operationState
	made                   draftResult
	asksRegistry, mayStart bool
	traffic                relay.Traffic
	// state and problem are what the cluster reports about it.
	state   shoalv1alpha1.DraftState
	problem string
	// isWanted means that the model is not packed, and should have a draft now.
	isWanted bool
	// isAwaited means that the packing waits until a node has the draft.
	isAwaited bool
	// isKept means that the model is packed, and that nodes still need the draft.
	isKept bool
}

// isOffered reports whether the relay serves the saved draft. A user may have forged the status, or changed the spec.
func (d observedDraft) isOffered() bool {
	return !d.traffic.Since.IsZero() && d.made.draft != nil && d.made.draft.Reference() == d.reference
}

// isOnANode reports whether the packing should ask the nodes for the files. They may have them for another namespace.
func (d observedDraft) isOnANode() bool {
	return d.state == shoalv1alpha1.DraftDelivered || d.isOffered() && d.traffic.Bytes >= d.saved.Bytes
}

// whyNoDraft returns observedDraft.whyNot.
func (h *reconciler) whyNoDraft(md *v1alpha1.ModelDistribution, o observed) string {
	source, targets := md.Spec.ModelSource, md.Spec.Targets.Clusters
	isElsewhere := func(c observedCluster) bool { return c.chosen && c.name != o.builtIn.cluster }
	switch {
	case source.HuggingFace == nil && source.ModelScope == nil:
		return "only Hugging Face and ModelScope list the sha256 of their files"
	case !o.isForPods || !o.builtIn.isTarget:
		return "it is not stored in the built-in registry alone"
	case h.cfg.Drafts.Relay == nil:
		return cmp.Or(h.cfg.Drafts.Off, "annotations are turned off")
	case h.jobs != nil:
		return "a Job packs it, so the hub does not read its source"
	case o.signatures.enforced():
		return "its namespace needs a signature, and only an image can have one"
	case targets == nil || cmp.Or(targets.Volume, v1alpha1.VolumeCSI) != v1alpha1.VolumeCSI:
		return "image volumes and Fluid need an image"
	case targets.PreloadConfig != nil || slices.ContainsFunc(o.clusters, isElsewhere):
		return "it is preloaded, or also goes to other clusters"
	case h.packer.Catalog.RepositoryOf(&source) == "":
		return "its endpoint is not in the Helm values of byName"
	}
	return ""
}

// decideDraft completes o.draft. It reads only md and o.
func (o *observed) decideDraft(md *v1alpha1.ModelDistribution) {
	d := &o.draft
	isGranted := md.Spec.MaxBytes != nil && *md.Spec.MaxBytes > 0
	findsSize := md.Spec.MaxBytes != nil && !o.builtIn.answers // otherwise the packing does
	isActive := o.deleting.IsZero() && o.conflictsWith == "" && !md.Spec.Paused && !o.idle.begun && o.refresh == ""
	d.isWanted = o.packed == "" && (isGranted || findsSize) && isActive && d.whyNot == "" && !d.saved.GivenUp
	for i, c := range o.clusters {
		if c.replica == nil || !draft.Is(c.reference) {
			continue
		}
		if c.reference != d.reference {
			o.clusters[i].otherImage = true
			continue
		}
		d.state, d.problem = c.replica.Status.Draft, c.replica.Status.DraftProblem
		if o.packed != "" && c.chosen && isActive && !c.replicaEnds() && o.needsDraft(md, c) {
			o.clusters[i].otherImage, o.clusters[i].keepsOldImage, d.isKept = false, true, true
		}
	}
	if d.isWanted && d.mayStart {
		o.holdPacking()
	}
}

// holdPacking lets the packing wait for the draft, so that the source sends each file once.
func (o *observed) holdPacking() {
	d := &o.draft
	isFirstTry := !d.making.Succeeded && d.making.Tries == 0
	switch {
	case isFirstTry || d.made.draft != nil && !d.isOffered():
		o.packingWaitsFor = cmp.Or(o.packingWaitsFor, "the files of the source are being listed")
		o.packing.Queue, o.packing.Progress.Pause = d.making.Queue, d.making.Progress.Pause
	case d.isOffered() && len(o.clusters) > 0 && d.isOnItsWay(o.now):
		d.isAwaited, o.packingWaitsFor = true, "a node is fetching its draft, and the packing then takes the files from there"
		if d.problem != "" {
			o.packingWaitsFor = "its draft makes no progress: " + d.problem
		}
		o.packing = operationState{}
		o.packing.Progress.Revision, o.packing.Progress.WaitsFor = d.saved.Revision, o.packingWaitsFor
		o.packing.Progress.Pause = d.traffic.Pause
	}
}

// isOnItsWay reports whether a node will probably get the draft.
func (d observedDraft) isOnItsWay(now time.Time) bool {
	quiet, hasBegun := now.Sub(cmp.Or(d.traffic.Last, d.traffic.Since)), !d.traffic.Last.IsZero()
	switch {
	case d.state == shoalv1alpha1.DraftDelivered, d.traffic.IsRefused: // the packing says what a refusal means
		return false
	case d.state == shoalv1alpha1.DraftUnwanted: // the node of another namespace's Pod may be fetching it
		return quiet < unwantedTime || hasBegun && quiet < draftLinger
	case hasBegun:
		return quiet < outageTime
	}
	return quiet < startTime
}

// needsDraft reports whether the change to the image would set back a node of a cluster that fetches the draft.
func (o observed) needsDraft(md *v1alpha1.ModelDistribution, c observedCluster) bool {
	traffic, status := o.draft.traffic, c.replica.Status
	if traffic.Since.IsZero() || status.DraftProblem != "" {
		return false
	}
	packaged := apimeta.FindStatusCondition(md.Status.Conditions, v1alpha1.ConditionPackaged)
	isOverdue := packaged != nil && packaged.Reason == conditions.ReasonDone &&
		o.now.Sub(packaged.LastTransitionTime.Time) > maxDraftDelay
	isShared := status.Downloading && !isOverdue
	return isShared || o.hasWaitingPod && o.now.Sub(traffic.Last) < draftLinger
}

// planDraft gives the cluster a ModelReplica with the draft.
func (todo *actions) planDraft(o observed) {
	for _, c := range o.clusters {
		canWrite := c.chosen && c.unreachable == nil && !c.hasPredecessor()
		if canWrite && !c.hasReplica && o.draft.isOffered() {
			todo.applyReplicas = append(todo.applyReplicas, clusterTask{c.name, 0})
		}
	}
}

// describeDraft sets status.draft.
func describeDraft(o observed, status *v1alpha1.ModelDistributionStatus) {
	d, next := o.draft, o.draft.saved
	without := func(why string) { next.Digest, next.Bytes, next.NotUsed = "", 0, conditions.Shorten(why) }
	packing := o.packing.Progress
	isMostlyPacked := o.packing.Running && packing.Done+packing.Reused > packing.Total/2
	switch {
	case d.isKept:
	case !d.applies || o.packed != "" || o.idle.begun:
		next = v1alpha1.DraftStatus{}
	case d.whyNot != "":
		without(d.whyNot)
	case !d.isWanted:
	case d.state == shoalv1alpha1.DraftWrong: // without the commit, the packing follows a branch that gets a correction
		next = v1alpha1.DraftStatus{GivenUp: true}
		without("a file does not have the checksum that the source lists: " + d.problem)
	case isMostlyPacked && !d.isOnANode() && d.state != shoalv1alpha1.DraftFetching && (d.state != "" || d.saved.Digest == ""):
		next.GivenUp = true
		without("most of the model was packed before a node asked for it")
	case d.made.draft != nil:
		next = d.made.status
	case d.making.Succeeded:
		without(d.made.unsuited)
	case d.making.Err != nil && d.saved.Digest == "": // nodes may have much of a saved one
		without("it cannot be made now: " + conditions.OneLine(d.making.Err))
	}
	status.Draft = nil
	if next != (v1alpha1.DraftStatus{}) {
		status.Draft = &next
	}
}
