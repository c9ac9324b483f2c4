package cacheuse

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/compilecache"
	"github.com/shoal-project/shoal/internal/kube"
)

const (
	// CheckContainer has the engine's image, so the kubelet reports its digest before the engine starts.
	// RestoreContainer has Shoal's image, and unpacks the cache.
	CheckContainer, RestoreContainer = "shoal-cache-check", "shoal-cache"
	// CopyVolume has the Pod's own copy.
	CopyVolume = "shoal-cache-" + compilecache.CopyDir

	savedVolume = "shoal-cache-" + compilecache.SavedDir
	podVolume   = "shoal-cache-" + compilecache.PodDir
	driver      = "csi.shoal.dev"
	// selectorPrefix is followed by the names of versions, and ")".
	selectorPrefix = VersionLabel + " in ("
	// minMemory is what RestoreContainer needs. If it were killed, the Pod would never start.
	minMemory = 128 << 20
)

// seedScript copies what the mounts will hide, because a Pod without the cache needs what its image has there. The paths
// after "--" are in other volumes. It only creates these, or the runtime would give their parents to root. It never fails.
const seedScript = `cd ` + compilecache.Root + `/` + compilecache.CopyDir + ` && [ ! -e ` + compilecache.DoneFile + ` ] || exit 0
files=` + compilecache.FilesDir + `
for at; do shift; [ "$at" != -- ] || break; mkdir -p "$files$at"; [ ! -x "$at" ] || cp -pR "$at/." "$files$at"; done
for at; do mkdir -p "$files$at" "$at"; done
chmod -R a+rwX "$files"; exit 0`

// Restorer is the image of RestoreContainer.
type Restorer struct {
	Image       string
	PullSecrets []string
}

// Paths returns the folders of a cache.
func Paths(cache *v1alpha1.CompileCache) (paths []string) {
	for _, folder := range cache.Folders {
		paths = append(paths, folder.Path)
	}
	return paths
}

// User returns the user that a Pod sets for a container, or nil.
func User(spec *corev1.PodSpec, c *corev1.Container) *int64 {
	return cmp.Or(
		cmp.Or(c.SecurityContext, &corev1.SecurityContext{}).RunAsUser,
		cmp.Or(spec.SecurityContext, &corev1.PodSecurityContext{}).RunAsUser,
	)
}

// Injected returns the container and the versions that Inject was given, or nil.
func Injected(spec *corev1.PodSpec) (engine *corev1.Container, versions []string) {
	volume := slices.IndexFunc(spec.Volumes, func(v corev1.Volume) bool { return v.Name == savedVolume && v.CSI != nil })
	i := slices.IndexFunc(spec.Containers, func(c corev1.Container) bool { return countMounts(CopyVolume, c) > 0 })
	if volume < 0 || i < 0 {
		return nil, nil
	}
	list := strings.TrimPrefix(spec.Volumes[volume].CSI.VolumeAttributes["selector"], selectorPrefix)
	return &spec.Containers[i], strings.Split(strings.TrimSuffix(list, ")"), ",")
}

// Inject prepares the container engine of spec for one of several versions. cache has the folders and variables of
// them all. After an error, the caller has to discard spec.
func (r Restorer) Inject(spec *corev1.PodSpec, engine *corev1.Container, cache *v1alpha1.CompileCache, versions []string) error {
	if err := cmp.Or(checkPod(spec, engine, cache.Bytes), setVariables(engine, cache.Variables)); err != nil {
		return err
	}
	user := cmp.Or(User(spec, engine), cache.ImageUser)
	mounted, err := mountFolders(spec, engine, cache.Folders, user)
	if err != nil {
		return err
	}
	mount := func(volume, dir string) corev1.VolumeMount {
		return corev1.VolumeMount{Name: volume, MountPath: path.Join(compilecache.Root, dir), ReadOnly: volume != CopyVolume}
	}
	check, restore := helperOf(engine, CheckContainer), helperOf(engine, RestoreContainer)
	check.Image, check.ImagePullPolicy = engine.Image, engine.ImagePullPolicy
	check.Command = slices.Concat([]string{"/bin/sh", "-c", seedScript, "sh"}, mounted.inImage, []string{"--"}, mounted.inVolumes)
	check.VolumeMounts = append(mounted.around, mount(CopyVolume, compilecache.CopyDir))
	restore.Image, restore.ImagePullPolicy, restore.SecurityContext.RunAsUser = r.Image, corev1.PullIfNotPresent, user
	restore.Args = append([]string{"cache", "restore"}, Paths(cache)...)
	restore.VolumeMounts = []corev1.VolumeMount{
		mount(CopyVolume, compilecache.CopyDir), mount(savedVolume, compilecache.SavedDir), mount(podVolume, compilecache.PodDir),
	}
	spec.InitContainers = slices.Insert(spec.InitContainers, 0, check, restore)
	spec.Volumes = append(spec.Volumes, volumes(versions)...)
	kube.AddPullSecrets(spec, r.PullSecrets)
	return nil
}

