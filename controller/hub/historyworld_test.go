package hub

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"google.golang.org/grpc/test/bufconn"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/events"
	"k8s.io/client-go/util/workqueue"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/builtin/server"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
)

// This file has the world of TestHistories. The reconciler, the packer and the built-in registry are
// real, and talk through memory so that virtual time can pass. Sources, cluster and Pods are imitated.

// block is the size in which histories count. All metadata of a history stays below half of one.
const block = 256 << 10

// files are the content of a model: a note, and weights that no other content shares.
type files struct{ id, blocks int }

func (f files) size() int64 { return int64(f.blocks) * block }

func (f files) byName() map[string][]byte {
	weights := bytes.Repeat([]byte{0x80}, int(f.size()))
	copy(weights[1:], fmt.Sprint(f.id))
	return map[string][]byte{"weights.bin": weights, "note.txt": fmt.Appendf(nil, "%d %d", f.id, f.blocks)}
}

// origin is a folder in a bucket, or a model at one endpoint of a hub.
type origin struct {
	present files
	// revision counts uploads and commits. commits has those that a hub still knows, and is nil for a bucket.
	revision int
	commits  map[string]files
	// isArchived means that the note is listed, and not sent.
	isArchived bool
	// had are all files that it has ever had.
	had       []files
	changedAt time.Time
}

func commitName(revision int) string { return fmt.Sprintf("%040x", revision) }

// canSend reports whether the origin can send every part of f.
func (o *origin) canSend(f files) bool {
	return !o.isArchived && (o.present == f || slices.Contains(slices.Collect(maps.Values(o.commits)), f))
}

// hubCommit is a commit of a model hub. It is empty if the hub lacks it.
type hubCommit struct {
	*upload
	name string
}

func (c hubCommit) Revision() string { return c.name }

func (c hubCommit) List(context.Context) (all []model.File, _ error) {
	if c.upload == nil {
		return nil, fmt.Errorf("the commit %s: %w", c.name, fs.ErrNotExist)
	}
	for name, content := range c.files {
		all = append(all, model.File{Path: name, Size: int64(len(content)), Checksum: digest.FromBytes(content).String()})
	}
	return all, nil
}

func (o *origin) open(revision v1alpha1.Revision) publish.Source {
	uploadOf := func(f files) *upload {
		u := &upload{files: f.byName(), etag: fmt.Sprint(o.revision)}
		if o.isArchived {
			u.archived = "note.txt"
		}
		return u
	}
	if o.commits == nil {
		return uploadOf(o.present)
	}
	name := strings.Replace(string(revision), "main", commitName(o.revision), 1)
	if f, ok := o.commits[name]; ok {
		return hubCommit{uploadOf(f), name}
	}
	return hubCommit{name: name}
}

// oneCluster is a fleet of one cluster, whose member reacts at once. Models need no Secrets there.
type oneCluster struct {
	inventory
	mu       sync.Mutex
	replicas map[string]*shoalv1alpha1.ModelReplica
	// pods has the images that Pods have mounted, by the name of the ModelReplica.
	pods    map[string][]string
	changed func(replica string)
}

func (*oneCluster) List() []clusters.Cluster { return []clusters.Cluster{{Name: "hub", Hub: true}} }

func (c *oneCluster) Match(t *v1alpha1.ClusterTargets) ([]clusters.Cluster, error) {
	return clusters.Match(c.List(), t)
}

func (*oneCluster) Incomplete() error { return nil }

func (*oneCluster) Announce(context.Context, string, string, clusters.Announcement, []byte) error {
	return nil
}

func (c *oneCluster) Replica(_ context.Context, _, name string) (*shoalv1alpha1.ModelReplica, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.replicas[name].DeepCopy()
	isGone := r == nil || (r.DeletionTimestamp != nil && len(c.pods[name]) == 0)
	if isGone {
		delete(c.replicas, name)
		return nil, apierrors.NewNotFound(schema.GroupResource{}, name)
	}
	r.Status.Conditions = []metav1.Condition{{Type: shoalv1alpha1.ConditionReady, Status: metav1.ConditionTrue}}
	r.Status.EarlierImages = map[string]v1alpha1.ImageUsers{}
	for _, image := range r.Spec.EarlierImages {
		others := slices.DeleteFunc(slices.Clone(c.pods[name]), func(mounted string) bool { return mounted == image })
		r.Status.EarlierImages[image] = v1alpha1.ImageUsers{PodCount: int32(len(c.pods[name]) - len(others))}
	}
	return r, nil
}

func (c *oneCluster) change(replica string, do func()) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	do()
	c.changed(replica)
	return nil
}

func (c *oneCluster) ApplyReplica(_ context.Context, _ string, r *shoalv1alpha1.ModelReplica) error {
	return c.change(r.Name, func() {
		c.replicas[r.Name] = r.DeepCopy()
		c.replicas[r.Name].UID = types.UID(r.Spec.Reference)
	})
}

func (c *oneCluster) RemoveReplica(_ context.Context, _, name string) error {
	return c.change(name, func() {
		if r := c.replicas[name]; r != nil {
			r.DeletionTimestamp = new(metav1.Now())
		}
	})
}

