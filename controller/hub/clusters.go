package hub

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// inventory is what a reconciliation needs of a *clusters.Inventory.
type inventory interface {
	List() []clusters.Cluster
	Match(*v1alpha1.ClusterTargets) ([]clusters.Cluster, error)
	Incomplete() error
	Replica(ctx context.Context, cluster, name string) (*shoalv1alpha1.ModelReplica, error)
	ApplyReplica(ctx context.Context, cluster string, replica *shoalv1alpha1.ModelReplica) error
	RemoveReplica(ctx context.Context, cluster, name string) error
	AnnounceSuccessor(ctx context.Context, cluster string, deleted *shoalv1alpha1.ModelReplica) error
	RemoveObsoleteSecrets(ctx context.Context, cluster string, replica *shoalv1alpha1.ModelReplica) error
	WriteLogin(ctx context.Context, cluster string, replica *shoalv1alpha1.ModelReplica, login clusters.Login) error
	Announce(ctx context.Context, cluster, secret string, a clusters.Announcement, config []byte) error
}

// replicaName returns the name of md's ModelReplica, which is the same in all clusters. Namespaces have no dots, so two
// ModelDistributions never get the same name.
func replicaName(md *v1alpha1.ModelDistribution) string { return md.Namespace + "." + md.Name }

// pullSecretName returns the name of the Secret with which a cluster pulls md.
func pullSecretName(md *v1alpha1.ModelDistribution) string {
	return clusters.LoginPrefix + digest.FromString(replicaName(md)).Encoded()[:16]
}

// desiredReplica returns the ModelReplica of a cluster that pulls from l.
func (h *reconciler) desiredReplica(md *v1alpha1.ModelDistribution, o observed, l registries.Location) *shoalv1alpha1.ModelReplica {
	t := md.Spec.Targets.Clusters
	r := &shoalv1alpha1.ModelReplica{
		ObjectMeta: metav1.ObjectMeta{Name: replicaName(md)},
		Spec: shoalv1alpha1.ModelReplicaSpec{
			ModelName: md.Spec.ModelName, ModelVersion: md.Spec.ModelVersion, Reference: l.PinnedReference(o.packed), Bytes: md.Status.Bytes,
			Volume: cmp.Or(t.Volume, v1alpha1.VolumeCSI), ClaimName: md.Name, PreloadConfig: t.PreloadConfig.DeepCopy(), Paused: md.Spec.Paused,
			Namespaces:      []v1alpha1.NamespaceName{v1alpha1.NamespaceName(md.Namespace)},
			HuggingFaceName: t.HuggingFaceName, ModelScopeName: t.ModelScopeName, CompileCache: md.Spec.CompileCache,
			EarlierImages: earlierDigests(md),
		},
	}
	if t.HuggingFaceName != "" || t.ModelScopeName != "" { // only caches need them
		r.Spec.Commit, r.Spec.Revision = hubRevisions(md)
	}
	if d := o.draft; o.packed == "" && d.reference != "" {
		r.Spec.Reference, r.Spec.Bytes, r.Spec.Commit, r.Spec.EarlierImages = d.reference, d.saved.Bytes, d.saved.Revision, nil
	}
	if o.home != "" {
		r.Annotations = map[string]string{clusters.HomeAnnotation: o.home}
	}
	for key, text := range describeForReplica(md) {
		if text != "" {
			metav1.SetMetaDataAnnotation(&r.ObjectMeta, key, text)
		}
	}
	// Mirrors do not know namespaces, so the hub decides who may use their roles.
	switch roles := h.packer.Registries.Roles; {
	case l.PullSecret != "":
		r.Spec.PullSecret = pullSecretName(md)
	case l.InFleetRegistry(): // see registries.Client.WithMirrorsRole
		r.Spec.ECRRole, r.Spec.ACRInstance = cloud.IsECR(l.Host), l.PullACRInstance
	case cloud.IsECR(l.Host):
		r.Spec.ECRRole = roles.Permit(md.Namespace) == nil
	case roles.PermitACR(md.Namespace) == nil:
		r.Spec.ACRInstance = l.PullACRInstance
	}
	if l.PullSecret == "" && hasImageSecret(&md.Spec) {
		r.Spec.PullSecret, r.Spec.PullSecretOnlyForImages = pullSecretName(md), true
	}
	for _, n := range t.Namespaces {
		if !slices.Contains(r.Spec.Namespaces, n) {
			r.Spec.Namespaces = append(r.Spec.Namespaces, n)
		}
	}
	return r
}

