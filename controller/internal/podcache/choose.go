package podcache

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/labels"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/compilecache"
	"github.com/shoal-project/shoal/internal/kube/cacheuse"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// maxVersions is how many versions a node fetches for a Pod: one for each type of GPU.
const maxVersions = 4

// offer is what a cluster has for a Pod.
type offer struct {
	name     string
	versions []*shoalv1alpha1.ModelReplica // of the cache, newest first
	digests  map[string]string             // of the namespace's models, by claim
}

func newOffer(replicas []shoalv1alpha1.ModelReplica, namespace string, pod *corev1.Pod) offer {
	o := offer{name: strings.TrimSpace(pod.Annotations[cacheuse.Annotation]), digests: map[string]string{}}
	for i := range replicas {
		r := &replicas[i]
		isOwn := r.Name == namespace+"."+r.Spec.ClaimName
		if isOwn || o.digests[r.Spec.ClaimName] == "" && slices.Contains(r.Spec.Namespaces, v1alpha1.NamespaceName(namespace)) {
			o.digests[r.Spec.ClaimName] = cacheuse.Digest(r.Spec.Reference)
		}
		isNamed := string(r.Spec.ModelName) == o.name || r.Spec.ClaimName == o.name
		if isOwn && isNamed && r.Spec.CompileCache != nil && r.DeletionTimestamp.IsZero() {
			o.versions = append(o.versions, r)
		}
	}
	slices.SortFunc(o.versions, func(a, b *shoalv1alpha1.ModelReplica) int {
		return cmp.Or(b.Spec.CompileCache.SavedAt.Compare(a.Spec.CompileCache.SavedAt.Time), cmp.Compare(b.Name, a.Name))
	})
	return o
}

// check returns an error unless a version was made for a container's image and models.
func (o offer) check(version *shoalv1alpha1.ModelReplica, pod *corev1.Pod, c *corev1.Container, imageID string) error {
	models := cacheuse.Models(pod, c, func(claim string) (string, bool) { return o.digests[claim], o.digests[claim] != "" })
	saved := version.Spec.CompileCache
	return cmp.Or(cacheuse.CheckImage(saved, c.Image, imageID), cacheuse.CheckModels(saved.Models, models))
}

// engineOf returns the index of the first container that can use a version.
func (o offer) engineOf(version *shoalv1alpha1.ModelReplica, pod *corev1.Pod) (int, error) {
	if !apimeta.IsStatusConditionTrue(version.Status.Conditions, shoalv1alpha1.ConditionImageReadable) {
		namespace, name, _ := strings.Cut(version.Name, ".")
		return 0, errors.New("this cluster cannot read it. " + problem.SeeModel(namespace, name))
	}
	repository, _, _ := strings.Cut(version.Spec.CompileCache.Image, ":")
	closest := errors.New("the Pod has no container")
	for i := range pod.Spec.Containers {
		switch err := o.check(version, pod, &pod.Spec.Containers[i], ""); {
		case err == nil:
			return i, nil
		case i == 0 || strings.HasPrefix(pod.Spec.Containers[i].Image, repository):
			closest = err
		}
	}
	return 0, closest
}

// prepare gives a new Pod the versions that may fit: its node is not known yet.
// After an error, the Pod is unchanged.
func (o offer) prepare(pod *corev1.Pod, restorer cacheuse.Restorer) error {
	var first error
	for i, version := range o.versions {
		engine, err := o.engineOf(version, pod)
		if err == nil {
			spec := pod.Spec.DeepCopy()
			layout, names := o.alike(i, pod, engine)
			if err = restorer.Inject(spec, &spec.Containers[engine], layout, names); err == nil {
				pod.Spec = *spec
				return nil
			}
		}
		first = cmp.Or(first, misfit(version, err))
	}
	return cmp.Or(first, cacheuse.Misfit("its namespace has none called %.70q", o.name))
}

// alike returns a version, and the newest one for each other type of node. layout has the folders of them all.
func (o offer) alike(newest int, pod *corev1.Pod, engine int) (layout *v1alpha1.CompileCache, names []string) {
	layout = o.versions[newest].Spec.CompileCache.DeepCopy()
	var covered []map[string]string
	for _, version := range o.versions[newest:] {
		saved := version.Spec.CompileCache
		isCovered := slices.ContainsFunc(covered, func(h map[string]string) bool { return cacheuse.CheckHardware(h, saved.Hardware) == nil })
		if isCovered || len(names) == maxVersions || labels.Conflicts(saved.Variables, layout.Variables) {
			continue
		}
		if i, err := o.engineOf(version, pod); err != nil || i != engine {
			continue
		}
		names, covered = append(names, version.Spec.ClaimName), append(covered, saved.Hardware)
		layout.Variables, layout.Bytes = labels.Merge(layout.Variables, saved.Variables), max(layout.Bytes, saved.Bytes)
		for _, folder := range saved.Folders {
			if !slices.Contains(cacheuse.Paths(layout), folder.Path) {
				layout.Folders = append(layout.Folders, folder)
			}
		}
	}
	return layout, names
}

// choose decides for a prepared Pod on a node. ok is false until the digest of the engine's image is known.
func (o offer) choose(pod *corev1.Pod, hardware map[string]string) (_ compilecache.Choice, ok bool) {
	engine, prepared := cacheuse.Injected(&pod.Spec)
	imageID := cmp.Or(cacheuse.Digest(engine.Image), initStatus(pod, cacheuse.CheckContainer).ImageID)
	var first error
	for _, version := range o.versions {
		if !slices.Contains(prepared, version.Spec.ClaimName) {
			continue
		}
		saved := version.Spec.CompileCache
		err := cmp.Or(o.check(version, pod, engine, imageID), cacheuse.CheckHardware(saved.Hardware, hardware))
		if err == nil {
			return compilecache.Choice{Use: version.Spec.ClaimName, Bytes: saved.Bytes, Folders: cacheuse.Paths(saved)}, imageID != ""
		}
		first = cmp.Or(first, misfit(version, err))
	}
	return compilecache.SkipFor(cmp.Or(first, fmt.Errorf("%.70s was deleted", prepared[0]))), imageID != ""
}

func misfit(version *shoalv1alpha1.ModelReplica, err error) error {
	return fmt.Errorf("%s is not used, because %w", version.Spec.ClaimName, err)
}

func initStatus(pod *corev1.Pod, name string) corev1.ContainerStatus {
	for _, status := range pod.Status.InitContainerStatuses {
		if status.Name == name {
			return status
		}
	}
	return corev1.ContainerStatus{}
}
