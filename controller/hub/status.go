package hub

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
)

// updateStatus writes what was observed into the status of md. It is a pure function. What is not known at the moment, for
// example because a cluster does not answer, stays as it was.
func updateStatus(md *v1alpha1.ModelDistribution, o observed, status *v1alpha1.ModelDistributionStatus) {
	status.ObservedGeneration = md.Generation
	describePacking(o, status)
	describeDraft(o, status)
	describeRegistries(o, status)
	describeRoutes(o, status)
	describeSignatures(o, status)
	describeRecords(o, status)
	describeEarlier(o, status)
	describeBuiltIn(o, status)
	describeClusters(o, status)
	w := conditionWriter{md: md, o: o, status: status}
	if o.deleting.IsZero() {
		w.setSourceResolved()
		w.setPackaged()
		w.setSynced()
		w.setDistributed()
		w.setPreloaded()
		w.setSigned()
		w.setReady()
		w.setHealthy()
		w.setDurable()
	} else {
		w.setDeleting()
	}
	status.Phase = phase(md, o, status)
	describeProblem(o, status)
	w.describeIdle()
	w.setForTools()
	status.Summary = summarize(o, status)
}

func describePacking(o observed, status *v1alpha1.ModelDistributionStatus) {
	p := o.packing.Progress
	status.NeededBytes = o.neededBytes
	if p.Revision != "" && (o.packed == "" || status.Revision == "") { // a lost image is packed from the same revision
		status.Revision = p.Revision
	}
	listed := p.Total > 0 || o.neededBytes > 0 && !o.packing.Running
	if o.packed == "" && listed {
		status.Warnings = nil // of an earlier attempt, perhaps with other patterns
	}
	addWarnings(status, p)
	if p.Total == 0 {
		if status.Packing != nil {
			status.Packing.BytesPerSecond = 0
		}
		return
	}
	status.Packing = &v1alpha1.PackingStatus{TotalBytes: p.Total, DoneBytes: p.Done, ReusedBytes: p.Reused, BytesPerSecond: p.PerSecond}
}

// maxWarnings limits status.warnings.
const maxWarnings = 16

func addWarnings(status *v1alpha1.ModelDistributionStatus, p packing.Progress) {
	for line := range strings.Lines(p.Warnings) {
		text := conditions.Shorten(strings.TrimSpace(line))
		if len(status.Warnings) < maxWarnings && !slices.Contains(status.Warnings, text) {
			status.Warnings = append(status.Warnings, text)
		}
	}
}

