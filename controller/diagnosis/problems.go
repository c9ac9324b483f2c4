package diagnosis

import (
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/internal/text/problem"
	"github.com/shoal-project/shoal/internal/text/words"
)

// The functions below return a finding if it applies to d, and nil otherwise.

func findDeletion(d *v1alpha1.ModelDistribution) *Finding {
	if d.DeletionTimestamp == nil {
		return nil
	}
	f := &Finding{State: StateDeleting}
	for _, r := range d.Status.Registries {
		if d.Spec.DeletionPolicy == v1alpha1.DeletionDelete && r.State == v1alpha1.RegistryFailed {
			f.Summary = "It is being deleted, but the image " + r.Reference + " could not be deleted: " + Sentence(r.Message)
			f.Advice = "Correct the cause, or set spec.deletionPolicy to Retain to keep the images. Shoal gives up after ten minutes."
			f.Needs = problem.Models
			f.Evidence = append(f.Evidence, registryEvidence(r))
			return f
		}
	}
	var names []string
	for _, c := range d.Status.Clusters {
		names = append(names, c.Name)
		f.Evidence = append(f.Evidence, clusterEvidence(c))
	}
	if i := slices.IndexFunc(d.Status.Clusters, func(c v1alpha1.ClusterStatus) bool { return c.Message != "" }); i >= 0 {
		c := d.Status.Clusters[i]
		f.Summary = "It is being deleted, but cluster " + c.Name + " still has it: " + Sentence(c.Message) + others(len(names)-1, "cluster", "has it too", "have it too")
		return f
	}
	if len(names) > 0 {
		f.Summary = "It is being deleted, but is still in " + strings.Join(names, ", ") + "."
		return f
	}
	f.Summary = "It is being deleted."
	if len(d.Finalizers) > 0 {
		f.Summary += " Remaining finalizers: " + strings.Join(d.Finalizers, ", ") + "."
		f.Advice = "If this does not change, check whether the controller runs."
		f.Needs = problem.OwnPods
	}
	return f
}

func findPause(d *v1alpha1.ModelDistribution) *Finding {
	if !d.Spec.Paused {
		return nil
	}
	return &Finding{
		State: StatePaused, Summary: "spec.paused is true: nothing new starts, and what is available stays available.",
		Advice:   fmt.Sprintf(`kubectl patch mdist %s -n %s --type merge -p '{"spec":{"paused":false}}'`, d.Name, d.Namespace),
		Evidence: openSteps(d), Needs: problem.Models,
	}
}

func findIdle(d *v1alpha1.ModelDistribution) *Finding {
	if d.Status.Recorded == nil || d.Annotations[v1alpha1.IdleAnnotation] == "" {
		return nil
	}
	summary := "No Pod uses it. The next one gets the revision " + d.Status.Recorded.Revision + "."
	return &Finding{State: StateIdle, Summary: summary + Prefixed(" It keeps its room, because ", Sentence(d.Status.NotFreed))}
}

// findStaleStatus finds a status that is older than the spec.
func findStaleStatus(d *v1alpha1.ModelDistribution) *Finding {
	const advice = "If this does not change, check whether the controller runs, and whether it watches this namespace."
	switch observed := d.Status.ObservedGeneration; {
	case observed == 0:
		return &Finding{
			State: StateWaiting, Summary: "No controller has processed it yet.",
			Advice: advice, Needs: problem.OwnPods,
		}
	case observed < d.Generation:
		return &Finding{
			State: StateWaiting, Advice: advice, Evidence: openSteps(d), Needs: problem.OwnPods,
			Summary: fmt.Sprintf("The controller has not processed the last change yet: the status is from generation %d of the spec, the spec is at generation %d.", observed, d.Generation),
		}
	}
	return nil
}

// findUninstalled finds a status that `shoal uninstall` has written.
func findUninstalled(d *v1alpha1.ModelDistribution) *Finding {
	c := meta.FindStatusCondition(d.Status.Conditions, v1alpha1.ConditionReady)
	if c == nil || c.Reason != "Uninstalled" {
		return nil
	}
	return &Finding{State: StateHeld, Summary: Sentence(c.Message), Evidence: []Evidence{conditionEvidence(*c)}}
}

