package hub

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/docker/go-units"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/text/words"
)

// conditionWriter sets the conditions of a ModelDistribution. It has one method for each condition.
type conditionWriter struct {
	md     *v1alpha1.ModelDistribution
	o      observed
	status *v1alpha1.ModelDistributionStatus
}

func (w conditionWriter) set(kind string, isTrue bool, reason, message string) {
	state := metav1.ConditionFalse
	if isTrue {
		state = metav1.ConditionTrue
	}
	w.setState(kind, state, reason, message)
}

func (w conditionWriter) setState(kind string, state metav1.ConditionStatus, reason, message string) {
	apimeta.SetStatusCondition(&w.status.Conditions, metav1.Condition{
		Type: kind, Status: state, Reason: reason, Message: conditions.Fit(kind, message), ObservedGeneration: w.md.Generation,
	})
}

const pausedMessage = "spec.paused is true: set it to false to continue"

func (w conditionWriter) conflictMessage() string {
	return fmt.Sprintf("%s pushes another model to the same image, and came first: give this one another modelVersion or another registry, or delete one of the two", w.o.conflictsWith)
}

func (w conditionWriter) setSourceResolved() {
	kind := v1alpha1.ConditionSourceResolved
	var sourceErr *sources.Error
	switch {
	case w.o.conflictsWith != "":
		w.set(kind, false, conditions.ReasonRefused, w.conflictMessage())
	case w.o.endpoint.before != nil:
		w.describeEndpoint()
	case w.status.Revision != "" && (w.o.packed != "" || !errors.As(w.o.packing.Err, &sourceErr)):
		w.set(kind, true, conditions.ReasonDone, "the source's revision is "+w.status.Revision)
	case errors.As(w.o.packing.Err, &sourceErr):
		w.set(kind, false, sourceReason(sourceErr), w.describeSourceError(sourceErr))
	case w.md.Spec.Paused:
		w.set(kind, false, conditions.ReasonPaused, pausedMessage)
	case w.o.packing.Err != nil:
		w.set(kind, false, conditions.ReasonWaiting, "the source has not been read yet: "+conditions.OneLine(w.o.packing.Err))
	case w.setDelay(kind):
	default:
		w.set(kind, false, conditions.ReasonInProgress, cmp.Or(w.o.packing.Progress.WaitsFor, "the files of the source are being listed"))
	}
}

// setDelay reports whether the packing or the draft waits in a queue or for its source, and then says so.
func (w conditionWriter) setDelay(kind string) bool {
	switch p := w.o.packing; {
	case p.Queue != "":
		w.set(kind, false, conditions.ReasonQueued, p.Queue)
	case p.Progress.Pause != "":
		w.set(kind, false, conditions.ReasonSourcePauses, p.Progress.Pause)
	default:
		return false
	}
	return true
}

// describeSourceError adds how Pods give a login, if one may help.
func (w conditionWriter) describeSourceError(err *sources.Error) string {
	text := conditions.OneLine(err)
	if !modeluse.IsGenerated(w.md) || sources.SecretName(&w.md.Spec.ModelSource) != "" || !sources.LoginMayHelp(err) {
		return text
	}
	return text + sources.LoginAdvice
}

// sourceReason returns the condition's reason for an error of the source.
func sourceReason(e *sources.Error) string {
	if _, ok := errors.AsType[*registries.SecretError](e.Err); ok {
		return "SecretUnusable"
	}
	if errors.Is(e.Err, errFilesGone) {
		return conditions.ReasonNeedsRefresh
	}
	return "SourceFailed"
}

func (w conditionWriter) setPackaged() {
	kind := v1alpha1.ConditionPackaged
	p := w.o.packing
	switch {
	case w.o.conflictsWith != "":
		w.set(kind, false, conditions.ReasonRefused, w.conflictMessage())
	case w.o.packed != "":
		w.set(kind, true, conditions.ReasonDone, "the image is "+w.o.packed.String())
	case w.md.Spec.Paused:
		w.set(kind, false, conditions.ReasonPaused, pausedMessage)
	case w.setDelay(kind):
	case p.Running && p.Progress.WaitsFor != "" && p.Progress.Total > 0:
		w.set(kind, false, conditions.ReasonInProgress, p.Progress.WaitsFor)
	case p.Running && p.Progress.Total > 0:
		done, total := float64(p.Progress.Done+p.Progress.Reused), float64(p.Progress.Total)
		w.set(kind, false, conditions.ReasonInProgress, fmt.Sprintf("the model is being packed: %s of %s", units.BytesSize(done), units.BytesSize(total)))
	case p.Err != nil:
		message := conditions.OneLine(p.Err)
		if !p.Running && !p.Next.IsZero() {
			message += "; Shoal tries again"
		}
		if !p.Running && packing.IsWrongAtSource(p.Err) {
			message += " at " + p.Next.UTC().Format(time.RFC3339)
		}
		w.set(kind, false, conditions.ReasonFailed, message)
	default:
		w.set(kind, false, conditions.ReasonWaiting, cmp.Or(p.Progress.WaitsFor, "the packing has not started yet"))
	}
}

