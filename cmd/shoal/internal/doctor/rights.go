package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/text/words"
	"github.com/shoal-project/shoal/tracker/wire"
)

// unusedRight says which wide right nothing uses, and how to drop it. It returns "" if the right is used or not granted.
type unusedRight func(*facts) (says, do string)

// judgeRights names the wide rights that the cluster could do without. The defaults have such rights, so these findings
// have the level OK.
func judgeRights(r *Report, cfg *Config, f *facts) {
	var checks []unusedRight
	if f.controllerFlag("hub") != "false" && !r.skips(cmp.Or(f.grants.err, f.whyNotAllModels()), checkRights) {
		checks = append(checks, unusedNamespaces, unusedJobs, unusedACRRole, unusedUploads)
	}
	err := cmp.Or(f.replicas.err, f.nodes.err, f.pods.err, f.upstreams.err, f.hasRequiredPods.err, f.objects.err)
	if f.hasPeers(cfg) && !r.skips(err, checkRights) {
		checks = append(checks, unusedContainerd, unusedControlPlanes, unusedWebhook, unusedPlaceholders, unusedFluid)
	}
	before := len(r.Findings)
	for _, check := range checks {
		if says, do := check(f); says != "" {
			r.add(checkRights, OK, says, do)
		}
	}
	if len(r.Findings) == before {
		r.fine(checkRights, "no wide right was found that nothing uses")
	}
}

// whyNotAllModels returns an error unless the facts have the ModelDistributions of all namespaces.
func (f *facts) whyNotAllModels() error {
	if f.distributions.err == nil && f.onlyNamespace != "" {
		return fmt.Errorf("which rights the hub needs depends on the models of all namespaces, not only of %s", f.onlyNamespace)
	}
	return f.distributions.err
}

// namespacesWith returns the sorted namespaces of the ModelDistributions that have a property.
func (f *facts) namespacesWith(has func(*v1alpha1.ModelDistribution) bool) (namespaces []string) {
	for _, d := range f.distributions.value {
		if has(d) {
			namespaces = append(namespaces, d.Namespace)
		}
	}
	slices.Sort(namespaces)
	return slices.Compact(namespaces)
}

// secretsOf returns the names of all Secrets that the hub reads for a model, in that model's namespace.
func secretsOf(spec *v1alpha1.ModelDistributionSpec) []string {
	names := []string{sources.SecretName(&spec.ModelSource)}
	for _, r := range spec.Targets.Registries {
		names = append(names, string(r.Secret), string(r.PullSecret))
	}
	if c := spec.Targets.Clusters; c != nil && c.PreloadConfig != nil {
		names = append(names, string(c.PreloadConfig.ImagePullSecret))
	}
	return slices.DeleteFunc(names, func(name string) bool { return name == "" })
}

// helmList returns a list as a value for Helm. With --set, an empty list would get an empty item, and null would mean
// the default.
func helmList(items []string) string {
	if len(items) == 0 {
		return "[] (with --set-json)"
	}
	return "{" + strings.Join(items, ",") + "}"
}

// onlySecretsOf returns the remedy that leaves the hub these namespaces. An empty list alone would mean all.
func onlySecretsOf(namespaces []string) string {
	return "hub.clusterWide=false and hub.secretNamespaces=" + helmList(namespaces)
}

