package hub

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/events"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/internal/lending"
	"github.com/shoal-project/shoal/controller/internal/relay"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/builtin/server"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
)

// site runs whole reconciliations, with a real built-in registry and a model hub that outlast its clusters.
type site struct {
	*reconciler
	t      *testing.T
	source *modelhubtest.Server
	fault  atomic.Pointer[func(*http.Request) faults.Fault]
	// bucket is the content of the S3 sources that folders lacks. Its revision is no commit.
	bucket  commit
	folders map[v1alpha1.Path]publish.Source
	// capacity and dir are those of the registry.
	capacity atomic.Int64
	dir      string
}

const siteModel, siteWeights, weightsSize = "Acme/M", "weights.bin", 64 << 10

func newSite(t *testing.T) *site {
	t.Parallel()
	s := &site{t: t, reconciler: &reconciler{}}
	s.source = modelhubtest.Start(modelhubtest.Config{Faults: s.faultOf})
	t.Cleanup(s.source.Close)
	s.capacity.Store(1 << 30)
	s.folders = map[v1alpha1.Path]publish.Source{}
	s.packer = &packing.Packer{Registries: registries.NewClient(siteSecret, nil), OpenSource: s.open}
	s.packer.Registries.BuiltIn = startBuiltIn(t, func(*http.Request) {}, func(cfg *server.Config) {
		s.dir, cfg.Room = cfg.Dir, func() (int64, error) { return s.capacity.Load() - s.stored(), nil }
	})
	s.cfg = Config{StateDir: t.TempDir(), BuiltIn: &BuiltInRegistry{Namespace: "shoal"}, UndoTime: time.Hour}
	s.cfg.setDefaults()
	s.loseCluster()
	return s
}

// siteSecret has the model hub's token in the Secret "valid", and another one in all others.
func siteSecret(_ context.Context, _, name string) (map[string][]byte, error) {
	if name == "valid" {
		return map[string][]byte{"token": []byte(modelhubtest.Token)}, nil
	}
	return map[string][]byte{"token": []byte("hf_REVOKED")}, nil
}

// fails lets the model hub answer all requests with a status. 0 ends that.
func (s *site) fails(status int) {
	s.fault.Store(new(func(*http.Request) faults.Fault {
		return faults.Fault{Status: status, Header: http.Header{"Retry-After": {"0"}}}
	}))
}

func (s *site) faultOf(r *http.Request) faults.Fault {
	if fault := s.fault.Load(); fault != nil {
		return (*fault)(r)
	}
	return faults.Fault{}
}

func (s *site) open(ctx context.Context, from *v1alpha1.ModelSource, scope sources.Scope) (publish.Source, error) {
	if from.S3 != nil && s.folders[from.S3.Path] != nil {
		return s.folders[from.S3.Path], nil
	}
	if from.S3 != nil {
		return s.bucket, nil
	}
	return sources.Opener{}.Open(ctx, from, scope)
}

// stored returns the size of the registry's blobs and uploads.
func (s *site) stored() int64 { return storedIn(s.dir) }

func storedIn(dir string) (size int64) {
	_ = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error { // files come and go
		if err == nil && (e.Name() == "_manifests" || e.Name() == "_layers") {
			return fs.SkipDir // they have only links
		}
		if err == nil && e.Name() == "data" {
			if info, err := e.Info(); err == nil {
				size += info.Size()
			}
		}
		return nil
	})
	return size
}

// leaveRoom shrinks the registry until it has so many free bytes.
func (s *site) leaveRoom(bytes int64) { s.capacity.Store(s.stored() + bytes) }

// loseCluster continues with an empty one.
func (s *site) loseCluster() {
	scheme, kind := runtime.NewScheme(), &v1alpha1.ModelDistribution{}
	must(s.t, errors.Join(v1alpha1.AddToScheme(scheme), shoalv1alpha1.AddToScheme(scheme), corev1.AddToScheme(scheme)))
	system := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: metav1.NamespaceSystem, UID: types.UID(rand.Text())}}
	s.client = fake.NewClientBuilder().WithScheme(scheme).WithObjects(system).
		WithIndex(kind, imageIndex, imageKeys).WithStatusSubresource(kind).Build()
	s.restart()
}

func (s *site) restart() {
	s.reconciler = &reconciler{cfg: s.cfg, packer: s.packer, client: s.client, apiServer: s.client, events: &events.FakeRecorder{}}
	s.createMemory()
	s.packer.Catalog = &lending.Catalog{
		Client: s.client, APIServer: s.client, Namespace: "shoal", Endpoints: []string{s.source.HuggingFace, s.source.ModelScope},
	}
	if s.cfg.Drafts.Relay != nil {
		s.cfg.Drafts.Relay = new(relay.Relay)
	}
	s.builtIn.current.Store(&builtInState{enabled: true, answers: true})
	for _, o := range []**operations{&s.packs, &s.drafts, &s.holds, &s.rooms, &s.copies, &s.aheads, &s.replicas, &s.logins, &s.signatures, &s.proofs} {
		*o = newOperations(s.t.Context(), 2, time.Hour, func(types.UID) {})
		(*o).retries = retry.Policy{Base: 2, Max: 2} // the next reconciliation tries again
	}
}

// commit changes the weights on the model hub and in the bucket.
func (s *site) commit(letter string) string {
	files := map[string][]byte{siteWeights: bytes.Repeat([]byte(letter), weightsSize), "notes.txt": []byte("notes")}
	s.bucket = commit{"z" + letter, map[string][]byte{letter + siteWeights: files[siteWeights]}}
	return s.source.Commit(siteModel, files)
}

