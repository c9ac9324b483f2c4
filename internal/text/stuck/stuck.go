// Package stuck names the reasons for which a Pod or a preload does not get its model, and the remedy for each. It also
// has the one rule that says when a transfer is stuck.
//
// Peers and members give a reason to whatever they find. Status, Events, shoal doctor, the page and the alert show it
// without knowing the reasons, so a new cause needs no change there. See docs/adr/0025-one-way-for-causes.md.
package stuck

import (
	"cmp"
	"strings"

	"github.com/shoal-project/shoal/internal/text/problem"
)

// The reasons. They are permanent, because they are in conditions, Events and metrics.
const (
	NoRoom       = "NoRoom"         // the node's disk is too full
	DiskFails    = "DiskFails"      // the node's disk is broken or read-only
	ImageDamaged = "ImageDamaged"   // the registry has other bytes than the manifest names
	ImageRefused = "ImageRefused"   // the registry lacks the image, or does not give it to this login
	Unreachable  = "Unreachable"    // mirror or registry do not answer, or fail
	FilesDamaged = "FilesDamaged"   // a file of the model has changed on the node
	MountFailed  = "MountFailed"    // the volume is wrong, or the kernel does not mount it
	PullFailed   = "PullFailed"     // the container runtime cannot pull an image volume
	NoPeer       = "NoPeer"         // the node has no working peer
	NoFluidPod   = "NoFluidPod"     // Fluid has not started its Pod on the node
	NoProgress   = "NoProgress"     // nothing arrives, and there is no error
	NotShown     = "ModelsNotShown" // a volume lacks models that its selector matches; the Pod runs without them
	NotSigned    = "NotSigned"      // the signature policy refuses the model
	RunsUnsigned = "RunsUnsigned"   // a Pod runs with a model that the signature policy does not accept
	Other        = "TransferFailed"
)

type remedy struct {
	needs problem.Needs
	text  string
}

var remedies = map[string]remedy{
	NoRoom: {
		problem.Helm | problem.Nodes,
		"free space on the node, or set the Helm value peer.dir to a folder on a larger disk",
	},
	DiskFails: {problem.Nodes, "repair the disk of the node, or choose other nodes"},
	ImageDamaged: {
		problem.Registry,
		"delete the damaged blob in the registry's storage, then push the image again, " +
			"or delete its tag if a ModelDistribution has written it",
	},
	ImageRefused: {
		problem.Registry, "check that the registry has the image, and that the pull Secret may read it",
	},
	Unreachable: {
		problem.OwnPods, "check that the region's mirror runs, and that it reaches the registry",
	},
	FilesDamaged: {
		problem.Nodes,
		"restart the Pods that have read the file, and find out what writes to Shoal's folder on the node",
	},
	MountFailed: {
		problem.OwnPods, "correct the volume as the Pod's events say, or read the log of the node's peer",
	},
	PullFailed: {
		problem.OwnPods,
		"check that the node's peer runs, and that the Pod's imagePullSecrets may read the image",
	},
	NoPeer: {
		problem.Helm | problem.OwnPods,
		"check the node's Pod of the DaemonSet shoal-peer, " +
			"and the Helm values peer.nodeSelector, peer.tolerations and peer.kubeletDir",
	},
	NoFluidPod: {
		problem.Helm | problem.Nodes,
		"if the DaemonSet's events name a quota for the priority class, as on GKE, set Fluid's Helm " +
			"value runtime.criticalFusePod=false and create the model again, or give the namespace a " +
			"quota for system-node-critical. Without events, check Fluid's CSI plugin on the node",
	},
	NotShown: {
		problem.Models,
		"correct the cause in the Pod's events, or change the labels of the models or the volume's attributes",
	},
	NotSigned: {
		problem.Helm | problem.Models,
		"sign the model with the command in its status or the Pod's events, " +
			"or correct the Helm value signatures.rules",
	},
	RunsUnsigned: {
		problem.Helm | problem.Models,
		"sign the model for the Helm value signatures.rules, or stop the Pods if you do not trust it",
	},
	NoProgress: {
		problem.Doctor | problem.Nodes,
		"check the node's disk, and its connections to tracker and mirror; shoal doctor helps",
	},
	Other: {problem.OwnPods, "read the log of the node's peer"},
}

// Remedy returns what a person does about a reason. It also has an answer for the reasons of later releases.
func Remedy(reason string) string { return cmp.Or(remedies[reason], remedies[Other]).text }

// Needs returns the rights for the Remedy, or 0 if the reason is not of this package.
func Needs(reason string) problem.Needs { return remedies[reason].needs }

// Cause is why something is stuck, as it is reported. The zero value means that it is not.
type Cause struct {
	Reason string
	// Message says what is wrong, and what to do. What is its part before the Remedy of the reason.
	Message, What string
	// Needs are the rights for what Message says to do.
	Needs problem.Needs
}

// maxWhat limits the text before the remedy, so that the limits of tracker and status never cut the remedy off.
const maxWhat = 500

// Because returns a Cause whose message is `what`, followed by the remedy.
func Because(reason, what string) Cause {
	what = strings.ReplaceAll(what, "\n", "; ")
	if len(what) > maxWhat {
		what = strings.ToValidUTF8(what[:maxWhat], "") + "…"
	}
	what = strings.TrimSuffix(what, ".")
	return Cause{reason, what + ". To do: " + Remedy(reason), what, Needs(reason)}
}

// CauseOf returns the Cause of an error. If it has no reason, it gets the reason `otherwise`. If it
// has no remedy, it gets that of its reason.
func CauseOf(err error, otherwise string) Cause {
	reason := cmp.Or(problem.ReasonOf(err), otherwise)
	if needs := problem.NeedsOf(err); needs != 0 {
		return Cause{reason, err.Error(), err.Error(), needs}
	}
	return Because(reason, err.Error())
}