// unusedNamespaces counts those of byName.namespaces as used: their next Pod may name a Secret, or need a Job.
func unusedNamespaces(f *facts) (says, do string) {
	right, needs := "read Secrets", func(d *v1alpha1.ModelDistribution) bool { return len(secretsOf(&d.Spec)) > 0 }
	if f.controllerFlag("packer") == "job" {
		right, needs = "read Secrets and run Jobs", func(*v1alpha1.ModelDistribution) bool { return true }
	}
	needed := slices.Concat(f.namespacesWith(needs), f.controllerList("by-name-namespaces"))
	if slices.Contains(needed, "*") {
		return "", ""
	}
	slices.Sort(needed)
	needed = slices.DeleteFunc(slices.Compact(needed), f.isDeleted)
	granted := f.grants.value
	var kept, unused []string
	for _, namespace := range granted.namespaces {
		if slices.Contains(needed, namespace) {
			kept = append(kept, namespace)
		} else {
			unused = append(unused, namespace)
		}
	}
	switch says = "the hub may " + right; {
	case granted.everywhere && len(needed) == 0:
		return says + " in all namespaces, and no model needs that", "set " + onlySecretsOf(nil)
	case granted.everywhere:
		return says + " in all namespaces, and models need that only in " + words.Names(needed), "set " + onlySecretsOf(needed)
	case len(unused) > 0:
		return says + " in " + words.Names(unused) + ", where no model needs that", "set " + onlySecretsOf(kept)
	}
	return "", ""
}

func unusedJobs(f *facts) (says, do string) {
	readsVolume := func(d *v1alpha1.ModelDistribution) bool { return d.Spec.ModelSource.PVC != nil }
	if f.controllerFlag("packer") != "job" || len(f.namespacesWith(readsVolume)) > 0 {
		return "", ""
	}
	return "the hub may run Jobs, and no model has a volume as its source",
		"set hub.packer=inprocess, unless you need the Jobs' nodes or roles"
}

// unusedACRRole is silent until a model uses the role: outside Alibaba Cloud, the hub has none.
func unusedACRRole(f *facts) (says, do string) {
	users := f.namespacesWith(func(d *v1alpha1.ModelDistribution) bool {
		return slices.ContainsFunc(registries.Locations(&d.Spec), func(l registries.Location) bool {
			return l.ACRInstance != "" || l.PullACRInstance != ""
		})
	})
	if len(users) == 0 || !slices.Contains(f.controllerList("acr-role-namespaces"), "*") {
		return "", ""
	}
	return "all namespaces may use Shoal's roles for ACR, and models need them only in " + words.Names(users),
		"set hub.roles.acrNamespaces=" + helmList(users)
}

// unusedUploads is silent under a policy for signatures, because people sign models through the same connection.
func unusedUploads(f *facts) (says, do string) {
	isUsed := len(f.namespacesWith(registries.IsUpload)) > 0 || f.controllerFlag("signature-policy") != ""
	if !f.grants.value.openUploads || isUsed {
		return "", ""
	}
	return "every user may connect to the built-in registry, and no model is an uploaded folder",
		"set registry.uploadGroups=" + helmList(nil) + ", or name the groups that will upload or sign"
}

// hasReplicaWith reports whether a model has this kind of volume in the cluster.
func (f *facts) hasReplicaWith(kind v1alpha1.VolumeKind) bool {
	return slices.ContainsFunc(f.replicas.value, func(r shoalv1alpha1.ModelReplica) bool { return r.Spec.Volume == kind })
}

// needsContainerd reports whether peers give containerd a model, or the image of an engine.
func needsContainerd(r shoalv1alpha1.ModelReplica) bool {
	hasImages := r.Spec.PreloadConfig != nil && len(r.Spec.PreloadConfig.Images) > 0
	return hasImages || r.Spec.Volume == v1alpha1.VolumeImage
}

// unusedContainerd names three steps, because the chart refuses to leave Shoal's settings in containerd.
func unusedContainerd(f *facts) (says, do string) {
	isUsed := slices.ContainsFunc(f.replicas.value, needsContainerd) || f.mayPullThroughShoal()
	if f.flag(peerName, "containerd-socket") == "" || isUsed {
		return "", ""
	}
	return "peers have containerd's socket and the nodes' /etc, and no image volume or pull of containerd needs them",
		"set peer.containerd.enabled=false and peer.containerd.restore=true, " +
			"then run kubectl rollout status daemonset/" + peerName + " --namespace " + f.namespace +
			", then set peer.containerd.restore=false"
}

