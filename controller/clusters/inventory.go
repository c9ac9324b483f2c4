// Package clusters connects a hub with the clusters of its fleet. It writes ModelReplicas into them and watches the
// statuses.
//
// The fleet consists of the hub's own cluster and one cluster for each labeled Secret in the hub's namespace
// (docs/clusters.md). Secrets in the conventions of Argo CD and of multicluster-runtime are supported. They may be
// added, changed and removed while an Inventory runs. Each cluster is watched separately, so a cluster that is down
// does not affect the others.
//
//	Secrets ──readSecrets──▶ entries ──▶ a watchedCluster each ──▶ Source: Changes for the hub's reconciler
//
// The hub calls Match to select clusters, and ApplyReplica, RemoveReplica and Replica for the ModelReplicas in them. The package
// never changes objects of another hub. It runs no programs and reads no files that a Secret names. Logs and errors
// contain no credentials.
package clusters

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/rest"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// Cluster is a cluster of the fleet.
type Cluster struct {
	Name   string
	Region string            // may be empty
	Labels map[string]string // labels of the Secret; Config.Hub has those of the hub
	Hub    bool              // whether it is the hub's own cluster
	Secret string            // NAMESPACE/NAME of the Secret; "" for the hub
	// Namespace is the namespace of Shoal in the cluster. The hub writes the pull Secrets into it.
	Namespace string
	Server    string // URL of the API server; "" for the hub, and if the Secret is invalid

	// Insecure means that the Secret disables the verification of the certificate. Anybody between the hub and the
	// cluster can then read and change the traffic.
	Insecure bool
	// Err is why the cluster cannot be used now, nil if it can.
	Err *Error
	// Since is when Err last changed.
	Since time.Time
}

// Config configures an Inventory.
type Config struct {
	// REST is the configuration of the hub's API server. Required.
	REST *rest.Config
	// ID identifies the hub in the label shoal.dev/hub of its objects in clusters. Two hubs with the same ID would
	// overwrite each other's objects. A hub with a new ID does not touch the old objects. Required. A good choice is
	// the UID of the hub's namespace kube-system, and a hub that moves to another cluster can keep its old ID.
	ID string
	// Namespace has the Secrets that describe clusters. Required.
	Namespace string
	// Hub has the name, region and labels of the hub's own cluster. If Hub is nil, that cluster gets no models.
	Hub *Cluster
	// Log records when clusters are added, removed, or change their state. It may be nil.
	Log *slog.Logger
}

// Inventory knows the clusters of a fleet while Run is running.
type Inventory struct {
	cfg   Config
	hub   *entry
	kinds knownKinds

	changedSecrets chan struct{} // has an element if Secrets have changed since they were read
	synced         chan struct{} // closed when the Secrets were read for the first time

	mu        sync.RWMutex
	entries   []entry                    // sorted by name
	watched   map[string]*watchedCluster // by Secret; the entries with a connection
	listeners map[*listener]bool
}

// New returns an Inventory without clusters. Run adds them.
func New(cfg Config) (*Inventory, error) {
	switch {
	case cfg.REST == nil:
		return nil, errors.New("clusters: Config needs REST")
	case cfg.Namespace == "":
		return nil, errors.New("clusters: Config needs Namespace")
	case cfg.ID == "" || len(validation.IsValidLabelValue(cfg.ID)) > 0:
		return nil, fmt.Errorf("clusters: the hub's ID %q is not a valid label value", cfg.ID)
	case cfg.Hub != nil && !clusterName.MatchString(cfg.Hub.Name):
		return nil, fmt.Errorf("clusters: the hub's name %q must consist of lower-case letters, digits, '-' and '.'", cfg.Hub.Name)
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	i := &Inventory{
		cfg: cfg, kinds: newKnownKinds(), changedSecrets: make(chan struct{}, 1), synced: make(chan struct{}), listeners: map[*listener]bool{},
	}
	if h := cfg.Hub; h != nil {
		i.hub = &entry{
			Cluster: Cluster{Name: h.Name, Region: h.Region, Labels: maps.Clone(h.Labels), Namespace: cfg.Namespace, Hub: true},
			hasName: true, connection: cfg.REST,
		}
	}
	return i, nil
}

// Run follows the Secrets and the clusters until ctx ends. It returns when all goroutines and connections have ended.
// It must be called only once.
func (i *Inventory) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	var stores []cache.Cache
	hub, err := newTransport(i.cfg.REST, true)
	if err != nil {
		return fmt.Errorf("hub: %w", err)
	}
	defer hub.close()
	for _, c := range conventions() { // a label selector cannot express "or"
		store, err := i.kinds.newCache(i.cfg.REST, hub.roundTripper, map[client.Object]cache.ByObject{&corev1.Secret{}: {
			Namespaces: map[string]cache.Config{i.cfg.Namespace: {LabelSelector: labels.SelectorFromSet(labels.Set{c.label: c.value})}},
		}}, func(err error) {
			i.cfg.Log.Warn("cannot watch the Secrets that describe clusters, trying again", slog.String("namespace", i.cfg.Namespace), slog.Any("error", err))
		})
		if err != nil {
			return fmt.Errorf("hub: %w", err)
		}
		informer, err := store.GetInformer(ctx, &corev1.Secret{}, cache.BlockUntilSynced(false))
		if err != nil {
			return fmt.Errorf("hub: %w", err)
		}
		if _, err := informer.AddEventHandler(onEachEvent(func(string) { i.secretsChanged() })); err != nil {
			return fmt.Errorf("hub: %w", err)
		}
		stores = append(stores, store)
		group.Go(func() error { return store.Start(ctx) })
	}
	group.Go(func() error { return i.followSecrets(ctx, stores) })
	return group.Wait()
}