func checkPod(spec *corev1.PodSpec, engine *corev1.Container, size int64) error {
	isOurs := func(name string) bool { return strings.HasPrefix(name, RestoreContainer) }
	if slices.ContainsFunc(spec.Volumes, func(v corev1.Volume) bool { return isOurs(v.Name) }) ||
		slices.ContainsFunc(slices.Concat(spec.InitContainers, spec.Containers), func(c corev1.Container) bool { return isOurs(c.Name) }) {
		return errors.New("the name of a container or volume begins with " + RestoreContainer + ": rename it")
	}
	if limit := engine.Resources.Limits.Memory().Value(); limit > 0 && limit < minMemory {
		return fmt.Errorf("unpacking needs a memory limit of %dMi: raise that of the container %s", minMemory>>20, engine.Name)
	}
	if limit := engine.Resources.Limits.StorageEphemeral().Value(); limit > 0 && limit < 2*size { // the kubelet would evict the Pod
		return fmt.Errorf("it takes over half of the container's ephemeral-storage: raise that limit to %dMi", 2*size>>20+1)
	}
	return nil
}

// setVariables leads the engine to the saved paths, even if it has another home.
func setVariables(engine *corev1.Container, saved map[string]string) error {
	for _, place := range compilecache.Places(nil) {
		value := saved[place.Variable]
		switch i := slices.IndexFunc(engine.Env, func(v corev1.EnvVar) bool { return v.Name == place.Variable }); {
		case value == "":
		case i < 0:
			engine.Env = append(engine.Env, corev1.EnvVar{Name: place.Variable, Value: value})
		case compilecache.CheckFolder(path.Clean(engine.Env[i].Value)) != nil: // only the container can resolve it
		case path.Clean(engine.Env[i].Value) != value:
			return differs(place.Variable, value, engine.Env[i].Value)
		}
	}
	return nil
}

// helperOf returns an init container with the engine's user and without its rights. It has the engine's CPU and memory,
// which changes neither the Pod's class of service nor what it counts against quotas.
func helperOf(engine *corev1.Container, name string) corev1.Container {
	plain := func(all corev1.ResourceList) corev1.ResourceList {
		kept := all.DeepCopy()
		maps.DeleteFunc(kept, func(name corev1.ResourceName, _ resource.Quantity) bool {
			return name != corev1.ResourceCPU && name != corev1.ResourceMemory && name != corev1.ResourceEphemeralStorage
		})
		return kept
	}
	needs := corev1.ResourceRequirements{Requests: plain(engine.Resources.Requests), Limits: plain(engine.Resources.Limits)}
	// The kubelet may pin whole CPUs, and the engine would inherit some that are far from its GPU.
	if cpu := needs.Limits.Cpu().MilliValue(); cpu > 1000 && cpu%1000 == 0 && cpu == needs.Requests.Cpu().MilliValue() {
		less := *resource.NewMilliQuantity(cpu-1, resource.DecimalSI)
		needs.Requests[corev1.ResourceCPU], needs.Limits[corev1.ResourceCPU] = less, less
	}
	return corev1.Container{
		Name: name, SecurityContext: kube.SecurityOf(engine), Resources: needs,
		Env: []corev1.EnvVar{{Name: "NVIDIA_VISIBLE_DEVICES", Value: "void"}}, // CUDA's images ask for all GPUs of the node
	}
}

func volumes(versions []string) []corev1.Volume {
	selector := map[string]string{"selector": selectorPrefix + strings.Join(versions, ",") + ")"}
	choice := []corev1.DownwardAPIVolumeFile{{
		Path:     compilecache.ChoiceFile,
		FieldRef: &corev1.ObjectFieldSelector{APIVersion: "v1", FieldPath: "metadata.annotations['" + ChoiceAnnotation + "']"},
	}}
	saved := &corev1.CSIVolumeSource{Driver: driver, ReadOnly: new(true), VolumeAttributes: selector}
	return []corev1.Volume{
		{Name: CopyVolume, VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
		{Name: savedVolume, VolumeSource: corev1.VolumeSource{CSI: saved}},
		{Name: podVolume, VolumeSource: corev1.VolumeSource{DownwardAPI: &corev1.DownwardAPIVolumeSource{Items: choice}}},
	}
}
