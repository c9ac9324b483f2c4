package doctor

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube"
	"github.com/shoal-project/shoal/internal/text/words"
)

// enforceLabel is the level of Pod Security in a namespace.
const enforceLabel = "pod-security.kubernetes.io/enforce"

// peerNodes returns the nodes that would run a peer, as the chart chooses them.
func peerNodes(nodes []corev1.Node, v *Values) []corev1.Node {
	chosen := nodeaffinity.NewRequiredNodeAffinity(v.Peer.NodeSelector, v.Peer.Affinity)
	return slices.DeleteFunc(slices.Clone(nodes), func(n corev1.Node) bool {
		isVirtual := n.Labels["type"] == "virtual-kubelet" || n.Labels["eks.amazonaws.com/compute-type"] == "fargate"
		matches, _ := chosen.Match(&n) // an invalid term matches no node
		return n.Labels[corev1.LabelOSStable] != "linux" || isVirtual || !matches
	})
}

func judgeCluster(r *Report, cfg *Config, f *facts) {
	if v, err := version.ParseGeneric(f.kubernetes); err == nil && v.LessThan(version.MajorMinor(1, 25)) {
		r.add(checkCluster, Error, "Kubernetes "+f.kubernetes+" is too old", "upgrade it to 1.25 or later")
	}
	if r.skips(f.nodes.err, checkCluster) {
		return
	}
	if !f.isInstalled() && f.hasPeers(cfg) && len(peerNodes(f.nodes.value, &cfg.Values)) == 0 {
		r.add(checkCluster, Error, "no node could run a peer",
			"add a Linux node that is not virtual, or correct the Helm values peer.nodeSelector and peer.affinity")
	}
	says := "Kubernetes " + f.kubernetes + " with " + words.Count(len(f.nodes.value), "node", "nodes")
	if !f.isInstalled() {
		says += "; Shoal is not installed"
	}
	r.fine(checkCluster, says)
}

func judgeAdmission(r *Report, cfg *Config, f *facts) {
	if !f.hasPeers(cfg) || r.skips(f.refusal.err, checkComponents) {
		return
	}
	if f.refusal.value != "" {
		do := fmt.Sprintf("run kubectl label namespace %s %s=privileged --overwrite, "+
			"or exempt the namespace from your policy", cfg.Namespace, enforceLabel)
		if f.lacksNamespace {
			do = createNamespace(cfg.Namespace) + ", then " + do
		}
		r.add(checkComponents, Error, "the cluster refuses the privileged Pods of peers: "+f.refusal.value, do)
	}
	r.fine(checkComponents, "the cluster admits the privileged Pods of peers")
}

// judgeVolumes says which kinds of volume the cluster has. A missing kind is a problem only if a model needs it.
func judgeVolumes(r *Report, cfg *Config, f *facts) {
	if !f.hasPeers(cfg) || r.skips(cmp.Or(f.objects.err, f.kinds.err, f.nodes.err), CheckVolumes) {
		return
	}
	if f.isInstalled() && !f.objects.value[driverPath] {
		r.add(CheckVolumes, Error, "the CSIDriver csi.shoal.dev is missing, so Pods cannot mount models", helmAgain)
	}
	r.fine(CheckVolumes, "CSI: supported")
	var noFluid string
	switch {
	case !f.kinds.value["thinruntimeprofiles"]:
		noFluid = "the cluster has no Fluid"
	case f.isInstalled() && f.controllerFlag("fluid-profile") == "":
		noFluid = "Shoal was installed without it: run helm upgrade with fluid.enabled=true"
	}
	judgeKind := func(kind v1alpha1.VolumeKind, whyNot, yes string) {
		switch users := f.ownModelsWith(kind); {
		case whyNot == "":
			r.add(CheckVolumes, OK, string(kind)+": "+yes, "")
		case len(users) > 0:
			r.add(CheckVolumes, Error, fmt.Sprintf("%s: needed by %s, but %s", kind, words.Names(users), whyNot),
				"or set spec.targets.clusters.volume to CSI")
		default:
			r.add(CheckVolumes, OK, string(kind)+": not supported; "+whyNot, "")
		}
	}
	if !r.skips(f.imageVolumes.err, CheckVolumes) {
		able := slices.DeleteFunc(slices.Clone(f.nodes.value), func(n corev1.Node) bool { return !kube.ImageVolumesOnNode(&n) })
		yes := fmt.Sprintf("supported on %d of %s", len(able), words.Count(len(f.nodes.value), "node", "nodes"))
		if f.servesOnlyClaims(cfg) {
			yes += ", but with peer.containerd.enabled=false, each kubelet pulls the image from your registry itself"
		}
		judgeKind(v1alpha1.VolumeImage, kube.WhyNoImageVolumes(f.imageVolumes.value, f.nodes.value), yes)
	}
	judgeKind(v1alpha1.VolumeFluid, noFluid, "supported")
}

// ownModelsWith returns the ModelDistributions that want a kind of volume in this cluster.
func (f *facts) ownModelsWith(kind v1alpha1.VolumeKind) (names []string) {
	isHere := func(c v1alpha1.ClusterStatus) bool { return c.Name == f.controllerFlag("cluster-name") }
	for _, d := range f.distributions.value {
		if c := d.Spec.Targets.Clusters; c != nil && c.Volume == kind && slices.ContainsFunc(d.Status.Clusters, isHere) {
			names = append(names, d.Namespace+"/"+d.Name)
		}
	}
	return names
}