// secretsChanged causes followSecrets to read the Secrets again.
func (i *Inventory) secretsChanged() {
	select {
	case i.changedSecrets <- struct{}{}:
	default:
	}
}

// followSecrets keeps the entries up to date with the Secrets.
func (i *Inventory) followSecrets(ctx context.Context, stores []cache.Cache) error {
	defer func() { i.setEntries(ctx, nil) }()
	for _, s := range stores {
		if !s.WaitForCacheSync(ctx) {
			return nil
		}
	}
	for first := true; ; first = false {
		secrets := map[string]corev1.Secret{} // by namespace and name, because a Secret may have both labels
		for _, s := range stores {
			var some corev1.SecretList
			if err := s.List(ctx, &some); err != nil {
				return fmt.Errorf("hub: list the Secrets that describe clusters: %w", err)
			}
			for _, secret := range some.Items {
				secrets[secret.Namespace+"/"+secret.Name] = secret
			}
		}
		i.setEntries(ctx, readSecrets(i.hub, slices.Collect(maps.Values(secrets))))
		if first {
			close(i.synced)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-i.changedSecrets:
		}
	}
}

// setEntries replaces the entries. It stops watching clusters that were removed or have new credentials, and starts to
// watch new ones.
func (i *Inventory) setEntries(ctx context.Context, entries []entry) {
	next, fresh := map[string]*watchedCluster{}, []*watchedCluster{}
	for n := range entries {
		e := &entries[n]
		if e.connection == nil {
			continue
		}
		w := i.watched[e.Secret]
		if w == nil || w.fingerprint != e.fingerprint {
			var err error
			if w, err = i.newWatchedCluster(e); err != nil {
				e.Err = newError(e.Name, Invalid, "Secret %s cannot be used: %v", e.Secret, err)
				continue
			}
			fresh = append(fresh, w)
		}
		next[e.Secret] = w
	}
	var leaving sync.WaitGroup
	for place, w := range i.watched {
		if next[place] != w {
			leaving.Go(w.stop)
		}
	}
	leaving.Wait()

	i.mu.Lock()
	before := i.listLocked()
	i.keepErrorTimes(entries)
	i.entries, i.watched = entries, next
	after := i.listLocked()
	i.mu.Unlock()

	for _, w := range fresh {
		w.start(ctx)
	}
	if ctx.Err() != nil {
		return // the listeners are ending, too
	}
	for name := range changedNames(before, after) {
		i.notify(Change{Cluster: name})
	}
}

// keepErrorTimes copies the times of errors that have not changed. The caller holds mu.
func (i *Inventory) keepErrorTimes(entries []entry) {
	old := map[string]entry{}
	for _, e := range i.entries {
		old[e.Secret] = e
	}
	for n := range entries {
		e := &entries[n]
		if e.Since = time.Now(); equalErrors(e.Err, old[e.Secret].Err) {
			e.Since = old[e.Secret].Since
		}
	}
}

// changedNames returns the names of the clusters that differ between two lists.
func changedNames(before, after []Cluster) map[string]bool {
	names, old := map[string]bool{}, map[string]Cluster{}
	for _, c := range before {
		old[c.Secret] = c
	}
	for _, c := range after {
		if was, ok := old[c.Secret]; !ok || !equalClusters(was, c) {
			names[c.Name] = true
			if ok {
				names[was.Name] = true
			}
		}
		delete(old, c.Secret)
	}
	for _, c := range old {
		names[c.Name] = true
	}
	return names
}

