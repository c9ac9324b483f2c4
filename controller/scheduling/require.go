package scheduling

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// scheduleLabel is "required" on a Pod that must run on a node with its models.
	scheduleLabel = "shoal.dev/schedule"
	// labelSuffix is the suffix of the node labels that such Pods require. requiredLabelFor and the policy
	// shoal-require-nodes create their names. For example, a Pod in the namespace default with the PVCs a and b requires
	// a.b.default.models.shoal.dev/available.
	labelSuffix = ".models.shoal.dev/available"
	// labelValue is the value of these labels. A node selector has to name it.
	labelValue = "true"
	// maxRequiredLabels limits how many of these labels are created for the Pods of one namespace. Otherwise, every
	// user who can create Pods could add any number of labels to nodes.
	maxRequiredLabels = 100
)

// serveRequiringPods labels nodes, and requests downloads and nodes, for the Pods that require their models. It reports
// whether any of these Pods has no node.
func (c *Controller) serveRequiringPods(ctx context.Context, volumes *modelVolumes, nodes []corev1.Node, models map[string]wire.ModelStatus) (waiting bool, err error) {
	var pods, marked corev1.PodList
	shared := client.UnsafeDisableDeepCopy
	if err := errors.Join(c.pods.List(ctx, &pods, shared), c.early.List(ctx, &marked, shared)); err != nil {
		return false, err
	}
	early := asRequiring(marked.Items, volumes)
	served := slices.Concat(pods.Items, early)
	required, needed := requiredLabels(pods.Items, volumes), requiredLabels(served, volumes)
	has := map[string]map[string]bool{} // by model and node
	for model, held := range c.holders {
		has[model] = held.has
	}
	need := downloadNeed{
		required: needed, has: has, models: models,
		fetchable: volumes.fetchable, unfinished: volumes.unfinished, drafts: volumes.drafts,
	}
	c.prospects, err = c.updateRequests(ctx, need, volumes, served, nodes)
	c.region.RequestDownloads(c.requests.byModel(volumes.drafts))
	c.region.ExpectPods(expectedPods(c.requests.placed))
	// Labels come second. A placeholder whose room its Pod has just taken would get another node.
	failed := errors.Join(err, c.labelNodes(ctx, pods.Items, nodes, required, has))
	c.region.SetStaleLabels(c.findStaleLabels(nodes, required, has, time.Now()))
	c.giveAdvice() // first, so that a Pod never seems to wait in vain for a moment
	byModel := waitingPods(pods.Items, volumes)
	c.region.SetWaitingPods(byModel)
	return len(byModel)+len(early) > 0, failed
}

// labelNodes adds the labels that Pods require to nodes with the models, and removes labels that are no longer right or
// required.
func (c *Controller) labelNodes(ctx context.Context, pods []corev1.Pod, nodes []corev1.Node, required map[string][]string, has map[string]map[string]bool) error {
	inUse := map[string]map[string]bool{} // the labels that the Pods on each node require
	for i := range pods {
		if node := pods[i].Spec.NodeName; node != "" {
			if inUse[node] == nil {
				inUse[node] = map[string]bool{}
			}
			inUse[node][requiredLabel(&pods[i])] = true
		}
	}
	var failed error
	expected := expectedLabels(c.requests.placed)
	for i := range nodes {
		changes := labelChanges(&nodes[i], required, inUse[nodes[i].Name], func(model string) bool { return has[model][nodes[i].Name] })
		changeExpected(changes, &nodes[i], expected[nodes[i].Name])
		failed = errors.Join(failed, c.patchMetadata(ctx, &nodes[i], "labels", changes))
	}
	return failed
}

// staleAfter is how long a labelled node may lack a model without a message. It outlasts the restart of a peer.
const staleAfter = 20 * time.Second

