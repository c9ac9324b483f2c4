package registrypod

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
)

// world is an API server and a registry on the disk of the node n1.
type world struct {
	client.Writer // the Keeper only patches and deletes the claim
	objects
	models []v1alpha1.ModelDistribution
	kept   []shoalv1alpha1.RetainedImage
	images []string
	// unlisted is an image that the registry has, and omits from its list.
	unlisted string
	// These errors are the answers of the registry, of the list of models, and of all sources.
	imagesErr, listErr, sourceErr error
	// duringSourceCheck may be nil.
	duringSourceCheck func()
	givenUp           bool
}

func (w *world) Get(_ context.Context, key client.ObjectKey, into client.Object, _ ...client.GetOption) error {
	switch into := into.(type) {
	case *appsv1.StatefulSet:
		w.set.DeepCopyInto(into)
	case *corev1.Pod:
		w.pod.DeepCopyInto(into)
	case *corev1.PersistentVolumeClaim:
		w.claim.DeepCopyInto(into)
	case *corev1.PersistentVolume:
		w.volume.DeepCopyInto(into)
	case *corev1.Node:
		if w.node == nil {
			return apierrors.NewNotFound(schema.GroupResource{}, key.Name)
		}
		w.node.DeepCopyInto(into)
	}
	return nil
}

func (w *world) List(_ context.Context, into client.ObjectList, _ ...client.ListOption) error {
	if list, ok := into.(*v1alpha1.ModelDistributionList); ok && w.listErr == nil {
		(&v1alpha1.ModelDistributionList{Items: w.models}).DeepCopyInto(list)
	}
	if list, ok := into.(*shoalv1alpha1.RetainedImageList); ok {
		list.Items = w.kept
	}
	return w.listErr
}

func (w *world) Patch(_ context.Context, o client.Object, _ client.Patch, _ ...client.PatchOption) error {
	w.claim.Annotations = o.GetAnnotations()
	return nil
}

func (w *world) Delete(context.Context, client.Object, ...client.DeleteOption) error {
	w.givenUp = true
	return nil
}

// run lets a new Keeper run for some time, as after a restart of the controller. It returns its last result.
func (w *world) run(t *testing.T, d time.Duration) builtin.Storage {
	k := &Keeper{reader: w, cache: w, writer: w, cfg: Config{
		Namespace: "shoal-system", HasPeers: true, Log: slog.New(slog.DiscardHandler),
		Images: func(context.Context) ([]string, error) { return w.images, w.imagesErr },
		IsGone: func(_ context.Context, image string) bool { return image != w.unlisted },
		CheckSource: func(context.Context, *v1alpha1.ModelDistribution) error {
			if w.duringSourceCheck != nil {
				w.duringSourceCheck()
			}
			return w.sourceErr
		},
	}}
	k.storage.Store(&builtin.Storage{})
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	if err := k.Start(ctx); err != nil {
		t.Fatal(err)
	}
	return k.Storage()
}

// add puts a model from a model hub into the registry.
func (w *world) add(name string) *v1alpha1.ModelDistribution {
	image := "a/" + name + ":v1"
	md := v1alpha1.ModelDistribution{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: name}}
	md.Spec.ModelSource.HuggingFace = &v1alpha1.HuggingFaceSource{Model: "o/m"}
	md.Status.BuiltInImage = builtin.Host + "/" + image
	md.Status.Registries = []v1alpha1.RegistryStatus{{Reference: md.Status.BuiltInImage, State: v1alpha1.RegistrySynced}}
	w.models, w.images = append(w.models, md), append(w.images, image)
	return &w.models[len(w.models)-1]
}

func (w *world) upload() *v1alpha1.ModelDistribution {
	md := w.add("uploaded")
	md.Spec.ModelSource = v1alpha1.ModelSource{Image: &v1alpha1.ImageSource{Reference: md.Status.BuiltInImage}}
	return md
}

// retain deletes the last object, and keeps its image.
func (w *world) retain() {
	md := &w.models[len(w.models)-1]
	md.Spec.ModelName, md.Spec.ModelVersion = v1alpha1.ModelName(md.Name), "v1"
	md.Status.Revision, md.Status.Digest = "abc", digest.FromString(md.Name).String()
	image := shoalv1alpha1.RetainedImage{Spec: shoalv1alpha1.RetainedImageSpec{Image: registries.DescribeRetained(md, nil, time.Now())}}
	w.models, w.kept = w.models[:len(w.models)-1], append(w.kept, image)
}

