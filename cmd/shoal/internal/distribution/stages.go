package distribution

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/diagnosis"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
	"github.com/shoal-project/shoal/tracker/wire"
)

// stage is a part of the way from the source to the nodes that is at work.
type stage struct {
	Kind           stageKind `json:"stage,omitempty"`
	Text           string    `json:"says,omitempty"`
	BytesPerSecond int64     `json:"bytesPerSecond,omitempty"`
	AgeSeconds     int64     `json:"ageSeconds,omitempty"` // set if the figures are older than oldFigures
	Advice         string    `json:"do,omitempty"`
}

type stageKind string

const (
	stageSource     stageKind = "Source"
	stageHashing    stageKind = "Hashing"
	stageUpload     stageKind = "Upload"
	stageCopy       stageKind = "Copy"
	stageDownload   stageKind = "MirrorDownload"
	stageMirrorDisk stageKind = "MirrorDisk"
	stageNode       stageKind = "Node"
)

// oldFigures is the age from which explain says when the hub has measured. A transfer that stands still changes
// nothing in the status, which then keeps its last figures.
const oldFigures = 30 * time.Second

// stageOf returns a stage with the figures of a transfer.
func stageOf(t *v1alpha1.TransferStatus, now time.Time) stage {
	s := stage{BytesPerSecond: t.BytesPerSecond}
	if age := now.Sub(t.MeasuredAt.Time); !t.MeasuredAt.IsZero() && age > oldFigures {
		s.AgeSeconds = int64(age.Seconds())
	}
	return s
}

// packingStage returns the slowest part of the packing into r.
func packingStage(d *v1alpha1.ModelDistribution, r v1alpha1.RegistryStatus, now time.Time) stage {
	s := stageOf(r.Transfer, now)
	switch flowmeter.Step(r.Transfer.Slowest) {
	case flowmeter.Writing:
		s.Kind, s.Text, s.Advice = stageUpload, "the upload to "+r.Reference, uploadAdvice(r)
	case flowmeter.Hashing:
		s.Kind, s.Text = stageHashing, "hashing the files"
		s.Advice = "Give the packing more CPUs in controller.resources, or in jobs.resources if it runs in a Job. " +
			"Several shards can use more CPUs than one file."
	default:
		s.Kind, s.Text = stageSource, "the source "+diagnosis.SourceText(&d.Spec.ModelSource)
		s.Advice = "Keep the files in the hub's region, and pack on a node with a fast link."
		if d.Spec.ModelSource.PVC != nil {
			s.Advice = "Keep the files on a faster volume."
		}
	}
	return s
}

func uploadAdvice(r v1alpha1.RegistryStatus) string {
	if strings.HasPrefix(r.Reference, builtin.Host+"/") {
		return "Give the built-in registry faster storage (registry.storage.className or registry.bucket), " +
			"and a node with a fast link and idle CPUs."
	}
	return "Check the link to this registry, and its limits. Each file has one upload, so use several shards, " +
		"and raise hub.maxUploads if there are more."
}

// copyStage returns the copy to r.
func copyStage(r v1alpha1.RegistryStatus, now time.Time) stage {
	s := stageOf(r.Transfer, now)
	s.Kind, s.Text = stageCopy, "the copy to "+r.Reference
	switch flowmeter.Step(r.Transfer.Slowest) {
	case flowmeter.Writing:
		s.Advice = "It waits for its uploads. " + uploadAdvice(r)
	case flowmeter.Hashing:
		s.Advice = "It waits for the CPU. Give the controller more in controller.resources."
	default:
		s.Advice = "It waits for the registry that it reads. Check the link from there to the hub, and that registry's limits."
	}
	return s
}

// mirrorStages returns one stage for the mirrors of a cluster, or none. Mirrors share the layers of a model, so their
// rates add up. The slowest one gives the cause.
func mirrorStages(c *nodeview.Cluster, model string) []stage {
	var s stage
	var flows []wire.MirrorFlow
	for _, m := range c.Mirrors {
		if i := slices.IndexFunc(m.Flows, func(f wire.MirrorFlow) bool { return f.Name == model }); i >= 0 {
			flows = append(flows, m.Flows[i])
			s.BytesPerSecond += m.Flows[i].BytesPerSecond
		}
	}
	if len(flows) == 0 {
		return nil
	}
	slowest := slices.MinFunc(flows, func(a, b wire.MirrorFlow) int { return cmp.Compare(a.BytesPerSecond, b.BytesPerSecond) })
	s.Kind = stageMirrorDisk
	s.Advice = "Run the mirror on a node with local NVMe disks, raise mirror.replicas, " +
		"or replace it by one with a faster volume in mirror.storage (docs/operations.md#the-mirrors-disk)."
	switch slowest.Limit {
	case wire.LimitDiskWrites:
		s.Text = "writing to the mirror's disk for cluster " + c.Name
	case wire.LimitDiskReads:
		s.Text = "reading from the mirror's disk for cluster " + c.Name
	default:
		s.Kind, s.Text = stageDownload, "the mirror's download from the registry for cluster "+c.Name
		s.Advice = "Use a registry in the cluster's region. Check its limits and storage, the mirror's link and CPUs, " +
			"and any rate in mirror.upstreams."
	}
	return []stage{s}
}

// nodeStages returns the nodes of a cluster that receive a model. A node without a rate has not begun, or has failed.
func nodeStages(c *nodeview.Cluster, model string) (stages []stage) {
	for i := range c.Nodes {
		n := &c.Nodes[i]
		for _, t := range n.Transfers {
			if c.Models[t.Model].Name == model && t.BytesPerSecond > 0 && t.Bytes < t.Total {
				stages = append(stages, stage{
					Kind: stageNode, Text: "node " + n.Name + " of cluster " + c.Name,
					BytesPerSecond: t.BytesPerSecond, Advice: nodeAdvice(n, t),
				})
			}
		}
	}
	return stages
}

func nodeAdvice(n *wire.NodeState, t wire.Transfer) string {
	var allModels int64
	for _, each := range n.Transfers {
		allModels += each.BytesPerSecond
	}
	isNear := func(limit int64) bool { return !isClearlyBelow(allModels, limit) && !isClearlyBelow(limit, allModels) }
	switch {
	case n.Throttled != "":
		return "The node slows its transfers down: " + diagnosis.Sentence(n.Throttled) + " Preload the model before the node is busy."
	case isNear(n.Disk.WriteRate) && t.Bytes > n.Disk.WriteCache:
		return "Its disk writes no faster. Put peer.dir on a faster disk."
	case isNear(n.Disk.LinkRate):
		return "Its link is full. Use nodes with faster links, or preload the model."
	case isClearlyBelow(t.BytesPerSecond, allModels):
		return "The node also receives other models. Raise preloadConfig.priority of this one."
	}
	return "The node reports no cause. Check the links and CPUs of the node and the mirror, and run shoal doctor."
}