// describeForReplica returns the shoalv1alpha1.DistributionAnnotations of md. Some may be "".
func describeForReplica(md *v1alpha1.ModelDistribution) map[string]string {
	all := map[string]string{
		shoalv1alpha1.LabelsAnnotation: labels.Set(md.Labels).String(),
		shoalv1alpha1.SourceAnnotation: repositoryOf(md),
	}
	created, isCheckpoint := md.CheckpointTime()
	if isCheckpoint {
		all[v1alpha1.CheckpointAnnotation] = "true"
	} else {
		created = md.CreationTimestamp.Time
	}
	if len(md.Labels) > 0 {
		all[shoalv1alpha1.CreatedAnnotation] = created.UTC().Format(time.RFC3339Nano)
	}
	return all
}

// modelHubOf returns the source of md, or nil if that is no model hub.
func modelHubOf(md *v1alpha1.ModelDistribution) (clientcache.Hub, *v1alpha1.HuggingFaceSource) {
	if s := md.Spec.ModelSource.ModelScope; s != nil {
		return clientcache.ModelScope, (*v1alpha1.HuggingFaceSource)(s)
	}
	return clientcache.HuggingFace, md.Spec.ModelSource.HuggingFace
}

// repositoryOf returns the value of SourceAnnotation. Once md is packed, its hub and model cannot change, but its endpoint
// can. At another endpoint, a stranger may own that name, so only the status counts.
func repositoryOf(md *v1alpha1.ModelDistribution) string {
	hub, at := modelHubOf(md)
	if at == nil || !isPacked(md) || md.Status.SourceEndpoint == "" {
		return ""
	}
	return hub.Repository(md.Status.SourceEndpoint, string(at.Model))
}

// hubRevisions returns the commit that was packed, and the revision that was asked for, if the source is a model hub.
func hubRevisions(md *v1alpha1.ModelDistribution) (commit string, asked v1alpha1.Revision) {
	switch s := md.Spec.ModelSource; {
	case s.HuggingFace != nil:
		asked = s.HuggingFace.Revision
	case s.ModelScope != nil:
		asked = s.ModelScope.Revision
	}
	if clientcache.IsCommit(md.Status.Revision) {
		commit = md.Status.Revision
	}
	return commit, asked
}

// observeClusters sets o.clusters and o.pullLogins.
func (h *reconciler) observeClusters(ctx context.Context, md *v1alpha1.ModelDistribution, o *observed) error {
	if h.clusters == nil {
		return nil
	}
	chosen, err := h.clusters.Match(md.Spec.Targets.Clusters)
	if err != nil {
		return err
	}
	if o.home, err = h.homeCluster(ctx); err != nil {
		return err
	}
	if o.deleting.IsZero() && md.Spec.Targets.Clusters != nil {
		o.fleetErr = h.clusters.Incomplete()
		if err := h.readPullLogins(ctx, md, o, chosen); err != nil {
			return err
		}
		pullable := registriesToPullFrom(*o)
		for _, c := range chosen {
			o.clusters = append(o.clusters, h.observeChosenCluster(ctx, md, o, c, pullable))
		}
	}
	h.observeOtherClusters(ctx, md, o, chosen)
	if !o.deleting.IsZero() || !slices.ContainsFunc(o.clusters, func(c observedCluster) bool { return !c.chosen }) {
		return nil
	}
	chosen, err = h.clusters.Match(md.Spec.Targets.Clusters)
	return cmp.Or(err, checkUnchosen(o.clusters, chosen))
}