// mayPullThroughShoal reports whether containerd has an image of a registry that the mirrors serve. A node lists its
// 50 largest images.
func (f *facts) mayPullThroughShoal() bool {
	if f.flag(peerName, "containerd-config") == "" {
		return false
	}
	if f.controllerFlag("mirror-pod") == "" || f.flag(mirrorName, "upstream") != "" {
		return true // the mirrors' registries are not known here
	}
	hostOf := func(image string) string {
		host, _, _ := strings.Cut(image, "/")
		return host
	}
	served := slices.Clone(f.upstreams.value)
	for _, r := range f.replicas.value {
		served = append(served, hostOf(r.Spec.Reference))
	}
	for _, n := range f.nodes.value {
		for _, image := range n.Status.Images {
			if slices.ContainsFunc(image.Names, func(name string) bool { return slices.Contains(served, hostOf(name)) }) {
				return true
			}
		}
	}
	return false
}

// isControlPlane reports whether a node has one of the labels that the chart's platforms/strict.yaml excludes.
func isControlPlane(n *corev1.Node) bool {
	return slices.ContainsFunc([]string{"control-plane", "master", "etcd"}, func(role string) bool {
		_, has := n.Labels["node-role.kubernetes.io/"+role]
		return has
	})
}

// unusedControlPlanes is silent if one of these peers may be needed, because the remedy removes them all.
func unusedControlPlanes(f *facts) (says, do string) {
	controlPlanes := map[string]bool{}
	for i := range f.nodes.value {
		controlPlanes[f.nodes.value[i].Name] = isControlPlane(&f.nodes.value[i])
	}
	var idle []string
	var hasOtherPeers bool
	for _, p := range f.pods.value {
		switch component, node := p.Labels[componentLabel], p.Spec.NodeName; {
		case component == "registry" && controlPlanes[node]: // its volume may be the peer's folder
			return "", ""
		case component != "peer" || node == "":
		case !controlPlanes[node]:
			hasOtherPeers = true
		case !f.reportsNoModel(node):
			return "", ""
		default:
			idle = append(idle, node)
		}
	}
	if len(idle) == 0 || !hasOtherPeers {
		return "", ""
	}
	slices.Sort(idle)
	return "privileged peers run on control planes that have no model: " + words.Names(idle),
		"set peer.affinity as the chart's platforms/strict.yaml does; these nodes keep Shoal's files and settings"
}

// reportsNoModel reports whether a node of this cluster says that it neither has nor fetches a model.
func (f *facts) reportsNoModel(node string) bool {
	for _, c := range f.fleet.value.Clusters {
		for _, n := range c.Nodes {
			if c.Own && n.Name == node {
				return !n.Silent && strings.Trim(n.Places, string(wire.PlaceNone)) == ""
			}
		}
	}
	return false
}

// unusedWebhook is silent if the webhook serves only Shoal's annotations, which no policy can.
func unusedWebhook(f *facts) (says, do string) {
	if !f.webhookSteers || f.controllerFlag("nominate") != "" || !f.kinds.value["mutatingadmissionpolicies"] {
		return "", ""
	}
	return "the controller's webhook may change every new Pod, and admission policies could steer them instead",
		"run helm upgrade with steering.webhook=false, unless other webhooks add the volumes"
}

func unusedPlaceholders(f *facts) (says, do string) {
	if f.controllerFlag("placeholders") == "" || f.hasRequiredPods.value {
		return "", ""
	}
	return "the controller may create placeholder Pods, and no Pod has shoal.dev/schedule=required at present",
		"set steering.placeholders=false, unless such Pods will need an autoscaler"
}

func unusedFluid(f *facts) (says, do string) {
	if f.controllerFlag("fluid-profile") == "" || f.hasReplicaWith(v1alpha1.VolumeFluid) {
		return "", ""
	}
	return "the controller may create objects of Fluid, and no model has volume: Fluid", "set fluid.enabled=false"
}