func (w conditionWriter) setSynced() {
	kind := v1alpha1.ConditionSynced
	var failed, pending []string
	for _, r := range w.status.Registries {
		switch r.State {
		case v1alpha1.RegistrySynced:
		case v1alpha1.RegistryFailed:
			failed = append(failed, r.Reference+": "+r.Message)
		default:
			pending = append(pending, r.Reference)
		}
	}
	switch {
	case w.o.packed == "":
		w.set(kind, false, conditions.ReasonWaiting, "the image is not packed yet")
	case len(failed) > 0:
		w.set(kind, false, conditions.ReasonFailed, words.FirstOf(failed, "; "))
	case len(pending) > 0:
		w.set(kind, false, conditions.ReasonInProgress, "not copied yet: "+strings.Join(pending, ", "))
	default:
		w.set(kind, true, conditions.ReasonDone, words.Count(len(w.status.Registries), "registry has", "registries have")+" the image")
	}
}

func (w conditionWriter) setDistributed() {
	kind := v1alpha1.ConditionDistributed
	var unreachable, failed, pending, taken []string
	chosen := 0
	for _, c := range w.o.clusters {
		if !c.chosen {
			continue
		}
		chosen++
		switch {
		case clusters.ReasonOf(c.unreachable) == clusters.Unknown: // the spec names a cluster that does not exist
			failed = append(failed, conditions.OneLine(c.unreachable))
		case c.unreachable != nil && !c.hasReplica:
			unreachable = append(unreachable, conditions.OneLine(c.unreachable))
		case c.unreachable != nil: // it keeps the ModelReplica that it has
		case c.err != nil:
			failed = append(failed, conditions.OneLine(c.err))
		case w.o.draft.isKept:
			taken = append(taken, "cluster "+c.name+": its draft is replaced by the image when no node is fetching it any more")
		case c.hasPredecessor() && !w.md.Spec.Paused:
			taken = append(taken, "cluster "+c.name+": "+predecessorMessage(c))
		case !c.upToDate:
			pending = append(pending, c.name)
		}
	}
	switch {
	case w.o.packed == "":
		w.set(kind, false, conditions.ReasonWaiting, "the image is not packed yet")
	case w.md.Spec.Targets.Clusters == nil:
		w.set(kind, true, conditions.ReasonNoClusters, "the spec names no clusters: the model is kept in the registries only")
	case len(failed) > 0:
		w.set(kind, false, conditions.ReasonFailed, words.FirstOf(failed, "; "))
	case len(taken) > 0:
		w.set(kind, false, conditions.ReasonWaiting, words.FirstOf(taken, "; "))
	case len(pending) > 0 && w.md.Spec.Paused:
		w.set(kind, false, conditions.ReasonPaused, "spec.paused is true, and these clusters have no ModelReplica: "+words.FirstOf(pending, ", "))
	case len(pending) > 0:
		w.set(kind, false, conditions.ReasonWaiting, "these clusters wait until their registry has the image: "+words.FirstOf(pending, ", "))
	case len(unreachable) > 0:
		w.set(kind, false, conditions.ReasonClusterUnreachable, words.FirstOf(unreachable, "; "))
	case chosen == 0 && w.o.fleetErr != nil:
		w.set(kind, false, conditions.ReasonClusterUnreachable, conditions.OneLine(w.o.fleetErr))
	case chosen == 0:
		w.set(kind, false, conditions.ReasonNoClusters, "no cluster of the hub matches spec.targets.clusters: correct it, or add a cluster with shoal cluster add or in the fleet's engine")
	default:
		w.set(kind, true, conditions.ReasonDone, words.Count(chosen, "cluster has", "clusters have")+" a ModelReplica")
	}
}

func (w conditionWriter) setPreloaded() {
	kind := v1alpha1.ConditionPreloaded
	all, held := sumNodes(w.status.Clusters, w.o.wantsMemory)
	var pending []string
	for _, c := range w.o.clusters {
		if c.chosen && c.replica != nil && !apimeta.IsStatusConditionTrue(c.replica.Status.Conditions, shoalv1alpha1.ConditionPreloaded) {
			pending = append(pending, c.name)
		}
	}
	reason, problems := w.problemsOfClusters(shoalv1alpha1.ConditionPreloaded, conditions.NeedsAction)
	lackReason, lacks := w.problemsOfClusters(shoalv1alpha1.ConditionPreloaded, conditions.LacksNodes)
	targets := w.md.Spec.Targets.Clusters
	switch {
	case targets == nil || targets.PreloadConfig == nil:
		w.set(kind, true, conditions.ReasonNoneWanted, "preloadConfig is not set, so no node has to preload the model")
	case !apimeta.IsStatusConditionTrue(w.status.Conditions, v1alpha1.ConditionDistributed):
		w.set(kind, false, conditions.ReasonWaiting, "not every cluster has its ModelReplica yet")
	case all.Failed > 0:
		w.set(kind, false, conditions.ReasonFailed, fmt.Sprintf("%d of %d nodes cannot get the model: see status.clusters", all.Failed, all.Wanted))
	case len(problems) > 0:
		w.set(kind, false, reason, words.FirstOf(problems, "; "))
	case held < all.Wanted:
		w.set(kind, false, conditions.ReasonInProgress, fmt.Sprintf("%d of %d nodes hold the model", held, all.Wanted)+conditions.PreloadOutlook(all)+secondCopies(all))
	case len(targets.PreloadConfig.Images) > 0 && all.WithImages < all.Wanted:
		w.set(kind, false, conditions.ReasonInProgress, fmt.Sprintf("%d of %d nodes have preloadConfig.images: "+
			"if this does not change, check that all clusters and their trackers run this release", all.WithImages, all.Wanted))
	case len(lacks) > 0:
		w.set(kind, false, lackReason, words.FirstOf(lacks, "; "))
	case len(pending) > 0:
		w.set(kind, false, conditions.ReasonWaiting, "not complete yet: see the condition Preloaded of the ModelReplica in "+words.FirstOf(pending, ", "))
	default:
		w.set(kind, true, conditions.ReasonDone, fmt.Sprintf("%d of %d nodes hold the model", held, all.Wanted)+secondCopies(all))
	}
}

