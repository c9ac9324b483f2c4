package podview

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
)

// The labels that operators give to Pods which serve one model together.
const (
	lwsName     = "leaderworkerset.sigs.k8s.io/name"
	lwsGroup    = "leaderworkerset.sigs.k8s.io/group-index"
	lwsRevision = "leaderworkerset.sigs.k8s.io/template-revision-hash"
	rayCluster  = "ray.io/cluster"
	rayRole     = "ray.io/node-type"
	dynamoGraph = "nvidia.com/dynamo-graph-deployment-name"
	dynamoRole  = "nvidia.com/dynamo-component-type"
)

// Group names the Pods of p's namespace that load a model together with p, or returns "".
// needsModel is false for a Pod that usually only coordinates the others.
func Group(p *corev1.Pod) (name string, needsModel bool) {
	switch labels := p.Labels; {
	case labels[dynamoGraph] != "": // it may consist of LeaderWorkerSets
		return "the DynamoGraphDeployment " + labels[dynamoGraph], labels[dynamoRole] != "planner"
	case labels[lwsName] != "":
		// In a rolling update, the new leader exists before the old workers are deleted.
		return fmt.Sprintf("group %s of the LeaderWorkerSet %s (revision %s)",
			labels[lwsGroup], labels[lwsName], labels[lwsRevision]), true
	case labels[rayCluster] != "":
		return "the RayCluster " + labels[rayCluster], labels[rayRole] == "worker" || HasDevice(p)
	}
	return "", false
}

// groupLabels returns the labels that Group reads, or nil.
func groupLabels(p *corev1.Pod) map[string]string {
	if name, _ := Group(p); name == "" {
		return nil
	}
	kept := map[string]string{}
	keys := []string{lwsName, lwsGroup, lwsRevision, rayCluster, rayRole, dynamoGraph, dynamoRole}
	for _, key := range keys {
		if value, ok := p.Labels[key]; ok {
			kept[key] = value
		}
	}
	return kept
}
