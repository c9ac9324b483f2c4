package clusters

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/internal/concurrent"
)

// direct is the engine that connects to the API server of each cluster, with the credentials in the hub's Secrets.
type direct struct {
	cfg       Config
	hub       *entry
	hubClient client.Client // set by run
	kinds     knownKinds
	notify    func(Change)

	changedSecrets chan struct{} // has an element if Secrets have changed since they were read

	mu      sync.RWMutex
	entries []entry // sorted by name
	// watched and byName are the entries with a connection, by Secret and by the name of the cluster.
	watched, byName map[string]*watchedCluster
}

func newDirect(cfg Config, notify func(Change)) *direct {
	d := &direct{cfg: cfg, kinds: newKnownKinds(), notify: notify, changedSecrets: make(chan struct{}, 1)}
	if h := cfg.Hub; h != nil {
		d.hub = &entry{
			Cluster: Cluster{Name: h.Name, Region: h.Region, Labels: maps.Clone(h.Labels), Namespace: cfg.Namespace, Hub: true},
			hasName: true, connection: cfg.REST,
		}
	}
	return d
}

func (d *direct) run(ctx context.Context, listed func()) error {
	group, ctx := errgroup.WithContext(ctx)
	var stores []cache.Cache
	hub, err := newTransport(d.cfg.REST, true)
	if err != nil {
		return fmt.Errorf("hub: %w", err)
	}
	defer hub.close()
	d.hubClient, err = client.New(d.cfg.REST, d.kinds.clientOptions(hub.roundTripper))
	if err != nil {
		return fmt.Errorf("hub: %w", err)
	}
	if d.cfg.OnlyOwn {
		group.Go(func() error { return d.followSecrets(ctx, nil, listed) })
		return group.Wait()
	}
	for _, c := range conventions() { // a label selector cannot express "or"
		store, err := d.kinds.newCache(d.cfg.REST, hub.roundTripper, map[client.Object]cache.ByObject{&corev1.Secret{}: {
			Namespaces: map[string]cache.Config{d.cfg.Namespace: {LabelSelector: labels.SelectorFromSet(labels.Set{c.label: c.value})}},
		}}, func(err error) {
			d.cfg.Log.Warn("cannot watch the Secrets that describe clusters, trying again", slog.String("namespace", d.cfg.Namespace), slog.Any("error", err))
		})
		if err != nil {
			return fmt.Errorf("hub: %w", err)
		}
		informer, err := store.GetInformer(ctx, &corev1.Secret{}, cache.BlockUntilSynced(false))
		if err != nil {
			return fmt.Errorf("hub: %w", err)
		}
		if _, err := informer.AddEventHandler(onEachEvent(func(string) { d.secretsChanged() })); err != nil {
			return fmt.Errorf("hub: %w", err)
		}
		stores = append(stores, store)
		group.Go(func() error { return store.Start(ctx) })
	}
	group.Go(func() error { return d.followSecrets(ctx, stores, listed) })
	return group.Wait()
}

// secretsChanged causes followSecrets to read the Secrets again.
func (d *direct) secretsChanged() { concurrent.Wake(d.changedSecrets) }

// followSecrets keeps the entries up to date with the Secrets.
func (d *direct) followSecrets(ctx context.Context, stores []cache.Cache, listed func()) error {
	defer func() { d.setEntries(ctx, nil) }()
	for _, s := range stores {
		if !s.WaitForCacheSync(ctx) {
			return nil
		}
	}
	for {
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
		d.setEntries(ctx, readSecrets(d.hub, slices.Collect(maps.Values(secrets))))
		listed()
		select {
		case <-ctx.Done():
			return nil
		case <-d.changedSecrets:
		}
	}
}

// setEntries replaces the entries. It stops watching clusters that were removed or have new credentials, and starts to
// watch new ones.
func (d *direct) setEntries(ctx context.Context, entries []entry) {
	next, fresh := map[string]*watchedCluster{}, []*watchedCluster{}
	byName := map[string]*watchedCluster{}
	for n := range entries {
		e := &entries[n]
		if e.connection == nil {
			continue
		}
		w := d.watched[e.Secret]
		if w == nil || w.fingerprint != e.fingerprint {
			var err error
			w, err = d.newWatchedCluster(e)
			if err != nil {
				e.Err = newError(e.Name, Invalid, "Secret %s cannot be used: %v", e.Secret, err)
				continue
			}
			fresh = append(fresh, w)
		}
		next[e.Secret] = w
		byName[e.Name] = w
		w.token.Store(e.token)
	}
	var leaving sync.WaitGroup
	for place, w := range d.watched {
		if next[place] != w {
			leaving.Go(w.stop)
		}
	}
	leaving.Wait()

	d.mu.Lock()
	before := d.listLocked()
	d.keepErrorTimes(entries)
	d.entries, d.watched, d.byName = entries, next, byName
	after := d.listLocked()
	d.mu.Unlock()

	for _, w := range fresh {
		w.start(ctx)
	}
	if ctx.Err() != nil {
		return // the listeners are ending, too
	}
	for name := range changedNames(before, after) {
		d.notify(Change{Cluster: name})
	}
}

// keepErrorTimes copies the times of errors that have not changed. The caller holds mu.
func (d *direct) keepErrorTimes(entries []entry) {
	old := map[string]entry{}
	for _, e := range d.entries {
		old[e.Secret] = e
	}
	for n := range entries {
		e := &entries[n]
		e.Since = time.Now()
		if equalErrors(e.Err, old[e.Secret].Err) {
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

func (d *direct) clusters() ([]Cluster, *Error) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.listLocked(), nil
}

// listLocked returns the current state of all clusters. The caller holds mu.
func (d *direct) listLocked() []Cluster {
	all := make([]Cluster, 0, len(d.entries))
	for _, e := range d.entries {
		c := e.Cluster
		c.Labels, c.nameless = maps.Clone(c.Labels), !e.hasName
		if w := d.watched[e.Secret]; w != nil {
			c.Err, c.Since = w.state()
		}
		all = append(all, c)
	}
	return all
}

func (d *direct) link(name string) (link, error) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	if w := d.byName[name]; w != nil {
		if err, _ := w.state(); err != nil {
			return nil, err
		}
		return w, nil
	}
	for _, e := range d.entries {
		if e.Name == name && e.hasName {
			return nil, e.Err
		}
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
