package conditions

import (
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/text/problem"
	"github.com/shoal-project/shoal/internal/text/stuck"
)

// needs has the rights for the remedies of each reason. Reasons with many causes, such as Failed,
// are missing: for them, the hub writes status.problem.
var needs = map[string]problem.Needs{
	ReasonPaused:       problem.Models,
	ReasonRefused:      problem.Models,
	ReasonNeedsRefresh: problem.Models,
	ReasonImagesFailed: problem.Models,
	ReasonNotEnforced:  problem.Helm | problem.Models,
	ReasonNoClusters:   problem.ClusterObjects | problem.Models,
	ReasonNoNodes:      problem.Nodes | problem.Models,
	ReasonTooFewNodes:  problem.Nodes | problem.Models,
	"VolumeNotChecked": problem.Helm | problem.Models,
	"NoImageVolumes":   problem.Models,
	"NoFluid":          problem.Helm | problem.Models,
	"NodeDisk":         problem.Helm | problem.Models,

	ReasonUninstalled:        problem.Helm,
	ReasonBuiltInRegistry:    problem.Helm | problem.OwnPods,
	ReasonTrackerUnreachable: problem.OwnPods,
	ReasonNoMirror:           problem.Helm | problem.OwnPods,
	ReasonMirrorFull:         problem.Helm | problem.OwnPods,
	ReasonPodsStuck:          problem.Nodes | problem.OwnPods,
	"NoTracker":              problem.Helm | problem.OwnPods,
	"DriverMissing":          problem.OwnPods,
	"PeersDown":              problem.OwnPods,
	"PeersUnreachable":       problem.Nodes,
	"TooManyNodes":           problem.Helm,
	"PodUnserved":            problem.Helm | problem.Nodes,
	"StaleLabel":             problem.Doctor | problem.Nodes,
	"NoSteering":             problem.Helm,
	"MissedNodes":            problem.Helm,
	"SecretNotDeleted":       problem.ClusterObjects,

	ReasonClusterUnreachable: problem.ClusterObjects,
	"ClusterDenied":          problem.ClusterObjects,
	"ClusterInvalid":         problem.ClusterObjects,
	"ClusterUnknown":         problem.ClusterObjects | problem.Models,
	"ShoalNotInstalled":      problem.Helm,
	"EngineUnavailable":      problem.Helm | problem.ClusterObjects,
	"ObjectForeign":          problem.Helm | problem.ClusterObjects | problem.Models,
}

// Needs returns the rights for the remedies in a message, given the reason of its node or of its
// condition, which is not true.
func Needs(reason string) problem.Needs {
	if known, ok := needs[reason]; ok {
		return known
	}
	return stuck.Needs(reason)
}

// ProblemOf returns status.problem. Both results are zero if d has none.
func ProblemOf(d *v1alpha1.ModelDistribution) (reason string, _ problem.Needs) {
	if p := d.Status.Problem; p != nil {
		return p.Reason, problem.NeedsNamed(p.Needs)
	}
	return "", 0
}
