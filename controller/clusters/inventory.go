// Package clusters connects a hub with the clusters of its fleet. It writes ModelReplicas into them and watches the
// statuses. The hub uses an Inventory, which has one of two engines (engine.go):
//
//	direct    Secrets ──▶ a watchedCluster each ──▶ writer ──▶ ModelReplica
//	Karmada   Clusters ──▶ ModelDelivery ──▶ (Karmada) ──▶ relay in the cluster ──▶ writer ──▶ ModelReplica
//
// With direct connections, the fleet consists of the hub's own cluster and one cluster for each labeled Secret in the
// hub's namespace (docs/clusters.md). Secrets in the conventions of Argo CD and of multicluster-runtime are supported.
// With Karmada, it consists of Karmada's clusters (docs/karmada.md). Clusters may be added, changed and removed while an
// Inventory runs, and a cluster that is down does not affect the others.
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
	"slices"
	"strings"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// Cluster is a cluster of the fleet.
type Cluster struct {
	Name   string
	Region string            // may be empty
	Labels map[string]string // those of the Secret or of the engine; Config.Hub has those of the hub
	Hub    bool              // whether it is the hub's own cluster
	Secret string            // NAMESPACE/NAME of the Secret; "" for the hub, and with an engine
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

	// nameless means that Name is invalid or taken by another cluster, so that no ModelDistribution can choose it.
	nameless bool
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
	// Release and ReleaseNamespace name Helm's release in advice. Default: shoal, in Namespace.
	Release, ReleaseNamespace string
	// Subchart is the key under which a parent chart has Shoal's values, or "".
	Subchart string
	// Hub has the name, region and labels of the hub's own cluster. If Hub is nil, that cluster gets no models.
	Hub *Cluster
	// OnlyOwn means that the fleet consists of Hub. No Secrets are read.
	OnlyOwn bool
	// Karmada makes the hub reach its clusters through Karmada. The Secrets in Namespace and Hub are not used then. It may
	// be nil.
	Karmada *KarmadaConfig
	// Log records when clusters are added, removed, or change their state. It may be nil.
	Log *slog.Logger
}

// Inventory knows the clusters of a fleet while Run is running.
type Inventory struct {
	engine engine
	listed chan struct{} // closed when the engine has tried to list the clusters for the first time

	mu        sync.RWMutex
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
	i := &Inventory{listed: make(chan struct{}), listeners: map[*listener]bool{}}
	if cfg.Karmada == nil {
		i.engine = newDirect(cfg, i.notify)
		return i, nil
	}
	var err error
	if i.engine, err = newKarmadaEngine(cfg, i.notify); err != nil {
		return nil, fmt.Errorf("the configuration of Karmada: %w", err)
	}
	return i, nil
}

// Run follows the clusters until ctx ends. It returns when all goroutines and connections have ended. It must be called
// only once.
func (i *Inventory) Run(ctx context.Context) error {
	return i.engine.run(ctx, sync.OnceFunc(func() { close(i.listed) }))
}

// List returns all clusters, sorted by name, including those that cannot be used. If several Secrets describe clusters
// of the same name, only one of them is used. The others have an Err that names the one in use.
func (i *Inventory) List() []Cluster {
	all, _ := i.engine.clusters()
	return all
}

// Incomplete returns an *Error if the fleet may have more clusters than List and Match return: the engine does not
// answer, or lists none.
func (i *Inventory) Incomplete() error {
	if _, err := i.engine.clusters(); err != nil {
		return err
	}
	return nil
}

// Match returns the clusters that t selects, sorted by name, and none if t is nil. If t names a cluster that does not
// exist, the result contains it with an Err of reason Unknown. Match returns an error if t.Selector is invalid, or if
// t selects clusters in a way that this release does not know.
func (i *Inventory) Match(t *v1alpha1.ClusterTargets) ([]Cluster, error) {
	chosen, err := Match(slices.DeleteFunc(i.List(), func(c Cluster) bool { return c.nameless }), t)
	for n, c := range chosen {
		if c.Err != nil && c.Err.Reason == Unknown { // the engine knows better what to do, and whether the name is wrong at all
			_, err := i.engine.link(c.Name)
			errors.As(err, &chosen[n].Err)
		}
	}
	return chosen, err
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
// error is an *Error. With an engine, there are no clients.
//
// Call Client again for each use: after the credentials have changed or the cluster was removed, the client rejects all
// requests.
func (i *Inventory) Client(name string) (client.Client, error) {
	l, err := i.engine.link(name)
	if err != nil {
		return nil, err
	}
	if w, ok := l.(*watchedCluster); ok {
		return w.client, nil
	}
	return nil, newError(name, Denied, "the hub reaches it through an engine, and has no credentials for it")
}

// ErrIndirect means that the hub has no connection to a cluster, because it uses an engine.
var ErrIndirect = errors.New("the hub reaches the cluster through an engine")

// Connection returns the configuration of a client for a cluster, with the hub's credentials. Its Transport changes when
// they do; the old one then rejects all requests. The error is ErrIndirect or an *Error.
func (i *Inventory) Connection(name string) (*rest.Config, error) {
	l, err := i.engine.link(name)
	if err != nil {
		return nil, err
	}
	if w, ok := l.(*watchedCluster); ok {
		return &rest.Config{Host: w.server, Transport: w, QPS: qps, Burst: burst, UserAgent: "shoal-hub"}, nil
	}
	return nil, ErrIndirect
}