// TestOnlyCopyStays: the disk of a node that stays away is given up only if all its images can be had again.
func TestOnlyCopyStays(t *testing.T) {
	failure := errors.New("no answer")
	own := v1alpha1.RegistryStatus{Reference: "own.example.com/m:v1", State: v1alpha1.RegistrySynced}
	dropUpload := func(w *world) { w.models = w.models[:1] }
	for name, c := range map[string]struct {
		// before happens while the registry runs, and after when its node is away. Both may be nil.
		before, after func(*world)
		// stays is the reason, or "" if the disk is given up. A reason may not count if the node is deleted.
		stays string
	}{
		"models from a hub":            {},
		"an upload":                    {before: func(w *world) { w.upload() }, stays: hasUploads},
		"an upload at the last moment": {after: func(w *world) { w.upload() }, stays: hasUploads},
		"an upload that goes with its object": {
			before: func(w *world) { w.upload().Spec.DeletionPolicy = v1alpha1.DeletionDelete }, stays: hasUploads,
		},
		"an upload that has gone with its object": {
			before: func(w *world) { w.upload().Spec.DeletionPolicy = v1alpha1.DeletionDelete }, after: dropUpload,
		},
		"a retained upload":                     {before: func(w *world) { w.upload(); dropUpload(w) }, stays: hasUploads},
		"a listed retained upload":              {before: func(w *world) { w.upload(); w.retain() }, stays: hasUploads},
		"a retained image with a source":        {before: (*world).retain},
		"a retained image whose source is gone": {before: (*world).retain, after: func(w *world) { w.sourceErr = failure }, stays: sourceInDoubt},
		"an upload that is retained later on":   {before: func(w *world) { w.upload() }, after: dropUpload, stays: hasUploads},
		"an upload that another registry has": {
			before: func(w *world) { w.upload().Status.Registries = []v1alpha1.RegistryStatus{own} },
		},
		"an upload that is not copied yet": {before: func(w *world) {
			w.upload().Status.Registries = []v1alpha1.RegistryStatus{{Reference: own.Reference, State: v1alpha1.RegistryCopying}}
		}, stays: hasUploads},
		"an upload whose other registry cannot be checked": {before: func(w *world) {
			status := &w.upload().Status
			status.Registries = []v1alpha1.RegistryStatus{own}
			status.Registries[0].Message = "the registry had the image, and cannot be checked now"
		}, stays: hasUploads},
		"an upload at the last moment that is not copied yet": {after: func(w *world) {
			status := &w.upload().Status
			status.Digest, status.Registries = "sha256:1", nil
		}, stays: hasUploads},
		"a recorded upload that the list omits": {before: func(w *world) {
			w.claim.Annotations[recordAnnotation], w.unlisted = "a/old:v1", "a/old:v1"
		}, stays: hasUploads},
		"a recorded upload that was deleted": {
			before: func(w *world) { w.claim.Annotations[recordAnnotation] = "a/old:v1" },
		},
		"an object that waits for its upload": {after: func(w *world) { w.upload().Status.Registries = nil }},
		"a claim of an earlier release":       {before: func(w *world) { w.claim.Annotations = nil }},
		"a registry of an earlier release": {
			before: func(w *world) { w.claim.Annotations, w.imagesErr = nil, failure }, stays: hasNoRecord,
		},
		"no list of models":     {after: func(w *world) { w.listErr = failure }, stays: cannotList},
		"a source that is gone": {after: func(w *world) { w.sourceErr = failure }, stays: sourceInDoubt},
	} {
		for trouble, leave := range map[string]func(*world){
			"is cordoned":  func(w *world) { w.node.Spec.Unschedulable = true },
			"is not ready": func(w *world) { w.node.Status.Conditions = nil },
			"is deleted":   func(w *world) { w.node = nil },
		} {
			t.Run(name+"/"+trouble, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					w := &world{objects: onNode(Config{})}
					w.add("from-hub")
					if c.before != nil {
						c.before(w)
					}
					w.run(t, time.Minute)
					w.evict()
					leave(w)
					if c.after != nil {
						c.after(w)
					}
					if w.run(t, builtin.DefaultPatience-time.Minute); w.givenUp && w.node != nil {
						t.Error("the disk is given up too early")
					}
					stays := c.stays != "" && (c.stays != sourceInDoubt || w.node != nil)
					problem := w.run(t, time.Hour).Problem
					if w.givenUp == stays {
						t.Fatalf("the disk is given up: %t; %s", w.givenUp, problem)
					}
					for _, want := range []string{"n1, which " + trouble, c.stays, "kubectl delete pvc shoal-registry -n shoal-system"} {
						if stays && !strings.Contains(problem, want) {
							t.Errorf("want %q in: %s", want, problem)
						}
					}
				})
			})
		}
	}
}

// evict replaces the Pod by one that has no node.
func (w *world) evict() {
	w.pod.CreationTimestamp, w.pod.Spec.NodeName, w.pod.Status.Phase = metav1.Now(), "", corev1.PodPending
}

// TestNodeReturnsDuringReview: the result of a slow review does not cost the disk of a node that is back.
func TestNodeReturnsDuringReview(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{objects: onNode(Config{})}
		w.add("from-hub")
		w.evict()
		w.node.Spec.Unschedulable = true
		w.duringSourceCheck = func() { w.node.Spec.Unschedulable = false }
		if w.run(t, time.Hour); w.givenUp || w.node.Spec.Unschedulable {
			t.Errorf("the disk is given up: %t; the source was asked: %t", w.givenUp, !w.node.Spec.Unschedulable)
		}
	})
}