// FindReady finds that Pods can use the model. Its state is stateHeld if a person has to correct something all the same.
func FindReady(d *v1alpha1.ModelDistribution) *Finding {
	c := meta.FindStatusCondition(d.Status.Conditions, v1alpha1.ConditionReady)
	if c == nil || c.Status != metav1.ConditionTrue || d.Status.ObservedGeneration < d.Generation {
		return nil
	}
	summary := "It is Ready: " + words.Count(len(d.Status.Registries), "registry has it", "registries have it")
	if n := len(d.Status.Clusters); n > 0 {
		summary = fmt.Sprintf("It is Ready: %s and %s have it",
			words.Count(len(d.Status.Registries), "registry", "registries"), words.Count(n, "cluster", "clusters"))
	}
	if have, wanted := countPreloaded(d); wanted > 0 {
		summary += ", and " + words.NodesHave(have, wanted) + " it " + tierText(d)
	}
	summary += Prefixed(". ", ImagesText(d))
	f := &Finding{State: StateReady, Summary: summary + "." + noPreference(d) + NotDurable(d) + SignatureWarning(d)}
	if problems := problemsWhileReady(d); len(problems) > 0 {
		f.State, f.Summary = StateHeld, "Pods can use it, but it needs your help."
		for _, c := range problems {
			if c.Reason == conditions.ReasonPodsStuck {
				f.Summary = "Some Pods cannot use it, and need your help."
			}
			f.Summary += " " + c.Reason + ": " + Sentence(c.Message)
			f.Evidence = append(f.Evidence, Evidence{Kind: "condition", Name: c.Type, State: string(c.Status) + " " + c.Reason})
		}
	}
	f.Summary += lackOfNodes(d)
	f.Needs = needsWhileReady(d)
	if failed := findFailedNodes(d); failed != nil { // Pods on other nodes can use the model
		f.State = StateHeld
		f.Summary, f.Advice, f.Evidence = f.Summary+" "+failed.Summary, failed.Advice, append(f.Evidence, failed.Evidence...)
		f.Needs |= failed.Needs
	}
	return f
}

// needsWhileReady returns the rights for what FindReady says about a model that works.
func needsWhileReady(d *v1alpha1.ModelDistribution) (needs problem.Needs) {
	if noPreference(d) != "" {
		needs = problem.Helm
	}
	for _, c := range d.Status.Conditions {
		if c.Status == metav1.ConditionFalse {
			needs |= conditions.Needs(c.Reason)
		}
	}
	return needs
}

// lackOfNodes returns a sentence if a preload waits for more nodes, or "".
func lackOfNodes(d *v1alpha1.ModelDistribution) string {
	if c := meta.FindStatusCondition(d.Status.Conditions, v1alpha1.ConditionPreloaded); c != nil && conditions.LacksNodes(c.Reason) {
		return " Its preload waits for nodes: " + Sentence(c.Message)
	}
	return ""
}

// NotDurable returns a sentence if the image can be lost with a node, or "".
func NotDurable(d *v1alpha1.ModelDistribution) string {
	if c := meta.FindStatusCondition(d.Status.Conditions, v1alpha1.ConditionDurable); c != nil && c.Status == metav1.ConditionFalse {
		return " It is not durable: " + Sentence(c.Message)
	}
	return ""
}

// SignatureWarning returns a sentence if a signature is missing that no rule enforces, or "".
func SignatureWarning(d *v1alpha1.ModelDistribution) string {
	c := meta.FindStatusCondition(d.Status.Conditions, v1alpha1.ConditionSigned)
	if c != nil && c.Reason == conditions.ReasonNotEnforced {
		return " It lacks a signature: " + sentenceFor(c.Reason, c.Message)
	}
	return ""
}

// findUnsigned finds a model that waits for its signature. Clusters and nodes then only repeat that.
func findUnsigned(d *v1alpha1.ModelDistribution) *Finding {
	c := meta.FindStatusCondition(d.Status.Conditions, v1alpha1.ConditionSigned)
	ready := meta.FindStatusCondition(d.Status.Conditions, v1alpha1.ConditionReady)
	if c == nil || ready == nil || c.Status == metav1.ConditionTrue {
		return nil
	}
	if holdsReady := ready.Reason == c.Reason; !holdsReady && c.Reason != conditions.ReasonNotSigned {
		return nil
	}
	f := &Finding{
		State: StateWaiting, Summary: "It waits for its signature: " + sentenceFor(c.Reason, c.Message),
		Evidence: []Evidence{{Kind: "condition", Name: c.Type, State: string(c.Status) + " " + c.Reason}},
	}
	if conditions.NeedsAction(c.Reason) {
		f.State = StateHeld
	}
	return f
}

