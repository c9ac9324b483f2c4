package diagnosis

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/text/words"
)

// The functions below return a finding if d is at their step, and nil if the step is done.

func findListing(d *v1alpha1.ModelDistribution) *Finding {
	if meta.IsStatusConditionTrue(d.Status.Conditions, v1alpha1.ConditionSourceResolved) {
		return nil
	}
	f := &Finding{State: StateWaiting, Evidence: untrue(d, v1alpha1.ConditionSourceResolved)}
	f.Summary = Sentence("The files of " + SourceText(&d.Spec.ModelSource) + " are being listed" + firstMessage(f.Evidence))
	return f
}

// longPacking is the remaining packing time at or above which explain suggests a faster endpoint.
const longPacking = time.Hour

func findPacking(d *v1alpha1.ModelDistribution) *Finding {
	if meta.IsStatusConditionTrue(d.Status.Conditions, v1alpha1.ConditionPackaged) {
		return nil
	}
	f := &Finding{State: StateWaiting, Evidence: append(untrue(d, v1alpha1.ConditionPackaged), RegistriesIn(d, v1alpha1.RegistryPushing)...)}
	p := d.Status.Packing
	if p == nil || p.TotalBytes == 0 {
		f.Summary = Sentence("Packing has not started yet" + firstMessage(f.Evidence))
		return f
	}
	done := p.DoneBytes + p.ReusedBytes
	progress := fmt.Sprintf("%.0f%%, %s", percent(done, p.TotalBytes), PartText(done, p.TotalBytes))
	switch {
	case done >= p.TotalBytes:
		f.Summary = Sentence("All files are packed, and the image is being completed" + firstMessage(f.Evidence))
	case p.BytesPerSecond > 0:
		f.Summary = fmt.Sprintf("It is being packed: %s, %s/s, %s left.", progress, words.Bytes(p.BytesPerSecond), PackingTimeText(p))
		if packingTime(p) >= longPacking {
			f.Advice = fasterEndpoint(d)
		}
	default:
		f.Summary = Sentence("Packing has started, but nothing was sent yet" + firstMessage(f.Evidence))
		if p.DoneBytes > 0 {
			f.State, f.Summary = StateHeld, Sentence("Packing makes no progress at "+progress+firstMessage(f.Evidence))
		}
		f.Advice = fmt.Sprintf("If this does not change, read the packer's log, and the events: kubectl get events -n %s --field-selector involvedObject.name=%s", d.Namespace, d.Name)
	}
	return f
}

// fasterEndpoint names an endpoint of the spec that is reached through the internet although there is a private one.
func fasterEndpoint(d *v1alpha1.ModelDistribution) string {
	if o := d.Spec.ModelSource.OSS; o != nil && !strings.Contains(string(o.Endpoint), "-internal.") {
		return fmt.Sprintf("OSS is read through the internet. If the hub runs in Alibaba Cloud, set oss.endpoint to oss-%s-internal.aliyuncs.com.", o.Region)
	}
	for _, r := range d.Spec.Targets.Registries {
		if r.Options.Type == v1alpha1.RegistryACR && !r.Options.VPC {
			return "ACR is reached through the internet. If the hub runs in the registry's VPC, set options.vpc: true."
		}
	}
	return ""
}

func findSyncing(d *v1alpha1.ModelDistribution) *Finding {
	if meta.IsStatusConditionTrue(d.Status.Conditions, v1alpha1.ConditionSynced) {
		return nil
	}
	f := &Finding{State: StateWaiting, Summary: "The registries do not have the image yet."}
	var behind []v1alpha1.RegistryStatus
	for _, r := range d.Status.Registries {
		if r.State != v1alpha1.RegistrySynced {
			behind = append(behind, r)
			f.Evidence = append(f.Evidence, registryEvidence(r))
		}
	}
	if len(behind) > 0 {
		r := behind[0]
		f.Summary = "Registry " + r.Reference + " does not have the image yet"
		if r.State != v1alpha1.RegistryPending {
			f.Summary = "Registry " + r.Reference + " is receiving the image: it has " + PartText(r.Bytes, d.Status.Bytes)
		}
		f.Summary = Sentence(f.Summary+Prefixed(": ", r.Message)) + others(len(behind)-1, "registry", "lacks it too", "lack it too")
	}
	f.Evidence = append(untrue(d, v1alpha1.ConditionSynced), f.Evidence...)
	return f
}