// checkUnchosen returns an error if a cluster would lose its ModelReplica only because it was missing
// from an earlier list of the fleet.
func checkUnchosen(seen []observedCluster, chosenNow []clusters.Cluster) error {
	for _, c := range seen {
		if !c.chosen && slices.ContainsFunc(chosenNow, func(now clusters.Cluster) bool { return now.Name == c.name }) {
			return fmt.Errorf("the cluster %s has just joined the fleet", c.name)
		}
	}
	return nil
}

// observeOtherClusters adds the clusters that have a ModelReplica of md, and should have none. If md is deleted, they
// include the chosen ones.
func (h *reconciler) observeOtherClusters(ctx context.Context, md *v1alpha1.ModelDistribution, o *observed, chosen []clusters.Cluster) {
	others, listed := map[string]bool{}, map[string]bool{}
	for _, c := range md.Status.Clusters {
		others[c.Name] = true
	}
	for _, c := range chosen {
		others[c.Name] = !o.deleting.IsZero()
	}
	for _, c := range h.clusters.List() { // an earlier object with the same name may have chosen them
		listed[c.Name] = true
		if _, known := others[c.Name]; known {
			continue
		}
		r, err := h.clusters.Replica(ctx, c.Name, replicaName(md))
		others[c.Name] = err == nil && r.DeletionTimestamp.IsZero() && homeOf(r) == o.home
	}
	for _, name := range slices.Sorted(maps.Keys(others)) {
		if !others[name] {
			continue
		}
		c := observedCluster{name: name, err: h.replicas.state(operationKey{md.UID, removePrefix + name}).Err}
		if h.observeReplica(ctx, md, &c); c.hasReplica {
			c.err = cmp.Or(c.err, clusters.Refusal(c.replica))
			c.chosen = o.fleetErr != nil && c.unreachable != nil && !listed[name] // as far as the hub knows
			o.clusters = append(o.clusters, c)
		}
	}
}

// readPullLogins reads the credentials with which the chosen clusters pull. If a cluster reports that it cannot read
// the image, the Secret is not taken from the cache: the user may have corrected it.
func (h *reconciler) readPullLogins(ctx context.Context, md *v1alpha1.ModelDistribution, o *observed, chosen []clusters.Cluster) error {
	for _, c := range chosen {
		if r, err := h.clusters.Replica(ctx, c.Name, replicaName(md)); err == nil && !unreadableSince(r).IsZero() {
			h.packer.Registries.RereadSecrets(md.Namespace)
		}
	}
	o.pullLogins = map[int]pullLogin{}
	for i, l := range o.locations {
		if l.PullSecret == "" || len(chosen) == 0 || o.packed == "" {
			continue
		}
		config, err := h.packer.Registries.PullConfig(ctx, md.Namespace, l)
		if _, secretWrong := errors.AsType[*registries.SecretError](err); err != nil && !secretWrong {
			return err // the API server does not answer, which must not change the status of the model
		}
		namespace, logins, _ := h.packer.Registries.WithLogins(md.Namespace, l) // err has that error
		version := h.secrets.version(namespace, logins.PullSecret, config)
		o.pullLogins[i] = pullLogin{clusters.Login{Config: config, Version: version}, err}
	}
	if hasImageSecret(&md.Spec) && len(chosen) > 0 && o.packed != "" {
		return h.addImageLogins(ctx, md, o)
	}
	return nil
}