// findBuiltInWait finds a model that waits for the built-in registry, or for its upload.
func findBuiltInWait(d *v1alpha1.ModelDistribution) *Finding {
	healthy := meta.FindStatusCondition(d.Status.Conditions, v1alpha1.ConditionHealthy)
	if healthy != nil && healthy.Reason == conditions.ReasonBuiltInRegistry {
		return &Finding{State: StateHeld, Summary: "It cannot continue: " + Sentence(healthy.Message), Evidence: []Evidence{conditionEvidence(*healthy)}}
	}
	packaged := meta.FindStatusCondition(d.Status.Conditions, v1alpha1.ConditionPackaged)
	if d.Status.BuiltInImage != "" && d.Status.Phase == v1alpha1.PhasePending && packaged != nil && packaged.Reason == conditions.ReasonWaiting {
		return &Finding{State: StateWaiting, Summary: "It waits: " + Sentence(packaged.Message), Evidence: []Evidence{conditionEvidence(*packaged)}}
	}
	return nil
}

// problemsWhileReady returns the conditions on which Ready does not depend, and that do not just take time. It leaves
// failed nodes to findFailedNodes.
func problemsWhileReady(d *v1alpha1.ModelDistribution) (found []metav1.Condition) {
	for _, kind := range []string{v1alpha1.ConditionHealthy, v1alpha1.ConditionPreloaded} {
		c := meta.FindStatusCondition(d.Status.Conditions, kind)
		if c == nil || c.Status == metav1.ConditionTrue || conditions.LacksNodes(c.Reason) {
			continue
		}
		if !slices.Contains([]string{"Waiting", "InProgress", "Paused", "Failed"}, c.Reason) {
			found = append(found, *c)
		}
	}
	return found
}

// noPreference returns why new Pods do not prefer the nodes that have the model, or "" if they do.
func noPreference(d *v1alpha1.ModelDistribution) string {
	var names []string
	for _, c := range d.Status.Clusters {
		if c.Ready && !c.Unreachable && !c.Nodes.Preferred {
			names = append(names, c.Name)
		}
	}
	if len(names) == 0 || d.Spec.Targets.Clusters == nil {
		return ""
	}
	return " In " + words.Names(names) + ", new Pods do not prefer the nodes that have it: upgrade Shoal there, and check the Helm value steering.enabled."
}

// findFailedSource finds a source that cannot be used or packed.
func findFailedSource(d *v1alpha1.ModelDistribution) *Finding {
	if d.Status.Phase != v1alpha1.PhaseFailed {
		return nil
	}
	for _, step := range []struct{ condition, summary string }{
		{v1alpha1.ConditionSourceResolved, "The source cannot be used"},
		{v1alpha1.ConditionPackaged, "It cannot be packed"},
	} {
		c := meta.FindStatusCondition(d.Status.Conditions, step.condition)
		if c == nil || c.Status == metav1.ConditionTrue || c.Reason == "Waiting" { // Waiting: the next step has failed
			continue
		}
		f := &Finding{State: StateHeld, Summary: step.summary + " (" + c.Reason + "): " + Sentence(c.Message), Evidence: []Evidence{conditionEvidence(*c)}}
		if step.condition == v1alpha1.ConditionPackaged {
			f.Evidence = append(f.Evidence, RegistriesIn(d, v1alpha1.RegistryFailed)...)
		}
		return f
	}
	return nil
}

func findFailedRegistry(d *v1alpha1.ModelDistribution) *Finding {
	failed := RegistriesIn(d, v1alpha1.RegistryFailed)
	if len(failed) == 0 {
		return nil
	}
	summary := Sentence("Registry " + failed[0].Name + " does not have the image" + Prefixed(": ", failed[0].Message))
	summary += others(len(failed)-1, "registry", "fails too", "fail too")
	summary += others(len(d.Status.Registries)-len(failed), "registry", "is not affected", "are not affected")
	return &Finding{State: StateHeld, Summary: summary, Evidence: append(untrue(d, v1alpha1.ConditionPackaged, v1alpha1.ConditionSynced), failed...)}
}

// findFailedCluster finds a cluster with a problem that no registry causes: the cluster already has an image reference,
// or all registries have the image.
func findFailedCluster(d *v1alpha1.ModelDistribution) *Finding {
	if clustersNeedTime(d) {
		return nil
	}
	synced := d.Status.Digest != "" && len(RegistriesIn(d, v1alpha1.RegistrySynced)) == len(d.Status.Registries)
	f := &Finding{State: StateHeld}
	for _, c := range d.Status.Clusters {
		if !c.Ready && c.Message != "" && (synced || c.Reference != "") {
			f.Evidence = append(f.Evidence, clusterEvidence(c))
		}
	}
	if len(f.Evidence) == 0 {
		return nil
	}
	reason, _ := conditions.ProblemOf(d)
	f.Summary = "Cluster " + f.Evidence[0].Name + " is not ready: " + sentenceFor(reason, f.Evidence[0].Message) +
		others(len(f.Evidence)-1, "cluster", "is not ready either", "are not ready either") +
		others(len(d.Status.Clusters)-len(f.Evidence), "cluster", "is not affected", "are not affected")
	f.Evidence = append(untrue(d, v1alpha1.ConditionDistributed), f.Evidence...)
	return f
}

