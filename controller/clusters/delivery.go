package clusters

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/opencontainers/go-digest"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
)

// This file has what the hub knows about a ModelDelivery, whatever engine carries it. docs/adr/0022 says why a
// ModelReplica does not travel by itself.

const (
	// clusterLabel of a ModelDelivery and of its Secret names the cluster for which they are.
	clusterLabel = "shoal.dev/cluster"
	// revisionAnnotation of a ModelDelivery's Secret has a new value each time that the hub writes it.
	revisionAnnotation = "shoal.dev/revision"
	// refusalAnnotation is only in the results of Inventory.Replica, see Refusal.
	refusalAnnotation = "shoal.dev/refusal"
)

// Refusal returns why a cluster behind an engine has not carried out the last change of r, or nil. Over a direct
// connection, the change itself fails.
func Refusal(r *shoalv1alpha1.ModelReplica) error {
	if r == nil || r.Annotations[refusalAnnotation] == "" {
		return nil
	}
	return errors.New(r.Annotations[refusalAnnotation])
}

func deliveryName(replica, cluster string) string { return replica + "." + cluster }

// splitDeliveryName is the inverse of deliveryName. Engines allow no dots in the names of clusters.
func splitDeliveryName(name string) (replica, cluster string) {
	n := strings.LastIndexByte(name, '.')
	return name[:max(n, 0)], name[n+1:]
}

// deliverySecretName returns the name of the Secret that carries the login of a ModelDelivery. The relay copies the
// login into the pull Secret, which therefore does not depend on the engine either.
func deliverySecretName(delivery string) string {
	return "shoal-login-" + digest.FromString(delivery).Encoded()[:16]
}

// delivery is a ModelDelivery in an engine.
type delivery struct {
	metav1.ObjectMeta
	spec   shoalv1alpha1.ModelDeliverySpec
	wanted *shoalv1alpha1.ModelReplica // spec.Replica
}

func readDelivery(d *shoalv1alpha1.ModelDelivery) (*delivery, error) {
	read := &delivery{
		ObjectMeta: metav1.ObjectMeta{Name: d.Name, UID: d.UID, ResourceVersion: d.ResourceVersion},
		spec:       d.Spec, wanted: &shoalv1alpha1.ModelReplica{},
	}
	if err := json.Unmarshal(d.Spec.Replica.Raw, read.wanted); err != nil {
		return read, fmt.Errorf("ModelDelivery %s has no ModelReplica, so delete it: %w", d.Name, err)
	}
	return read, nil
}

// newRequest returns the spec that asks a cluster for r.
func newRequest(hub string, r *shoalv1alpha1.ModelReplica) (shoalv1alpha1.ModelDeliverySpec, error) {
	raw, err := json.Marshal(requested(hub, r))
	return shoalv1alpha1.ModelDeliverySpec{Revision: rand.Text(), Replica: runtime.RawExtension{Raw: raw}}, err
}

// requested returns the fields of r that a hub writes.
func requested(hub string, r *shoalv1alpha1.ModelReplica) *shoalv1alpha1.ModelReplica {
	meta := metav1.ObjectMeta{Name: r.Name, Labels: labels.Merge(r.Labels, labels.Set{HubLabel: hub}), Annotations: r.Annotations}
	return &shoalv1alpha1.ModelReplica{ObjectMeta: meta, Spec: r.Spec}
}

// report is the status of a ModelDelivery in its cluster, as an engine has brought it back.
type report struct {
	shoalv1alpha1.ModelDeliveryStatus
	replica *shoalv1alpha1.ModelReplica // Replica, decoded
	// stuck is why the engine cannot bring the ModelDelivery to the cluster.
	stuck string
}

// readReport reads the JSON of a ModelDeliveryStatus, which may be empty.
func readReport(raw []byte) (r report) {
	if len(raw) == 0 {
		return r
	}
	err := json.Unmarshal(raw, &r.ModelDeliveryStatus)
	if err == nil && r.Replica != nil {
		err = json.Unmarshal(r.Replica.Raw, &r.replica)
	}
	if err != nil {
		return report{stuck: "its answer cannot be read: " + err.Error()}
	}
	r.Replica = nil
	return r
}

// isAnswered reports whether the cluster has carried out the latest request.
func (d *delivery) isAnswered(r report) bool { return r.Revision == d.spec.Revision && r.Problem == "" }

// isFinished reports whether the cluster has no ModelReplica, and will not create one.
func (d *delivery) isFinished(r report) bool { return d.isAnswered(r) && r.replica == nil }

// view returns the ModelReplica as the hub should see it, nil if there is none. A request that is on its way counts as
// carried out, so the hub neither repeats it nor forgets the cluster. The status then looks outdated, as it does over a
// direct connection until the cluster has seen a change.
func (d *delivery) view(r report) *shoalv1alpha1.ModelReplica {
	if d.isAnswered(r) {
		view := r.replica.DeepCopy()
		for _, key := range shoalv1alpha1.DistributionAnnotations() { // clusters do not report them
			if text := d.wanted.Annotations[key]; view != nil && text != "" {
				metav1.SetMetaDataAnnotation(&view.ObjectMeta, key, text)
			}
		}
		return view
	}
	view, problem := r.replica.DeepCopy(), r.stuck
	if r.Revision == d.spec.Revision {
		problem = r.Problem
	}
	switch {
	case view == nil:
		view = d.wanted.DeepCopy()
	case problem == "" && d.spec.RemovedAt == nil && view.DeletionTimestamp.IsZero():
		if !equality.Semantic.DeepEqual(view.Spec, d.wanted.Spec) {
			view.Spec = *d.wanted.Spec.DeepCopy()
			view.Generation++
		}
		view.Annotations = labels.Merge(view.Annotations, d.wanted.Annotations)
	}
	if view.DeletionTimestamp.IsZero() {
		view.DeletionTimestamp = d.spec.RemovedAt.DeepCopy()
	}
	if _, cluster := splitDeliveryName(d.Name); problem != "" {
		view.Annotations = labels.Merge(view.Annotations, labels.Set{refusalAnnotation: "cluster " + cluster + ": " + problem})
	}
	return view
}

// asksFor reports whether d already asks for wanted, so that the hub needs no new request. It is false if the cluster has
// carried the request out, and somebody has changed the result since.
func (d *delivery) asksFor(wanted *shoalv1alpha1.ModelReplica, r report) bool {
	if d.spec.RemovedAt != nil || d.spec.SuccessorOf != "" || !equality.Semantic.DeepEqual(d.wanted, wanted) {
		return false
	}
	return !d.isAnswered(r) || r.replica != nil && equality.Semantic.DeepEqual(r.replica.Spec, wanted.Spec) &&
		r.replica.Annotations[HomeAnnotation] == wanted.Annotations[HomeAnnotation]
}