func (c *oneCluster) AnnounceSuccessor(_ context.Context, _ string, deleted *shoalv1alpha1.ModelReplica) error {
	return c.change(deleted.Name, func() { delete(c.replicas, deleted.Name) })
}

// agenda is the controller's queue, with the time at which each object is due.
type agenda struct {
	workqueue.TypedRateLimitingInterface[ctrl.Request]
	mu  sync.Mutex
	due map[ctrl.Request]time.Time
}

func (a *agenda) AddAfter(r ctrl.Request, delay time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if at, ok := a.due[r]; !ok || time.Now().Add(delay).Before(at) {
		a.due[r] = time.Now().Add(delay)
	}
}

// next removes and returns the first request, if that is due by a time.
func (a *agenda) next(by time.Time) (first ctrl.Request, at time.Time, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for r, due := range a.due {
		isEarlier := due.Before(at) || (due.Equal(at) && r.String() < first.String())
		if !due.After(by) && (!ok || isEarlier) {
			first, at, ok = r, due, true
		}
	}
	delete(a.due, first)
	return first, at, ok
}

// smallRegistry is a built-in registry. It is made outside of virtual time, because distribution leaves a goroutine behind.
type smallRegistry struct {
	server   *server.Server
	dir      string
	capacity int64
}

func newSmallRegistry(t *testing.T, capacity int64) (r *smallRegistry) {
	r = &smallRegistry{dir: t.TempDir(), capacity: capacity}
	s, err := server.New(t.Context(), server.Config{Dir: r.dir, Room: func() (int64, error) { return r.room(), nil }, Logins: refuseLogins})
	must(t, err)
	t.Cleanup(func() { _ = s.Close() })
	r.server = s
	return r
}

func (r *smallRegistry) room() int64 { return r.capacity - storedIn(r.dir) }

// hasReservations reports whether an upload has failed. It keeps its room for a day.
func (r *smallRegistry) hasReservations() bool {
	all, _ := filepath.Glob(filepath.Join(r.dir, "reservations", "*.json"))
	return len(all) > 0
}

type world struct {
	*reconciler
	t       *testing.T
	stopHub context.CancelFunc
	agenda  agenda
	cluster *oneCluster
	// origins are found by the folder, or by endpoint and model.
	origins map[string]*origin
	*smallRegistry
	registry *builtin.Client
	// serial numbers everything that needs a name.
	serial int
	// configure completes each new hub. It may be nil.
	configure func(*reconciler)
}

const historyUndoTime = 30 * time.Minute

func newWorld(t *testing.T, r *smallRegistry) *world {
	w := &world{t: t, smallRegistry: r, origins: map[string]*origin{}, stopHub: func() {}}
	w.agenda.due = map[ctrl.Request]time.Time{}
	issue := newIssuer(t)
	stopCollector := concurrent.Start(t.Context(), func(ctx context.Context) { _ = r.server.Run(ctx) })
	listener := bufconn.Listen(64 << 10)
	front := &http.Server{Handler: r.server, TLSConfig: issue(certs.Registry).MixedServer(), ErrorLog: log.New(io.Discard, "", 0)}
	go func() { _ = front.ServeTLS(listener, "", "") }()
	w.registry = &builtin.Client{
		Dial: func(ctx context.Context) (net.Conn, error) { return listener.DialContext(ctx) },
		TLS:  issue(certs.Controller).Client(certs.Registry),
	}
	// Whole handshakes would take a third of the time.
	w.registry.TLS.CurvePreferences, w.registry.TLS.ClientSessionCache = []tls.CurveID{tls.X25519}, tls.NewLRUClientSessionCache(1)
	t.Cleanup(func() {
		w.stopHub()
		stopCollector()
		_ = front.Close()
	})
	w.loseCluster()
	return w
}

func (w *world) nextSerial() int {
	w.serial++
	return w.serial
}

func (w *world) loseCluster() {
	scheme, kind := runtime.NewScheme(), &v1alpha1.ModelDistribution{}
	scheme.AddKnownTypes(corev1.SchemeGroupVersion, &corev1.Namespace{}, &corev1.ConfigMap{}, &corev1.ConfigMapList{})
	must(w.t, errors.Join(v1alpha1.AddToScheme(scheme), shoalv1alpha1.AddToScheme(scheme)))
	system := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: metav1.NamespaceSystem, UID: types.UID(fmt.Sprint(w.nextSerial()))}}
	uids := func(o client.Object) []string { return []string{string(o.GetUID())} }
	apiServer := fake.NewClientBuilder().WithScheme(scheme).WithObjects(system).WithStatusSubresource(kind).
		WithIndex(kind, imageIndex, imageKeys).WithIndex(kind, uidIndex, uids).Build()
	w.cluster = &oneCluster{replicas: map[string]*shoalv1alpha1.ModelReplica{}, pods: map[string][]string{}}
	w.cluster.changed = func(replica string) {
		namespace, name, _ := strings.Cut(replica, ".")
		w.agenda.AddAfter(ctrl.Request{NamespacedName: types.NamespacedName{Namespace: namespace, Name: name}}, 0)
	}
	w.startHub(apiServer)
}