// clustersNeedTime reports whether the controller says that the clusters have no problem. The clusters' messages cannot
// show this, because every cluster has a message until it is ready.
func clustersNeedTime(d *v1alpha1.ModelDistribution) bool {
	ready := meta.FindStatusCondition(d.Status.Conditions, v1alpha1.ConditionReady)
	distributed := meta.FindStatusCondition(d.Status.Conditions, v1alpha1.ConditionDistributed)
	return ready != nil && ready.Reason == "Incomplete" && distributed != nil && (distributed.Status == metav1.ConditionTrue || distributed.Reason == "Waiting")
}

func findFailedNodes(d *v1alpha1.ModelDistribution) *Finding {
	f := &Finding{State: StateHeld}
	failed, first := 0, v1alpha1.NodeFailure{}
	for _, c := range d.Status.Clusters {
		if c.Nodes.Failed == 0 {
			continue
		}
		failed += int(c.Nodes.Failed)
		f.Evidence = append(f.Evidence, clusterEvidence(c))
		for _, n := range c.Nodes.Failures {
			if first.Node == "" {
				first = n
			}
			f.Evidence = append(f.Evidence, Evidence{"node", n.Node, n.Reason, n.Message})
		}
	}
	if failed == 0 {
		return nil
	}
	_, wanted := countPreloaded(d)
	f.Summary = fmt.Sprintf("%d of %s cannot get the model", failed, words.Count(wanted, "node", "nodes"))
	if first.Node != "" {
		f.Summary += ": " + first.Node + " has " + first.Reason + Prefixed(": ", first.Message)
	}
	f.Summary = sentenceFor(first.Reason, f.Summary)
	if first.Node != "" {
		f.Summary += others(failed-1, "node", "fails too", "fail too")
	}
	if first.Message == "" {
		f.Advice = "For details, run shoal status with --nodes, and read the peer's log on the node. To exclude nodes, use targets.clusters.preloadConfig.nodeSelector."
		f.Needs = problem.OwnPods | problem.Models
	}
	f.Evidence = append(untrue(d, v1alpha1.ConditionPreloaded), f.Evidence...)
	return f
}

// findOtherFailure finds a failure that only the phase and the conditions show.
func findOtherFailure(d *v1alpha1.ModelDistribution) *Finding {
	if d.Status.Phase != v1alpha1.PhaseFailed {
		return nil
	}
	f := &Finding{State: StateHeld, Summary: "It has failed, and its status does not say why.", Advice: "Read the controller's log.", Evidence: openSteps(d)}
	if len(f.Evidence) > 0 {
		f.Summary, f.Advice = "It has failed: "+Sentence(f.Evidence[0].Name+" is "+f.Evidence[0].State+Prefixed(": ", f.Evidence[0].Message)), ""
	} else {
		f.Needs = problem.OwnPods
	}
	return f
}

// countPreloaded counts the nodes that have the model at the wanted tier, and the nodes that should have it.
func countPreloaded(d *v1alpha1.ModelDistribution) (have, wanted int) {
	for _, c := range d.Status.Clusters {
		have, wanted = have+int(preloadedIn(d, c.Nodes)), wanted+int(c.Nodes.Wanted)
	}
	return have, wanted
}

// ImagesText says how many nodes have preloadConfig.images. It is "" if there are none.
func ImagesText(d *v1alpha1.ModelDistribution) string {
	c := d.Spec.Targets.Clusters
	if c == nil || c.PreloadConfig == nil || len(c.PreloadConfig.Images) == 0 {
		return ""
	}
	var have, wanted int
	for _, in := range d.Status.Clusters {
		have, wanted = have+int(in.Nodes.WithImages), wanted+int(in.Nodes.Wanted)
	}
	images := words.Count(len(c.PreloadConfig.Images), "container image", "container images")
	return words.NodesHave(have, wanted) + " its " + images
}

// preloadedIn returns how many nodes of a cluster have the model at the wanted tier.
func preloadedIn(d *v1alpha1.ModelDistribution, n v1alpha1.NodesStatus) int32 {
	if wantsMemory(d) {
		return n.InMemory
	}
	return n.OnDisk
}

// wantsMemory reports whether the nodes should have the model in memory, and not only on disk.
func wantsMemory(d *v1alpha1.ModelDistribution) bool {
	c := d.Spec.Targets.Clusters
	return c != nil && c.PreloadConfig != nil && c.PreloadConfig.Tier == v1alpha1.TierMemory
}

func tierText(d *v1alpha1.ModelDistribution) string {
	if wantsMemory(d) {
		return "in memory"
	}
	return "on disk"
}