// secondCopies returns a sentence about nodes that cannot link an image volume, or "".
func secondCopies(n v1alpha1.NodesStatus) string {
	if n.SecondCopies == 0 {
		return ""
	}
	return fmt.Sprintf(". On %d of them, containerd has a second copy: see the condition Preloaded of the ModelReplicas", n.SecondCopies)
}

// sumNodes adds up the nodes of all clusters. held is the number of nodes that hold the model. ReadyAt is when the last
// node is expected to have it, nil if a cluster that is still preloading gives no estimate.
//
// For example, cluster a has 3 of 3 nodes, and cluster b has 1 of 4 and is expected to be ready at 10:30. The sum is 7
// wanted nodes and 4 that hold the model, ready at 10:30.
func sumNodes(all []v1alpha1.ClusterStatus, inMemory bool) (sum v1alpha1.NodesStatus, held int32) {
	estimated := true
	for _, c := range all {
		has := conditions.NodesHolding(c.Nodes, inMemory)
		held += has
		sum.Wanted += c.Nodes.Wanted
		sum.Failed += c.Nodes.Failed
		sum.WithImages += c.Nodes.WithImages
		sum.Throttled += c.Nodes.Throttled
		sum.SecondCopies += c.Nodes.SecondCopies
		if has < c.Nodes.Wanted {
			readyAt := c.Nodes.ReadyAt
			estimated = estimated && readyAt != nil
			if sum.ReadyAt == nil || sum.ReadyAt.Before(readyAt) {
				sum.ReadyAt = readyAt
			}
		}
	}
	if !estimated {
		sum.ReadyAt = nil
	}
	return sum, held
}

// setReady sets whether Pods can use the model in every chosen cluster. If a cluster does not answer, its last known
// state is used.
func (w conditionWriter) setReady() {
	kind := v1alpha1.ConditionReady
	for _, earlier := range []string{v1alpha1.ConditionSourceResolved, v1alpha1.ConditionPackaged, v1alpha1.ConditionSynced, v1alpha1.ConditionDistributed} {
		c := apimeta.FindStatusCondition(w.status.Conditions, earlier)
		switch {
		case c.Status == metav1.ConditionTrue:
		case c.Reason == conditions.ReasonClusterUnreachable:
			w.setState(kind, metav1.ConditionUnknown, conditions.ReasonClusterUnreachable, c.Message)
			return
		default:
			w.set(kind, false, conditions.ReasonIncomplete, earlier+": "+c.Message)
			return
		}
	}
	if c := w.missingSignature(); c != nil {
		w.setState(kind, c.Status, c.Reason, c.Message)
		return
	}
	var notReady, unreachable []string
	reason := conditions.ReasonIncomplete
	for i, c := range w.o.clusters {
		s := w.status.Clusters[i] // has the same order
		switch {
		case !c.chosen || s.Ready:
		case s.Unreachable:
			unreachable = append(unreachable, s.Message)
		default:
			notReady = append(notReady, "cluster "+s.Name+": "+s.Message)
			if c.replica != nil && replicaNeedsAction(c.replica) {
				reason = conditions.ReasonFailed
			}
		}
	}
	switch {
	case len(notReady) > 0:
		w.set(kind, false, reason, words.FirstOf(notReady, "; "))
	case len(unreachable) > 0:
		w.setState(kind, metav1.ConditionUnknown, conditions.ReasonClusterUnreachable, words.FirstOf(unreachable, "; "))
	case len(w.o.clusters) == 0:
		w.set(kind, true, conditions.ReasonDone, "the registries have the model")
	default:
		w.set(kind, true, conditions.ReasonDone, "Pods can use the model")
	}
}

// replicaNeedsAction reports whether a person has to correct something in the cluster.
func replicaNeedsAction(r *shoalv1alpha1.ModelReplica) bool {
	c := apimeta.FindStatusCondition(r.Status.Conditions, shoalv1alpha1.ConditionReady)
	return c != nil && c.Status == metav1.ConditionFalse && conditions.NeedsAction(c.Reason)
}
