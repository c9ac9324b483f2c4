package migrate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kubejson "k8s.io/apimachinery/pkg/util/json"
)

// workload is a Deployment or a StatefulSet. The migration changes pod, and changed carries that over to the original
// text. Encoding the Go types instead would add defaults, and lose the fields of a newer Kubernetes.
type workload struct {
	kind     string
	raw      object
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
			return nil, fmt.Errorf("%q is not a kind that can be migrated: write deployment/NAME or statefulset/NAME", kind)
		}
	}
	var all []*workload
	var names []string
	for _, kind := range kinds {
		found, err := objects.find(ctx, kind, name)
		if err != nil {
			return nil, err
		}
		for _, raw := range found {
			w, err := readWorkload(kind, raw)
			if err != nil {
				return nil, fmt.Errorf("%s %s: %w", kind, w.meta.Name, err)
			}
			all, names = append(all, w), append(names, strings.ToLower(kind)+"/"+w.meta.Name)
		}
	}
	switch len(all) {
	case 0:
		return nil, fmt.Errorf("found no %s: check its name, its namespace, and the cluster or the file", strings.TrimSpace(strings.Join(kinds, " or ")+" "+name))
	case 1:
		return all[0], nil
	}
	return nil, fmt.Errorf("found %d workloads: name one, such as %s", len(all), strings.Join(names[:min(len(names), 5)], " or "))
}

func readWorkload(kind string, raw json.RawMessage) (*workload, error) {
	var read struct {
		Metadata metav1.ObjectMeta `json:"metadata"`
		Spec     struct {
			Template corev1.PodTemplateSpec         `json:"template"`
			Strategy appsv1.DeploymentStrategy      `json:"strategy"`
			Claims   []corev1.PersistentVolumeClaim `json:"volumeClaimTemplates"`
		} `json:"spec"`
	}
	err := kubejson.Unmarshal(raw, &read)
	w := &workload{
		kind: kind, meta: read.Metadata, template: read.Spec.Template, pod: read.Spec.Template.Spec.DeepCopy(), ownClaims: read.Spec.Claims,
		stopsFirst: kind == kindStatefulSet || read.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType,
	}
	if err != nil {
		return w, err
	}
	if len(w.pod.Containers) == 0 {
		return w, errors.New("spec.template.spec.containers is missing")
	}
	seen := map[string]bool{}
	for _, c := range w.containers() {
		if seen[c.Name] || c.Name == "" {
			return w, fmt.Errorf("each container needs a name of its own, and %q is not one", c.Name)
		}
		if seen[c.Name] = true; max(len(seen), len(c.VolumeMounts), len(w.pod.Volumes)) > maxParts {
			return w, fmt.Errorf("it has more than %d containers, volumes or mounts", maxParts)
		}
	}
	return w, json.Unmarshal(raw, &w.raw)
}

// containers returns the init containers and the others.
func (w *workload) containers() (all []*corev1.Container) {
	for _, list := range [][]corev1.Container{w.pod.InitContainers, w.pod.Containers} {
		for i := range list {
			all = append(all, &list[i])
		}
	}
	return all
}

func (w *workload) volume(name string) *corev1.Volume {
	if i := slices.IndexFunc(w.pod.Volumes, func(v corev1.Volume) bool { return v.Name == name }); i >= 0 {
		return &w.pod.Volumes[i]
	}
	return nil
}

// removeUnusedVolumes removes the volumes whose last mount the migration has removed.
func (w *workload) removeUnusedVolumes() {
	isMounted := func(pod *corev1.PodSpec, name string) bool {
		return slices.ContainsFunc(slices.Concat(pod.InitContainers, pod.Containers), func(c corev1.Container) bool {
			return slices.ContainsFunc(c.VolumeMounts, func(v corev1.VolumeMount) bool { return v.Name == name })
		})
	}
	w.pod.Volumes = slices.DeleteFunc(w.pod.Volumes, func(v corev1.Volume) bool {
		return isMounted(&w.template.Spec, v.Name) && !isMounted(w.pod, v.Name)
	})
}

// changed returns the workload with the changes of w.pod.
func (w *workload) changed() (object, error) {
	was := &w.template.Spec
	err := w.raw.edit(func(pod object) error {
		return errors.Join(
			updateList(pod, "volumes", was.Volumes, w.pod.Volumes),
			updateContainers(pod, "initContainers", was.InitContainers, w.pod.InitContainers),
			updateContainers(pod, "containers", was.Containers, w.pod.Containers))
	}, "spec", "template", "spec")
	return w.raw, errors.Join(err, w.raw.removeState())
}

func updateContainers(pod object, key string, was, now []corev1.Container) error {
	if len(was) == 0 {
		return nil
	}
	var old, kept []object
	errs := []error{json.Unmarshal(pod[key], &old)}
	for i, raw := range old {
		if k := slices.IndexFunc(now, func(c corev1.Container) bool { return c.Name == was[i].Name }); k >= 0 {
			kept, errs = append(kept, raw), append(errs,
				updateList(raw, "command", was[i].Command, now[k].Command), updateList(raw, "args", was[i].Args, now[k].Args),
				updateList(raw, "env", was[i].Env, now[k].Env), updateList(raw, "volumeMounts", was[i].VolumeMounts, now[k].VolumeMounts))
		}
	}
	// An empty list becomes null. With that, kubectl apply also removes init containers that it has not created.
	return errors.Join(append(errs, set(pod, key, kept))...)
}

// updateList changes a list from was to now. Items that stay keep their text.
func updateList[T any](o object, key string, was, now []T) (err error) {
	if reflect.DeepEqual(was, now) {
		return nil
	}
	var old []json.RawMessage
	if len(was) > 0 {
		err = json.Unmarshal(o[key], &old)
	}
	items := make([]json.RawMessage, len(now))
	for i := 0; i < len(now) && err == nil; i++ {
		near := max(0, i-maxParts) // an item moves only by the few that are added or removed
		if k := slices.IndexFunc(was[min(near, len(was)):], func(item T) bool { return reflect.DeepEqual(item, now[i]) }); k >= 0 {
			items[i] = old[near+k]
		} else {
			items[i], err = json.Marshal(now[i])
		}
	}
	return errors.Join(err, set(o, key, items))
}
