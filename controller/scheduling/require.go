package scheduling

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

const (
	// scheduleLabel is "required" on a Pod that must run on a node with its models.
	scheduleLabel = "shoal.dev/schedule"
	// labelSuffix is the suffix of the node labels that such Pods require. The policy shoal-require-nodes of the chart
	// creates their names. For example, a Pod in the namespace default with the PVCs a and b requires
	// a.b.default.models.shoal.dev/available.
	labelSuffix = ".models.shoal.dev/available"
	// maxRequiredLabels limits how many of these labels are created for the Pods of one namespace. Otherwise, every
	// user who can create Pods could add any number of labels to nodes.
	maxRequiredLabels = 100
)

// labelNodes adds the labels that Pods require to nodes with the models, and removes labels that are no longer right or
// required. claims are the PVCs by model.
func (c *Controller) labelNodes(ctx context.Context, claims map[string][]*corev1.PersistentVolumeClaim, nodes []corev1.Node) error {
	var pods corev1.PodList
	if err := c.pods.List(ctx, &pods); err != nil {
		return err
	}
	models := map[client.ObjectKey]string{}
	for model, all := range claims {
		for _, claim := range all {
			models[client.ObjectKeyFromObject(claim)] = model
		}
	}
	if r, ok := c.region.(WaitingPodsRecorder); ok {
		r.SetWaitingPods(waitingPods(pods.Items, models))
	}
	required := requiredLabels(pods.Items, models)
	inUse := map[string]map[string]bool{} // the labels that the Pods on each node require
	for i := range pods.Items {
		if node := pods.Items[i].Spec.NodeName; node != "" {
			if inUse[node] == nil {
				inUse[node] = map[string]bool{}
			}
			inUse[node][requiredLabel(&pods.Items[i])] = true
		}
	}
	has := map[string]map[string]bool{} // by model and node
	for _, needs := range required {
		for _, model := range needs {
			has[model] = map[string]bool{}
			for _, node := range slices.Concat(c.holders[model].InMemory, c.holders[model].OnDisk) {
				has[model][node] = true
			}
		}
	}
	var failed error
	for i := range nodes {
		changes := labelChanges(&nodes[i], required, inUse[nodes[i].Name], func(model string) bool { return has[model][nodes[i].Name] })
		failed = errors.Join(failed, c.patchMetadata(ctx, &nodes[i], "labels", changes))
	}
	return failed
}

// requiredLabels returns the labels that Pods require, and for each label the models that a node needs to get it.
// models maps each PVC to its model. If a namespace requires too many labels, older Pods take precedence.
func requiredLabels(pods []corev1.Pod, models map[client.ObjectKey]string) map[string][]string {
	slices.SortFunc(pods, func(a, b corev1.Pod) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), strings.Compare(a.Name, b.Name))
	})
	required, count := map[string][]string{}, map[string]int{}
	for i := range pods {
		label, needs := requiredLabel(&pods[i]), modelsOf(&pods[i], models)
		if label == "" || len(needs) == 0 || required[label] != nil || count[pods[i].Namespace] == maxRequiredLabels {
			continue
		}
		required[label] = needs
		count[pods[i].Namespace]++
	}
	return required
}

// modelsOf returns the models that a Pod mounts. models maps each PVC to its model.
func modelsOf(pod *corev1.Pod, models map[client.ObjectKey]string) (mounted []string) {
	for _, v := range pod.Spec.Volumes {
		if c := v.PersistentVolumeClaim; c != nil {
			if model, ok := models[client.ObjectKey{Namespace: pod.Namespace, Name: c.ClaimName}]; ok {
				mounted = append(mounted, model)
			}
		}
	}
	return mounted
}

// waitingPods returns the Pods that require a node with their models and have none yet, by model.
func waitingPods(pods []corev1.Pod, models map[client.ObjectKey]string) map[string][]string {
	waiting := map[string][]string{}
	for i := range pods {
		if p := &pods[i]; p.Spec.NodeName == "" && p.DeletionTimestamp.IsZero() && requiredLabel(p) != "" {
			for _, model := range modelsOf(p, models) {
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

// requiredLabel returns the label that a Pod requires, "" if it requires none. The label contains the Pod's namespace,
// so that Pods cannot affect other namespaces.
func requiredLabel(pod *corev1.Pod) string {
	a := pod.Spec.Affinity
	if a == nil || a.NodeAffinity == nil || a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution == nil {
		return ""
	}
	for _, term := range a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
		for _, e := range term.MatchExpressions {
			if strings.HasSuffix(e.Key, "."+pod.Namespace+labelSuffix) {
				return e.Key
			}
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
		if n.Labels[label] == "" && !slices.ContainsFunc(models, lacks) {
			changes[label] = new("true")
		}
	}
	return changes
}