func (h *reconciler) observeChosenCluster(ctx context.Context, md *v1alpha1.ModelDistribution, o *observed, cluster clusters.Cluster, pullable []int) observedCluster {
	c := observedCluster{name: cluster.Name, region: cluster.Region, chosen: true}
	if cluster.Err != nil { // a nil *Error in an interface would not be nil
		c.unreachable = cluster.Err
	}
	h.observeReplica(ctx, md, &c)
	if r := c.replica; r != nil {
		hasOtherName := r.Spec.ModelName != md.Spec.ModelName || r.Spec.ModelVersion != md.Spec.ModelVersion
		hasOtherDigest := o.packed != "" && !strings.HasSuffix(r.Spec.Reference, "@"+o.packed.String())
		c.otherImage = hasOtherName || hasOtherDigest
		c.moved = o.home != "" && homeOf(r) != o.home
		c.secretErr = h.replicas.state(operationKey{md.UID, cleanPrefix + c.name}).Err
	}
	if c.hasPredecessor() {
		c.err = cmp.Or(h.replicas.state(operationKey{md.UID, removePrefix + c.name}).Err, h.replicas.state(operationKey{md.UID, succeedPrefix + c.name}).Err)
		return c
	}
	i := choosePullRegistry(*o, cluster.Region, pullable)
	if c.replica != nil && o.packed != "" && i >= 0 {
		wanted := h.desiredReplica(md, *o, o.locations[i])
		differs := func(key string) bool { return c.replica.Annotations[key] != wanted.Annotations[key] }
		c.upToDate = equality.Semantic.DeepEqual(c.replica.Spec, wanted.Spec) &&
			!slices.ContainsFunc(shoalv1alpha1.DistributionAnnotations(), differs)
	} else {
		c.upToDate = c.replica != nil && i < 0 // while its registry does not answer, the ModelReplica stays as it is
	}
	if !c.upToDate { // otherwise an earlier error no longer matters
		c.err = h.replicas.state(operationKey{md.UID, applyPrefix + cluster.Name}).Err
	}
	if i >= 0 && c.err == nil {
		c.err = loginError(o.pullLogins[i], h.logins.state(operationKey{md.UID, cluster.Name}))
	}
	if o.wantsImageVolume && !slices.ContainsFunc(o.locations, o.canPullFrom) {
		c.err = errNoImageVolume
	}
	c.err = cmp.Or(c.err, clusters.Refusal(c.replica))
	return c
}

// observeReplica looks up md's ModelReplica in a cluster. If the cluster does not answer, the ModelReplica is assumed
// to be unchanged.
func (h *reconciler) observeReplica(ctx context.Context, md *v1alpha1.ModelDistribution, c *observedCluster) {
	r, err := h.clusters.Replica(ctx, c.name, replicaName(md))
	switch {
	case err == nil:
		c.hasReplica, c.reference, c.replica = true, r.Spec.Reference, r
	case apierrors.IsNotFound(err) || clusters.ReasonOf(err) == clusters.Unknown:
	default:
		if c.unreachable == nil {
			c.unreachable = err
		}
		c.hasReplica = slices.ContainsFunc(md.Status.Clusters, func(s v1alpha1.ClusterStatus) bool { return s.Name == c.name && s.Replica != "" })
	}
}

// unreadableSince returns the time when a cluster began to report that it cannot read the image. It returns the zero
// time if the cluster does not report that, if a login cannot be the cause, or if r is nil.
func unreadableSince(r *shoalv1alpha1.ModelReplica) time.Time {
	if r != nil {
		c := apimeta.FindStatusCondition(r.Status.Conditions, shoalv1alpha1.ConditionImageReadable)
		if c != nil && c.Status == metav1.ConditionFalse && c.Reason != conditions.ReasonNoMirror && c.Reason != conditions.ReasonMirrorFull {
			return c.LastTransitionTime.Time
		}
	}
	return time.Time{}
}

// loginError returns why a cluster has no credentials for pulling. If the cluster has older credentials and only their
// renewal failed, it returns nil.
func loginError(login pullLogin, write operationState) error {
	if login.err != nil || write.Result != nil {
		return login.err
	}
	return write.Err
}

// loginWritten is the result of an operation that wrote the credentials for pulling. After a failure, it shows that an
// earlier run was successful.
type loginWritten struct{}

// Names of operations in clusters begin with these prefixes, followed by the name of the cluster.
const applyPrefix, removePrefix, succeedPrefix, cleanPrefix = "apply ", "remove ", "succeed ", "clean "