func describeRegistries(o observed, status *v1alpha1.ModelDistributionStatus) {
	before := status.Registries
	status.Registries = nil
	for i, l := range o.locations {
		r := v1alpha1.RegistryStatus{Reference: l.Reference(), State: v1alpha1.RegistryPending}
		if k := slices.IndexFunc(before, func(b v1alpha1.RegistryStatus) bool { return b.Reference == r.Reference }); k >= 0 {
			r = before[k]
		}
		c := o.registries[i].copy
		addWarnings(status, c.Progress)
		notDeleted, _ := errors.AsType[tagErrors](o.imageDeletion.Err)
		switch {
		case notDeleted[r.Reference] != nil:
			r.State, r.Message = v1alpha1.RegistryFailed, conditions.Shorten(conditions.OneLine(notDeleted[r.Reference]))
		case !o.deleting.IsZero() && r.State == v1alpha1.RegistryFailed: // Failed is only about the deletion
			r.State, r.Message = v1alpha1.RegistryPending, ""
		case o.conflictsWith != "" || o.packed == "":
			r.Digest, r.Bytes, r.Message, r.State = "", 0, "", v1alpha1.RegistryPending
			if o.packing.Running && o.packing.Progress.Total > 0 && choosePackRegistry(o) == i {
				r.State = v1alpha1.RegistryPushing
				r.Bytes = o.packing.Progress.Done + o.packing.Progress.Reused
			}
		case c.Queue != "" && r.State != v1alpha1.RegistrySynced:
			r.Message = c.Queue
		case c.Yielding:
			r.State, r.Bytes = v1alpha1.RegistryCopying, c.Progress.Done+c.Progress.Reused
			r.Message = "the copy pauses for up to " + maxYield.String() + " while nodes download the model"
		case c.Running && c.Progress.Total > 0:
			r.State, r.Message, r.Bytes = v1alpha1.RegistryCopying, "", c.Progress.Done+c.Progress.Reused
		case o.registries[i].ahead.Running:
			r.State, r.Message = v1alpha1.RegistryCopying, ""
		case c.Succeeded:
			r.State, r.Message, r.Digest, r.Bytes = v1alpha1.RegistrySynced, "", o.packed.String(), status.Bytes
		case c.Err != nil && r.State == v1alpha1.RegistrySynced && !errors.Is(c.Err, packing.ErrImageLost) && !errors.Is(c.Err, registries.ErrBuiltInOff):
			r.Message = conditions.Shorten("the registry had the image, and cannot be checked now: " + conditions.OneLine(c.Err))
		case errors.Is(c.Err, packing.ErrImageLost) && o.packingWaitsFor != "":
			r.State, r.Message = v1alpha1.RegistryFailed, conditions.Shorten(describeLoss(c.Err, "the image is lost")+", and "+o.packingWaitsFor)
		case errors.Is(c.Err, packing.ErrImageLost) && o.packing.Err != nil:
			r.State = v1alpha1.RegistryFailed
			loss := describeLoss(c.Err, "all registries have lost the image")
			r.Message = conditions.Shorten(loss + ", and packing it again fails: " + conditions.OneLine(o.packing.Err))
		case c.Err != nil:
			r.State, r.Message = v1alpha1.RegistryFailed, conditions.Shorten(conditions.OneLine(c.Err))
		}
		r.Transfer = describeTransfer(r.State, o.packing, o.registries[i], o.now)
		status.Registries = append(status.Registries, r)
	}
}

// These limits keep the status of an object with 1,000 clusters below the 1.5 MB that etcd allows.
const (
	// maxClusterMessages is the total size of the messages about clusters in bytes. Each message may have an equal
	// share of it, at least minClusterMessage: with 1,000 clusters, that is 262 bytes.
	maxClusterMessages, minClusterMessage = 256 << 10, 200
	// maxNodeFailures is how many failing nodes are listed in all clusters together.
	maxNodeFailures = 64
)

func describeClusters(o observed, status *v1alpha1.ModelDistributionStatus) {
	before := status.Clusters
	status.Clusters = nil
	maxMessage := min(conditions.MaxMessageBytes, max(minClusterMessage, maxClusterMessages/max(1, len(o.clusters))))
	failures := maxNodeFailures
	for _, c := range o.clusters {
		s := v1alpha1.ClusterStatus{Name: c.name}
		if k := slices.IndexFunc(before, func(b v1alpha1.ClusterStatus) bool { return b.Name == c.name }); k >= 0 {
			s = before[k]
		}
		describeCluster(c, &s)
		if c.unreachable == nil && c.cannotReachBuiltIn(o.builtIn) {
			s.Message = unreachableAdvice + s.Message
		}
		s.Message = conditions.Truncate(s.Message, maxMessage)
		s.Nodes.Failures = s.Nodes.Failures[:min(len(s.Nodes.Failures), failures)]
		for i := range s.Nodes.Failures {
			s.Nodes.Failures[i].Message = conditions.Truncate(s.Nodes.Failures[i].Message, maxMessage)
		}
		failures -= len(s.Nodes.Failures)
		status.Clusters = append(status.Clusters, s)
	}
}

func describeCluster(c observedCluster, s *v1alpha1.ClusterStatus) {
	s.Message, s.Unreachable = "", c.unreachable != nil
	s.ClaimUnused = c.unreachable == nil && c.upToDate && c.replica != nil && c.replica.Status.ClaimUnused
	switch {
	case c.unreachable != nil: // the other fields keep their last values
		s.Message = conditions.OneLine(c.unreachable)
		return
	case c.hasPredecessor():
		s.Replica, s.Reference, s.Ready, s.Nodes = c.replica.Name, "", false, v1alpha1.NodesStatus{}
		s.Message = predecessorMessage(c)
	case c.replica != nil:
		s.Replica, s.Reference, s.Nodes = c.replica.Name, c.replica.Spec.Reference, *c.replica.Status.Nodes.DeepCopy()
		s.Ready, s.Message = isReplicaReady(c.replica)
		if !c.upToDate || c.replica.Status.ObservedGeneration < c.replica.Generation {
			s.Nodes.WithImages = 0 // the cluster may have counted other images
		}
		if c.replica.DeletionTimestamp.IsZero() && !c.chosen {
			s.Ready, s.Message = false, "the ModelReplica is being deleted"
		}
	default:
		s.Replica, s.Reference, s.Ready, s.Nodes = "", "", false, v1alpha1.NodesStatus{}
		s.Message = "the cluster has no ModelReplica yet"
	}
	if c.err != nil {
		s.Message = conditions.OneLine(c.err)
	}
}