// startHub replaces the hub by one that remembers nothing.
func (w *world) startHub(apiServer client.Client) {
	w.stopHub()
	h := &reconciler{client: apiServer, apiServer: apiServer, clusters: w.cluster, events: &events.FakeRecorder{}}
	h.cfg = Config{StateDir: w.t.TempDir(), BuiltIn: &BuiltInRegistry{Namespace: "shoal"}, UndoTime: historyUndoTime}
	h.cfg.setDefaults()
	h.packer = &packing.Packer{Registries: registries.NewClient(nil, nil), OpenSource: w.open}
	h.packer.Registries.BuiltIn = w.registry
	h.createMemory()
	h.builtIn.current.Store(&builtInState{enabled: true, answers: true})
	h.queue.Store(new(workqueue.TypedRateLimitingInterface[ctrl.Request](&w.agenda)))
	if w.configure != nil {
		w.configure(h)
	}
	cancel := h.createOperations()
	w.reconciler, w.stopHub = h, func() { cancel(); h.packer.Registries.Close() }
	for _, r := range h.requestsFor(w.t.Context()) {
		w.enqueue(r, 0)
	}
}

func originKey(from *v1alpha1.ModelSource) string {
	if from.S3 != nil {
		return string(from.S3.Path)
	}
	return string(from.HuggingFace.Endpoint) + "/" + string(from.HuggingFace.Model)
}

func (w *world) open(_ context.Context, from *v1alpha1.ModelSource, _ sources.Scope) (publish.Source, error) {
	if from.S3 != nil {
		return w.origins[originKey(from)].open(""), nil
	}
	return w.origins[originKey(from)].open(from.HuggingFace.Revision), nil
}

// object returns an object as the API server has it, or nil.
func (w *world) object(key client.ObjectKey) *v1alpha1.ModelDistribution {
	var md v1alpha1.ModelDistribution
	err := w.client.Get(w.t.Context(), key, &md)
	if apierrors.IsNotFound(err) {
		return nil
	}
	must(w.t, err)
	return &md
}

// reconcileOnce runs a reconciliation, and waits for its operations. The results are nil if there is no object.
func (w *world) reconcileOnce(r ctrl.Request) (before, after *v1alpha1.ModelDistribution) {
	before = w.object(r.NamespacedName)
	result, err := w.Reconcile(w.t.Context(), r)
	must(w.t, err)
	for _, kind := range w.allOperations() {
		kind.wait()
	}
	if after = w.object(r.NamespacedName); after != nil && after.ResourceVersion != before.ResourceVersion {
		w.enqueue(r, 0)
	} else if result.RequeueAfter > 0 {
		w.enqueue(r, result.RequeueAfter)
	}
	return before, after
}

// retainedImage lets the hub look at an image, as its watches do. It returns the RetainedImage or nil.
func (w *world) retainedImage(name string) *shoalv1alpha1.RetainedImage {
	_, err := w.reconcileRetained(w.t.Context(), imageRequest(name))
	must(w.t, err)
	found, err := w.retainedAs(w.t.Context(), w.client, name)
	if must(w.t, err); len(found) == 0 {
		return nil
	}
	return found[0]
}

// hasTag reports whether the registry has an image under the name REPOSITORY:TAG.
func (w *world) hasTag(name string) bool {
	repository, tag, _ := strings.Cut(name, ":")
	_, err := os.Stat(filepath.Join(w.dir, "docker/registry/v2/repositories", repository, "_manifests/tags", tag, "current/link"))
	return err == nil
}

// tagged returns the manifests that have a tag in a repository.
func (w *world) tagged(repository string) (all []string) {
	links, _ := filepath.Glob(filepath.Join(w.dir, "docker/registry/v2/repositories", repository, "_manifests/tags/*/current/link"))
	for _, link := range links {
		if !strings.Contains(link, model.ModelPackSuffix) {
			d, err := os.ReadFile(link)
			must(w.t, err)
			all = append(all, string(d))
		}
	}
	return all
}

// filesOf returns what an image has. ok is false for other manifests, such as records.
func (w *world) filesOf(repository, image string) (_ files, ok bool) {
	repo, err := w.packer.Registries.Open(w.t.Context(), strings.Split(repository, "/")[0], registries.Location{Host: builtin.Host, Repository: repository})
	must(w.t, err)
	defer repo.Close()
	found, err := model.Resolve(w.t.Context(), repo, image)
	if _, isOrdinary := errors.AsType[*model.OrdinaryError](err); isOrdinary {
		return files{}, false
	}
	must(w.t, err)
	note := found.Layers[0].Files[0].SHA256
	for _, o := range w.origins {
		for _, f := range o.had {
			if digest.FromBytes(fmt.Appendf(nil, "%d %d", f.id, f.blocks)) == note {
				return f, true
			}
		}
	}
	w.t.Fatalf("%s has files that no source has had", image)
	return files{}, false
}