func equalClusters(a, b Cluster) bool {
	return a.Name == b.Name && a.Region == b.Region && a.Insecure == b.Insecure && maps.Equal(a.Labels, b.Labels) && equalErrors(a.Err, b.Err)
}

func equalErrors(a, b *Error) bool {
	return a == b || a != nil && b != nil && a.Message == b.Message
}

// List returns all clusters, sorted by name, including those that cannot be used. If several Secrets describe clusters
// of the same name, only one of them is used. The others have an Err that names the one in use.
func (i *Inventory) List() []Cluster {
	i.mu.RLock()
	defer i.mu.RUnlock()
	return i.listLocked()
}

// listLocked is List for callers that hold mu.
func (i *Inventory) listLocked() []Cluster {
	all := make([]Cluster, 0, len(i.entries))
	for _, e := range i.entries {
		all = append(all, i.stateOf(e))
	}
	return all
}

// stateOf returns the current state of an entry's cluster. The caller holds mu.
func (i *Inventory) stateOf(e entry) Cluster {
	c := e.Cluster
	c.Labels = maps.Clone(c.Labels)
	if w := i.watched[e.Secret]; w != nil {
		c.Err, c.Since = w.state()
	}
	return c
}

// Match returns the clusters that t selects, sorted by name, and none if t is nil. If t names a cluster that does not
// exist, the result contains it with an Err of reason Unknown. Match returns an error if t.Selector is invalid, or if
// t selects clusters in a way that this release does not know.
func (i *Inventory) Match(t *v1alpha1.ClusterTargets) ([]Cluster, error) {
	i.mu.RLock()
	defer i.mu.RUnlock()
	named := make([]Cluster, 0, len(i.entries))
	for _, e := range i.entries {
		if e.hasName {
			named = append(named, i.stateOf(e))
		}
	}
	return Match(named, t)
}

// Match is like Inventory.Match for the clusters in all. It may modify all.
func Match(all []Cluster, t *v1alpha1.ClusterTargets) ([]Cluster, error) {
	switch {
	case t == nil:
		return nil, nil
	case t.AllClusters:
		return all, nil
	case t.Selector != nil:
		selector, err := metav1.LabelSelectorAsSelector(t.Selector)
		if err != nil {
			return nil, fmt.Errorf("targets.clusters.selector: %w", err)
		}
		return slices.DeleteFunc(all, func(c Cluster) bool { return !selector.Matches(labels.Set(c.Labels)) }), nil
	case len(t.Names) == 0: // only a newer CRD allows that. With an empty result, the hub would delete all replicas
		return nil, errors.New("targets.clusters has none of allClusters, names and selector: upgrade the controller to the release of the CRD")
	}
	var chosen []Cluster
	for _, name := range t.Names {
		n := slices.IndexFunc(all, func(c Cluster) bool { return c.Name == string(name) })
		if n < 0 {
			chosen = append(chosen, Cluster{Name: string(name), Err: unknownCluster(string(name))})
			continue
		}
		chosen = append(chosen, all[n])
	}
	slices.SortFunc(chosen, func(a, b Cluster) int { return strings.Compare(a.Name, b.Name) })
	return chosen, nil
}

func unknownCluster(name string) *Error {
	return newError(name, Unknown, "the hub knows no cluster of this name: correct it, or add the cluster with shoal cluster add")
}

// Client returns a client for the ModelReplicas of a cluster. It reads from the API server and not from a cache. The
// error is an *Error.
//
// Call Client again for each use: after the credentials have changed or the cluster was removed, the client rejects all
// requests.
func (i *Inventory) Client(name string) (client.Client, error) {
	w, err := i.usableCluster(name)
	if err != nil {
		return nil, err
	}
	return w.client, nil
}

// usableCluster returns the named cluster. The error is an *Error if the cluster does not exist or cannot be used.
func (i *Inventory) usableCluster(name string) (*watchedCluster, error) {
	i.mu.RLock()
	defer i.mu.RUnlock()
	for _, e := range i.entries {
		if e.Name != name || !e.hasName {
			continue
		}
		if c := i.stateOf(e); c.Err != nil {
			return nil, c.Err
		}
		return i.watched[e.Secret], nil
	}
	return nil, unknownCluster(name)
}

// onEachEvent returns a handler that calls f with the key of each object that is added, changed or deleted.
func onEachEvent(f func(key string)) toolscache.ResourceEventHandler {
	told := func(o any) {
		if key, err := toolscache.DeletionHandlingMetaNamespaceKeyFunc(o); err == nil { // never fails for objects of an informer
			f(key)
		}
	}
	return toolscache.ResourceEventHandlerFuncs{AddFunc: told, UpdateFunc: func(_, o any) { told(o) }, DeleteFunc: told}
}