// named returns the object of an annotation.
func (s *site) named(kind modeluse.Kind) *v1alpha1.ModelDistribution {
	m := modeluse.Model{Kind: kind, Name: siteModel}
	return &v1alpha1.ModelDistribution{
		ObjectMeta: metav1.ObjectMeta{Namespace: "prod", Name: m.ClaimName()}, Spec: m.Spec("hub", s.source.HuggingFace),
	}
}

// version returns a person's object.
func (s *site) version(kind modeluse.Kind) *v1alpha1.ModelDistribution {
	md := s.named(kind)
	md.Name, md.Spec.ModelVersion, md.Spec.DeletionPolicy = "m-v1", "v1", v1alpha1.DeletionRetain
	return md
}

// apply creates an object as Git or a backup has it, and returns it when it has settled.
func (s *site) apply(from *v1alpha1.ModelDistribution) *v1alpha1.ModelDistribution {
	md := s.create(from)
	s.settle(md)
	if isPacked(md) {
		s.retainedOf(md) // the hub's watch does this
	}
	return md
}

func (s *site) create(from *v1alpha1.ModelDistribution) *v1alpha1.ModelDistribution {
	md := from.DeepCopy()
	md.UID, md.ResourceVersion, md.Status = types.UID(rand.Text()), "", v1alpha1.ModelDistributionStatus{}
	must(s.t, s.client.Create(s.t.Context(), md))
	return md
}

func (s *site) delete(md *v1alpha1.ModelDistribution) {
	must(s.t, s.client.Delete(s.t.Context(), md))
	s.settle(md.DeepCopy())
}

func (s *site) annotate(md *v1alpha1.ModelDistribution, key, value string) {
	metav1.SetMetaDataAnnotation(&md.ObjectMeta, key, value)
	must(s.t, s.client.Update(s.t.Context(), md))
	s.settle(md)
}

// settle takes more steps than any change needs.
func (s *site) settle(md *v1alpha1.ModelDistribution) {
	for range 10 {
		s.step(md)
	}
}

// step reconciles md, waits for its operations, and reads it again.
func (s *site) step(md *v1alpha1.ModelDistribution) {
	key := client.ObjectKeyFromObject(md)
	_, err := s.Reconcile(s.t.Context(), ctrl.Request{NamespacedName: key})
	must(s.t, err)
	for _, kind := range s.allOperations() {
		kind.wait()
	}
	must(s.t, client.IgnoreNotFound(s.client.Get(s.t.Context(), key, md)))
}

// has checks that the registry has an image for md. With the warning "", there must be none.
func (s *site) has(md *v1alpha1.ModelDistribution, revision, warning string) {
	s.t.Helper()
	warnings := strings.Join(md.Status.Warnings, "\n")
	if md.Status.Revision != revision || !apimeta.IsStatusConditionTrue(md.Status.Conditions, v1alpha1.ConditionSynced) ||
		!strings.Contains(warnings, warning) || (warning == "") != (warnings == "") {
		s.t.Fatalf("want %s with the warning %q: %+v", revision, warning, md.Status)
	}
	if tagged, err := s.store(md).Repo.Resolve(s.t.Context(), string(md.Spec.ModelVersion)); tagged.Digest.String() != md.Status.Digest {
		s.t.Fatalf("the tag names %s instead of %s: %v", tagged.Digest, md.Status.Digest, err)
	}
}

func (s *site) refuses(md *v1alpha1.ModelDistribution, text string) {
	s.t.Helper()
	if c := apimeta.FindStatusCondition(md.Status.Conditions, v1alpha1.ConditionPackaged); isPacked(md) || !strings.Contains(c.Message, text) {
		s.t.Fatalf("want a refusal with %q: %+v", text, md.Status)
	}
}

func (s *site) store(md *v1alpha1.ModelDistribution) record.Store {
	at := registries.BuiltInLocation(md)
	repo, err := s.packer.Registries.BuiltIn.Open(at.Repository, registry.Config{})
	must(s.t, err)
	s.t.Cleanup(repo.Close)
	return record.Store{Repo: repo, Namespace: md.Namespace, Version: at.Tag}
}

// stores lets the registry collect its garbage, and checks whether an image is left.
func (s *site) stores(md *v1alpha1.ModelDistribution, image string, want bool) {
	s.t.Helper()
	ctx, repo := s.t.Context(), s.store(md).Repo
	must(s.t, errors.Join(repo.EndReservation(ctx, "collect"), repo.Reserve(ctx, "collect", 0), repo.EndReservation(ctx, "collect")))
	if _, err := repo.Resolve(ctx, image); (err == nil) != want {
		s.t.Fatalf("%s should be stored: %t: %v\n%+v", image, want, err, md.Status)
	}
}

// leavesNothing deletes md, and checks that its repository has no tag.
func (s *site) leavesNothing(md *v1alpha1.ModelDistribution) {
	s.t.Helper()
	s.delete(md)
	s.stores(md, record.ImageOf(md).Digest, false)
	if tags, err := s.store(md).Repo.ListTags(s.t.Context()); len(tags) > 0 || err != nil {
		s.t.Fatalf("the repository has %q: %v", tags, err)
	}
}

func isReady(md *v1alpha1.ModelDistribution) bool {
	c := apimeta.FindStatusCondition(md.Status.Conditions, v1alpha1.ConditionReady)
	return c != nil && c.Status == "True" && c.ObservedGeneration == md.Generation
}