func findDistributing(d *v1alpha1.ModelDistribution) *Finding {
	done := meta.IsStatusConditionTrue(d.Status.Conditions, v1alpha1.ConditionDistributed)
	if done && !slices.ContainsFunc(d.Status.Clusters, func(c v1alpha1.ClusterStatus) bool { return !c.Ready }) {
		return nil
	}
	var names []string
	var clusters []Evidence
	for _, c := range d.Status.Clusters {
		if !c.Ready {
			names = append(names, c.Name)
			clusters = append(clusters, clusterEvidence(c))
		}
	}
	f := &Finding{State: StateWaiting, Evidence: append(untrue(d, v1alpha1.ConditionDistributed), clusters...)}
	state := "Pods cannot use it yet"
	if draft := d.Status.Draft; draft != nil && draft.Digest != "" {
		state = "Pods can use only its draft so far"
	}
	f.Summary = Sentence(state + Prefixed(" in ", strings.Join(names, ", ")) + firstMessage(f.Evidence))
	return f
}

func findPreloading(d *v1alpha1.ModelDistribution) *Finding {
	if meta.IsStatusConditionTrue(d.Status.Conditions, v1alpha1.ConditionPreloaded) {
		return nil
	}
	have, wanted := countPreloaded(d)
	f := &Finding{
		State: StateWaiting, Evidence: untrue(d, v1alpha1.ConditionPreloaded),
		Summary: words.NodesHave(have, wanted) + " it " + tierText(d) + ". The others do not have it yet.",
	}
	for _, c := range d.Status.Clusters {
		if preloadedIn(d, c.Nodes) < c.Nodes.Wanted {
			f.Evidence = append(f.Evidence, clusterEvidence(c))
		}
	}
	return f
}

// openSteps returns all conditions that are not true, except Ready, which only summarizes the others.
func openSteps(d *v1alpha1.ModelDistribution) []Evidence {
	return untrue(d, v1alpha1.ConditionSourceResolved, v1alpha1.ConditionPackaged, v1alpha1.ConditionSynced,
		v1alpha1.ConditionDistributed, v1alpha1.ConditionPreloaded)
}

// untrue returns those of the named conditions that exist and are not true.
func untrue(d *v1alpha1.ModelDistribution, conditions ...string) []Evidence {
	var found []Evidence
	for _, name := range conditions {
		if c := meta.FindStatusCondition(d.Status.Conditions, name); c != nil && c.Status != metav1.ConditionTrue {
			found = append(found, conditionEvidence(*c))
		}
	}
	return found
}

func conditionEvidence(c metav1.Condition) Evidence {
	return Evidence{"condition", c.Type, string(c.Status) + Prefixed(" ", c.Reason), c.Message}
}

func registryEvidence(r v1alpha1.RegistryStatus) Evidence {
	return Evidence{"registry", r.Reference, string(r.State), r.Message}
}

// RegistriesIn returns the registries in a state.
func RegistriesIn(d *v1alpha1.ModelDistribution, state v1alpha1.RegistryState) []Evidence {
	var found []Evidence
	for _, r := range d.Status.Registries {
		if r.State == state {
			found = append(found, registryEvidence(r))
		}
	}
	return found
}

func clusterEvidence(c v1alpha1.ClusterStatus) Evidence {
	state := "not ready"
	if c.Ready {
		state = "ready"
	}
	if c.Nodes.Wanted > 0 {
		state += fmt.Sprintf(", nodes: %d wanted, %d on disk, %d in memory, %d failed", c.Nodes.Wanted, c.Nodes.OnDisk, c.Nodes.InMemory, c.Nodes.Failed)
	}
	return Evidence{"cluster", c.Name, state, c.Message}
}