// findStaleLabels returns the nodes that have lacked a model for staleAfter, and still have its label. See labelChanges
// for why a label stays.
func (c *Controller) findStaleLabels(nodes []corev1.Node, required map[string][]string, has map[string]map[string]bool, now time.Time) map[string][]string {
	before := c.stale
	c.stale = map[download]time.Time{}
	for i := range nodes {
		n := &nodes[i]
		if !NodeIsUp(n) || n.Spec.Unschedulable { // no new Pod lands there
			continue
		}
		for label := range n.Labels {
			for _, model := range required[label] {
				if d := (download{model, n.Name}); !has[model][n.Name] {
					c.stale[d] = cmp.Or(before[d], now)
				}
			}
		}
	}
	byModel := map[string][]string{}
	for d, since := range c.stale {
		if now.Sub(since) >= staleAfter {
			byModel[d.model] = append(byModel[d.model], d.node)
		}
	}
	for _, names := range byModel {
		slices.Sort(names)
	}
	return byModel
}

// requiredLabels returns the labels that Pods require, and for each label the models that a node needs to get it.
// It sorts the Pods, the oldest first. If a namespace requires too many labels, older Pods take precedence.
func requiredLabels(pods []corev1.Pod, volumes *modelVolumes) map[string][]string {
	slices.SortFunc(pods, func(a, b corev1.Pod) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), strings.Compare(a.Name, b.Name))
	})
	required, count := map[string][]string{}, map[string]int{}
	for i := range pods {
		label, needs := requiredLabel(&pods[i]), volumes.modelsOf(&pods[i])
		if label == "" || len(needs) == 0 || required[label] != nil || count[pods[i].Namespace] == maxRequiredLabels {
			continue
		}
		required[label] = needs
		count[pods[i].Namespace]++
	}
	return required
}

// waitingPods returns the Pods that require a node with their models and have none yet, by model.
func waitingPods(pods []corev1.Pod, volumes *modelVolumes) map[string][]string {
	waiting := map[string][]string{}
	for i := range pods {
		if p := &pods[i]; isUnscheduled(p) && requiredLabel(p) != "" {
			for _, model := range volumes.modelsOf(p) {
				waiting[model] = append(waiting[model], p.Namespace+"/"+p.Name)
			}
		}
	}
	for model, names := range waiting {
		slices.Sort(names)
		waiting[model] = slices.Compact(names)
	}
	return waiting
}

func isUnscheduled(p *corev1.Pod) bool { return p.Spec.NodeName == "" && p.DeletionTimestamp.IsZero() }

// requiredLabel returns the label that a Pod requires, "" if it requires none. The label contains the Pod's namespace,
// so that Pods cannot affect other namespaces. A Pod that requires one always has a required node affinity.
func requiredLabel(pod *corev1.Pod) string {
	a := pod.Spec.Affinity
	if a == nil || a.NodeAffinity == nil || a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution == nil {
		return ""
	}
	suffix := "." + pod.Namespace + labelSuffix
	for _, term := range a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
		for _, e := range term.MatchExpressions {
			if strings.HasSuffix(e.Key, suffix) {
				return e.Key
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(pod.Spec.NodeSelector)) {
		if strings.HasSuffix(key, suffix) {
			return key
		}
	}
	return ""
}

// labelChanges returns the changes of a node's labels. A nil value removes the label. required is the result of
// requiredLabels, inUse are the labels that Pods on the node require, and has reports whether the node has a model.
//
// Labels in use are never removed: a kubelet that restarts stops Pods whose required node affinity no longer matches.
func labelChanges(n *corev1.Node, required map[string][]string, inUse map[string]bool, has func(model string) bool) map[string]*string {
	lacks := func(model string) bool { return !has(model) }
	changes := map[string]*string{}
	for label := range n.Labels {
		if models := required[label]; strings.HasSuffix(label, labelSuffix) && !inUse[label] && (models == nil || slices.ContainsFunc(models, lacks)) {
			changes[label] = nil
		}
	}
	for label, models := range required {
		if n.Labels[label] != labelValue && !slices.ContainsFunc(models, lacks) {
			changes[label] = new(labelValue)
		}
	}
	return changes
}