// startClusterWork starts and cancels the operations that write to clusters.
func (h *reconciler) startClusterWork(md *v1alpha1.ModelDistribution, o observed, todo actions) {
	h.replicas.cancelUnwanted(md.UID, func(name string) bool {
		kind, cluster, _ := strings.Cut(name, " ")
		switch kind + " " {
		case applyPrefix:
			return slices.ContainsFunc(o.clusters, func(c observedCluster) bool {
				return c.chosen && c.name == cluster && !c.hasPredecessor()
			})
		case succeedPrefix:
			return slices.Contains(todo.announceSuccessor, cluster)
		case cleanPrefix:
			return slices.Contains(todo.removeSecrets, cluster)
		}
		return slices.Contains(todo.removeReplicas, cluster)
	})
	h.logins.cancelUnwanted(md.UID, func(cluster string) bool {
		// Between two tries of a packing, nothing is announced. A failure still has to withdraw what the first has said.
		awaitsImage := func(c observedCluster) bool { return c.name == cluster && c.chosen && !c.hasReplica }
		return slices.ContainsFunc(todo.writeLogins, isFor(cluster)) || slices.ContainsFunc(o.clusters, awaitsImage)
	})
	for _, task := range todo.announce {
		h.startAnnouncing(md, o, task, todo.pack)
	}
	for _, task := range todo.applyReplicas {
		h.startApplyingReplica(md, o, task)
	}
	for _, task := range todo.writeLogins {
		h.startWritingLogin(md, o, task)
	}
	for _, c := range o.clusters {
		start := func(prefix string, wanted []string, work func(context.Context) error) {
			if !slices.Contains(wanted, c.name) {
				return
			}
			input := ""
			if c.replica != nil {
				input = string(c.replica.UID)
			}
			h.replicas.ensureStarted(operationKey{md.UID, prefix + c.name}, input, func(ctx context.Context, _ func(packing.Progress)) (any, error) {
				return nil, work(ctx)
			})
		}
		all := h.clusters
		start(removePrefix, todo.removeReplicas, func(ctx context.Context) error { return all.RemoveReplica(ctx, c.name, replicaName(md)) })
		start(succeedPrefix, todo.announceSuccessor, func(ctx context.Context) error { return all.AnnounceSuccessor(ctx, c.name, c.replica) })
		start(cleanPrefix, todo.removeSecrets, func(ctx context.Context) error { return all.RemoveObsoleteSecrets(ctx, c.name, c.replica) })
	}
}

// startApplyingReplica creates or changes a ModelReplica.
func (h *reconciler) startApplyingReplica(md *v1alpha1.ModelDistribution, o observed, task clusterTask) {
	replica := h.desiredReplica(md, o, o.locations[task.registry])
	input, err := json.Marshal(replica)
	if err != nil { // impossible: a spec consists of strings, numbers and lists
		return
	}
	h.replicas.ensureStarted(operationKey{md.UID, applyPrefix + task.cluster}, string(input), func(ctx context.Context, _ func(packing.Progress)) (any, error) {
		return nil, h.clusters.ApplyReplica(ctx, task.cluster, replica)
	})
}

// startWritingLogin writes the pull Secret into a cluster. It does so when the credentials or the ModelReplica are new,
// and when the cluster reports that it cannot read the image.
func (h *reconciler) startWritingLogin(md *v1alpha1.ModelDistribution, o observed, task clusterTask) {
	k := slices.IndexFunc(o.clusters, func(c observedCluster) bool { return c.name == task.cluster })
	replica, login := o.clusters[k].replica, o.pullLogins[task.registry]
	if replica == nil || replica.UID == "" || login.err != nil {
		return // the status of the cluster reports why
	}
	key := operationKey{md.UID, task.cluster}
	if clusters.LoginVersion(replica) == login.Version && unreadableSince(replica).IsZero() && h.logins.state(key).Err == nil {
		return
	}
	h.logins.expire(key, unreadableSince(replica))
	h.logins.ensureStarted(key, string(replica.UID)+login.Version, func(ctx context.Context, _ func(packing.Progress)) (any, error) {
		return loginWritten{}, h.clusters.WriteLogin(ctx, task.cluster, replica, login.Login)
	})
}
