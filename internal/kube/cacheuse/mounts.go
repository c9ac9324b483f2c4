package cacheuse

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/compilecache"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// mountPoints are where a container has the Pod's copy. around are its own mounts that contain inVolumes.
type mountPoints struct {
	inImage, inVolumes []string
	around             []corev1.VolumeMount
}

// mountFolders mounts the Pod's copy so that a user finds the folders. user is nil if only the image knows it.
func mountFolders(spec *corev1.PodSpec, engine *corev1.Container, folders []v1alpha1.CacheFolder, user *int64) (*mountPoints, error) {
	var points, inVolumes []string
	var around []corev1.VolumeMount
	for _, folder := range folders {
		if err := cmp.Or(checkFolder(folder), freePath(spec, engine, folder.Path)); err != nil {
			return nil, err
		}
		if _, isVolume := mountAround(engine, folder.ClosedParent); folder.ClosedParent != "" && !isVolume {
			if user == nil {
				return nil, fmt.Errorf("not every user can enter %s: give the container a runAsUser", folder.ClosedParent)
			}
			if *user != 0 && *user != folder.Owner {
				points = append(points, folder.ClosedParent) // this hides only what the user cannot see anyway
			}
		}
		switch m, inVolume := mountAround(engine, folder.Path); {
		case inVolume && (m.ReadOnly || isReadOnly(volumeOf(spec, m))):
			return nil, fmt.Errorf("%s is in the read-only volume %s: remove that mount", folder.Path, m.Name)
		case inVolume:
			inVolumes = append(inVolumes, folder.Path)
			plain := corev1.VolumeMount{Name: m.Name, MountPath: m.MountPath, SubPath: m.SubPath}
			if m.SubPathExpr == "" && !slices.ContainsFunc(around, func(o corev1.VolumeMount) bool { return o.MountPath == m.MountPath }) {
				around = append(around, plain)
			}
		case (user == nil || *user != 0) && IsDotFolder(path.Dir(folder.Path)):
			// If the image lacks ~/.cache, the runtime would create it for root, and the engine could add nothing to it.
			points = append(points, path.Dir(folder.Path))
		default:
			points = append(points, folder.Path)
		}
	}
	points, inVolumes = compilecache.Outermost(points), compilecache.Outermost(inVolumes)
	for _, at := range slices.Concat(points, inVolumes) {
		engine.VolumeMounts = append(engine.VolumeMounts, corev1.VolumeMount{Name: CopyVolume, MountPath: at, SubPath: compilecache.FilesDir + at})
	}
	// The init container must not copy a volume that is below one of the new mounts: it may have whole models.
	around = slices.DeleteFunc(around, func(m corev1.VolumeMount) bool {
		return slices.ContainsFunc(points, func(at string) bool { return compilecache.Contains(at, m.MountPath) })
	})
	return &mountPoints{points, inVolumes, around}, nil
}

// IsDotFolder reports whether a folder has a name such as .cache.
func IsDotFolder(folder string) bool { return strings.HasPrefix(path.Base(folder), ".") }

func checkFolder(folder v1alpha1.CacheFolder) error {
	if !strings.HasPrefix(folder.Path, folder.ClosedParent+"/") {
		return problem.New("the folder %.200q is not below %.200q", folder.Path, folder.ClosedParent+"/").
			Advise(problem.Models, "save a new version")
	}
	return cmp.Or(compilecache.CheckFolder(folder.Path), compilecache.CheckFolder(cmp.Or(folder.ClosedParent, folder.Path)))
}

// freePath removes the mount at a path if nothing is lost by that: a read-only image needs an emptyDir for its cache.
func freePath(spec *corev1.PodSpec, engine *corev1.Container, at string) error {
	i := slices.IndexFunc(engine.VolumeMounts, func(m corev1.VolumeMount) bool { return path.Join("/", m.MountPath) == at })
	if i < 0 {
		return nil
	}
	m := engine.VolumeMounts[i]
	users := slices.DeleteFunc(slices.Concat(spec.InitContainers, spec.Containers), func(c corev1.Container) bool {
		return modeluse.IsSidecar(c.Name) // it only repeats the mounts of its container
	})
	if volumeOf(spec, m).EmptyDir == nil || countMounts(m.Name, users...) > countMounts(m.Name, *engine) {
		return fmt.Errorf("the volume %s is mounted at %s: remove that mount", m.Name, at)
	}
	engine.VolumeMounts = slices.Delete(engine.VolumeMounts, i, i+1)
	return nil
}

// mountAround returns the innermost mount that contains a path.
func mountAround(c *corev1.Container, name string) (around corev1.VolumeMount, found bool) {
	for _, m := range c.VolumeMounts {
		if m.MountPath = path.Join("/", m.MountPath); compilecache.Contains(m.MountPath, name) && len(m.MountPath) > len(around.MountPath) {
			around, found = m, true
		}
	}
	return around, found
}

func countMounts(volume string, containers ...corev1.Container) (n int) {
	for _, c := range containers {
		for _, m := range c.VolumeMounts {
			if m.Name == volume {
				n++
			}
		}
	}
	return n
}

func volumeOf(spec *corev1.PodSpec, m corev1.VolumeMount) corev1.VolumeSource {
	for _, v := range spec.Volumes {
		if v.Name == m.Name {
			return v.VolumeSource
		}
	}
	return corev1.VolumeSource{}
}

func isReadOnly(v corev1.VolumeSource) bool {
	return v.Image != nil || v.Secret != nil || v.ConfigMap != nil || v.Projected != nil || v.CSI != nil && v.CSI.Driver == driver ||
		v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ReadOnly
}
