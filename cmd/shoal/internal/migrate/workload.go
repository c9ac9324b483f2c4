package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
)

// workload is a Deployment or a StatefulSet. The migration changes pod, and changed carries that over to raw.
type workload struct {
	kind     string
	raw      *object
	meta     metav1.ObjectMeta
	template corev1.PodTemplateSpec // as it was read
	pod      *corev1.PodSpec
	// ownClaims are the volumeClaimTemplates of a StatefulSet.
	ownClaims []corev1.PersistentVolumeClaim
	// stopsFirst means that an update stops a Pod before its successor is ready.
	stopsFirst bool
}

// maxParts limits the containers and the volumes of a Pod, and the mounts of a container.
const maxParts = 256

const otherKinds = "other kinds are not supported: use shoal distribute, and mount its claim in their Pods"

// findWorkload returns the workload that name stands for: KIND/NAME, NAME, or "" for the only one.
func findWorkload(ctx context.Context, objects Objects, name string) (*workload, error) {
	kinds := []string{kindDeployment, kindStatefulSet}
	if kind, rest, hasKind := strings.Cut(name, "/"); hasKind {
		switch name = rest; strings.TrimSuffix(strings.ToLower(kind), ".apps") {
		case "deployment", "deployments", "deploy":
			kinds = kinds[:1]
		case "statefulset", "statefulsets", "sts":
			kinds = kinds[1:]
		default:
			return nil, fmt.Errorf("%q: write deployment/NAME or statefulset/NAME; %s", kind, otherKinds)
		}
	}
	var all []object
	var names []string
	for _, kind := range kinds {
		found, err := objects(ctx, kind, name)
		if err != nil {
			return nil, err
		}
		for _, o := range found {
			all, names = append(all, o), append(names, strings.ToLower(kind)+"/"+o.GetName())
		}
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("found no %s: check its name, its namespace, and the cluster or the file; %s",
			strings.TrimSpace(strings.Join(kinds, " or ")+" "+name), otherKinds)
	} else if len(all) > 1 {
		return nil, fmt.Errorf("found %d workloads: name one, such as %s", len(all), strings.Join(names[:min(len(names), 5)], " or "))
	}
	w, err := readWorkload(&all[0])
	if err != nil {
		return nil, fmt.Errorf("%s: %w", names[0], err)
	}
	return w, nil
}

func readWorkload(raw *object) (*workload, error) {
	var read struct {
		Metadata metav1.ObjectMeta `json:"metadata"`
		Spec     struct {
			Template corev1.PodTemplateSpec         `json:"template"`
			Strategy appsv1.DeploymentStrategy      `json:"strategy"`
			Claims   []corev1.PersistentVolumeClaim `json:"volumeClaimTemplates"`
		} `json:"spec"`
	}
	kind, err := raw.GetKind(), decode(raw, &read)
	w := &workload{
		kind: kind, raw: raw, meta: read.Metadata, template: read.Spec.Template,
		pod: read.Spec.Template.Spec.DeepCopy(), ownClaims: read.Spec.Claims,
		stopsFirst: kind == kindStatefulSet || read.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType,
	}
	if err != nil || len(w.pod.Containers) == 0 {
		return w, cmp.Or(err, errors.New("spec.template.spec.containers is missing"))
	}
	seen := map[string]bool{}
	for _, c := range containersOf(w.pod) {
		if seen[c.Name] || c.Name == "" {
			return w, fmt.Errorf("each container needs a name of its own, and %q is not one", c.Name)
		}
		if seen[c.Name] = true; max(len(seen), len(c.VolumeMounts), len(c.EnvFrom), len(w.pod.Volumes)) > maxParts {
			return w, fmt.Errorf("it has more than %d containers, volumes, mounts or items of envFrom", maxParts)
		}
	}
	return w, nil
}

// containersOf returns the init containers and the others.
func containersOf(pod *corev1.PodSpec) (all []*corev1.Container) {
	for _, list := range [][]corev1.Container{pod.InitContainers, pod.Containers} {
		for i := range list {
			all = append(all, &list[i])
		}
	}
	return all
}

// volume returns a volume of the Pod. It is empty for a StatefulSet's own claims.
func (w *workload) volume(name string) corev1.Volume {
	if i := slices.IndexFunc(w.pod.Volumes, func(v corev1.Volume) bool { return v.Name == name }); i >= 0 {
		return w.pod.Volumes[i]
	}
	return corev1.Volume{}
}

func (w *workload) isEmptyDir(name string) bool { return w.volume(name).EmptyDir != nil }

func isMounted(pod *corev1.PodSpec, volume string) bool {
	return slices.ContainsFunc(containersOf(pod), func(c *corev1.Container) bool {
		return slices.ContainsFunc(c.VolumeMounts, func(v corev1.VolumeMount) bool { return v.Name == volume })
	})
}

// changed carries the changes of pod over to w.raw, and reads the result again.
func (w *workload) changed(pod *corev1.PodSpec) (*workload, error) {
	at := []string{"spec", "template", "spec"}
	raw, _, err := unstructured.NestedMap(w.raw.Object, at...)
	was, wasErr := runtime.DefaultUnstructuredConverter.ToUnstructured(&w.template.Spec)
	now, nowErr := runtime.DefaultUnstructuredConverter.ToUnstructured(pod)
	patch, patchErr := strategicpatch.CreateTwoWayMergeMapPatch(was, now, pod)
	if err = errors.Join(err, wasErr, nowErr, patchErr); err != nil {
		return nil, err
	}
	if raw, err = strategicpatch.StrategicMergeMapPatch(raw, patch, pod); err != nil {
		return nil, err
	}
	if len(pod.InitContainers) == 0 && len(w.template.Spec.InitContainers) > 0 {
		raw["initContainers"] = nil // with null, kubectl apply also removes init containers that it has not created
	}
	if err := unstructured.SetNestedMap(w.raw.Object, raw, at...); err != nil {
		return nil, err
	}
	return readWorkload(w.raw)
}
