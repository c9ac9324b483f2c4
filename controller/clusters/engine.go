package clusters

import (
	"context"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
)

// engine is a way to know the clusters of a fleet and to reach them. There are two: direct and karmadaEngine. Both pass
// the tests in test/controlplane/engines_test.go.
type engine interface {
	// run follows the clusters until ctx ends, and reports each change of a cluster or a ModelReplica. It calls listed
	// once, when it has read the list of clusters or knows why it cannot.
	run(ctx context.Context, listed func()) error
	// clusters returns all clusters, sorted by name, and why others may be missing. The caller may modify the slice.
	clusters() (all []Cluster, incomplete *Error)
	// link returns the link to a cluster. The error is an *Error if there is no such cluster, or it cannot be used.
	link(cluster string) (link, error)
}

// link carries ModelReplicas to one cluster, and their status back. The methods of Inventory with the same names state
// the contract. Reads send no requests. Writes can be repeated, and reads show their result a moment later.
type link interface {
	replica(ctx context.Context, name string) (*shoalv1alpha1.ModelReplica, error)
	replicaNames(ctx context.Context) ([]string, error)
	applyReplica(ctx context.Context, r *shoalv1alpha1.ModelReplica) error
	removeReplica(ctx context.Context, name string) error
	announceSuccessor(ctx context.Context, deleted *shoalv1alpha1.ModelReplica) error
	writeLogin(ctx context.Context, r *shoalv1alpha1.ModelReplica, login Login) error
}

// send sends one change to a cluster.
func (i *Inventory) send(ctx context.Context, cluster string, change func(context.Context, link) error) error {
	l, err := i.engine.link(cluster)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return change(ctx, l)
}

// sendDirectly is like send for a change that only a direct connection carries. With another engine, it does nothing.
func (i *Inventory) sendDirectly(ctx context.Context, cluster string, change func(context.Context, *writer) error) error {
	return i.send(ctx, cluster, func(ctx context.Context, l link) error {
		if w, ok := l.(*watchedCluster); ok {
			return change(ctx, &w.writer)
		}
		return nil
	})
}

// Replica returns a ModelReplica of this hub as the cluster last reported it. The caller may modify it. The error
// satisfies apierrors.IsNotFound if there is none, and is an *Error if the cluster cannot be used.
//
// A ModelReplica that is still on its way through an engine has no UID and no status.
func (i *Inventory) Replica(ctx context.Context, cluster, name string) (*shoalv1alpha1.ModelReplica, error) {
	l, err := i.engine.link(cluster)
	if err != nil {
		return nil, err
	}
	return l.replica(ctx, name)
}

// ReplicaNames returns the names of this hub's ModelReplicas in a cluster. It sends no request. The error is an *Error
// if the cluster cannot be used.
func (i *Inventory) ReplicaNames(ctx context.Context, cluster string) ([]string, error) {
	l, err := i.engine.link(cluster)
	if err != nil {
		return nil, err
	}
	return l.replicaNames(ctx)
}

// ApplyReplica creates or changes a ModelReplica in a cluster, so that it has the spec, labels and annotations of replica. If
// it has them already, nothing changes. A pull Secret that it stops using is noted for RemoveObsoleteSecrets.
//
// The error is an *Error if the cluster cannot be used, rejects the change, or lacks Shoal, or if the ModelReplica
// belongs to another hub (Foreign). Through an engine, the answer of the cluster comes later: see Refusal.
func (i *Inventory) ApplyReplica(ctx context.Context, cluster string, replica *shoalv1alpha1.ModelReplica) error {
	return i.send(ctx, cluster, func(ctx context.Context, l link) error { return l.applyReplica(ctx, replica) })
}

// RemoveReplica deletes a ModelReplica of this hub from a cluster. It does nothing if there is none. It returns when
// the request was accepted. Replica may still return the ModelReplica until the deletion is complete.
// Errors are like those of ApplyReplica.
func (i *Inventory) RemoveReplica(ctx context.Context, cluster, replica string) error {
	return i.send(ctx, cluster, func(ctx context.Context, l link) error { return l.removeReplica(ctx, replica) })
}

// AnnounceSuccessor tells a cluster that the hub waits to create a ModelReplica with the name of a deleted one, which
// must have been read from the cluster. Errors are like those of ApplyReplica.
func (i *Inventory) AnnounceSuccessor(ctx context.Context, cluster string, deleted *shoalv1alpha1.ModelReplica) error {
	return i.send(ctx, cluster, func(ctx context.Context, l link) error { return l.announceSuccessor(ctx, deleted) })
}

// WriteLogin writes a login to a cluster, as the Secret named by replica.Spec.PullSecret. The Secret is deleted together
// with replica, which must have been read from the cluster. Errors are like those of ApplyReplica.
func (i *Inventory) WriteLogin(ctx context.Context, cluster string, replica *shoalv1alpha1.ModelReplica, login Login) error {
	return i.send(ctx, cluster, func(ctx context.Context, l link) error { return l.writeLogin(ctx, replica, login) })
}