// predecessorMessage says why a cluster cannot get its ModelReplica yet.
func predecessorMessage(c observedCluster) string {
	message := "an earlier ModelReplica with this name has to go first"
	if ready := c.condition(shoalv1alpha1.ConditionReady); c.replicaEnds() && ready.Status == metav1.ConditionFalse {
		message += ": " + ready.Message
	}
	return message
}

// isReplicaReady reports whether Pods of a cluster can use the model, and if not, why.
func isReplicaReady(r *shoalv1alpha1.ModelReplica) (ready bool, message string) {
	c := apimeta.FindStatusCondition(r.Status.Conditions, shoalv1alpha1.ConditionReady)
	switch {
	case c == nil || c.ObservedGeneration < r.Generation:
		return false, "the cluster has not reported its state yet: if this does not change, check that Shoal's controller runs there"
	case c.Status != metav1.ConditionTrue:
		return false, c.Message
	}
	return true, ""
}

func phase(md *v1alpha1.ModelDistribution, o observed, status *v1alpha1.ModelDistributionStatus) v1alpha1.Phase {
	is := func(kind string) bool { return apimeta.IsStatusConditionTrue(status.Conditions, kind) }
	switch {
	case !o.deleting.IsZero():
		return v1alpha1.PhaseDeleting
	case o.conflictsWith != "":
		return v1alpha1.PhaseFailed
	case is(v1alpha1.ConditionReady):
		return v1alpha1.PhaseReady
	case md.Spec.Paused:
		return v1alpha1.PhasePaused
	case o.packed == "" && o.packing.Err != nil && !o.packing.Running:
		return v1alpha1.PhaseFailed
	case o.packed == "" && (o.packing.Progress.Total > 0 || o.draft.isAwaited):
		return v1alpha1.PhasePacking
	case o.packed == "":
		return v1alpha1.PhasePending
	case !is(v1alpha1.ConditionSynced):
		return v1alpha1.PhaseSyncing
	}
	return v1alpha1.PhaseDistributing
}

// summarize returns the columns of `kubectl get`.
func summarize(o observed, status *v1alpha1.ModelDistributionStatus) v1alpha1.Summary {
	var s v1alpha1.Summary
	p := status.Packing
	switch {
	case o.packed != "" && o.refresh == "":
		s.Packed = "100%"
	case p != nil && p.TotalBytes > 0:
		s.Packed = fmt.Sprintf("%d%%", 100*(p.DoneBytes+p.ReusedBytes)/p.TotalBytes)
	}
	synced := 0
	for _, r := range status.Registries {
		if r.State == v1alpha1.RegistrySynced {
			synced++
		}
	}
	s.Registries = fmt.Sprintf("%d/%d", synced, len(status.Registries))
	ready, chosen := 0, 0
	for _, c := range o.clusters {
		if c.chosen {
			chosen++
		}
	}
	var wanted, held, inMemory int32
	for _, c := range status.Clusters {
		if c.Ready {
			ready++
		}
		wanted += c.Nodes.Wanted
		held += conditions.NodesHolding(c.Nodes, o.wantsMemory)
		inMemory += c.Nodes.InMemory
	}
	if chosen > 0 {
		s.Clusters = fmt.Sprintf("%d/%d", ready, chosen)
	}
	if wanted > 0 {
		s.Preloaded, s.InMemory = fmt.Sprintf("%d/%d", held, wanted), fmt.Sprintf("%d/%d", inMemory, wanted)
	}
	return s
}
