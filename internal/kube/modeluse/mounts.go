package modeluse

import (
	"fmt"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// files returns the subPath at which the volume of m shows only the model's files.
func (m Model) files() string {
	if client, ok := clients[m.Kind]; ok {
		return client.hub.Files(m.Name)
	}
	return ""
}

// RepeatsCache reports whether a mount only shows the files of a model that the container also has in a cache.
func RepeatsCache(m corev1.VolumeMount) bool {
	return path.Dir(m.MountPath) == plainFolder && m.SubPath != ""
}

// mountAtPath carries out the option path. The model replaces an emptyDir there, which many charts
// cannot leave out.
func (c *container) mountAtPath(m Model) error {
	around := c.mountAround(m.Path)
	switch {
	case around.Name == "" || IsClaimName(around.Name):
	case around.MountPath != m.Path:
		c.warn("sees %s at %s, which hides what its volume %s has there", m.Address(), m.Path, around.Name)
	case c.isEmptyDir(around.Name):
		c.unmount(m.Path)
		c.warn("sees %s at %s instead of its volume %s, and cannot write there: "+
			"remove that mount, and any download into it", m.Address(), m.Path, around.Name)
	}
	if err := c.checkMountsInside(m.Path); err != nil {
		return err
	}
	return c.mount(m.Path, path.Join(m.files(), m.Subfolder))
}

// checkMountsInside returns an error if a container could not start with a model at folder: the
// runtime cannot create a mount point in it. A subPath may be meant to replace one of its files.
func (c *container) checkMountsInside(folder string) error {
	for _, inner := range c.VolumeMounts {
		name, isInside := below(folder, inner.MountPath)
		switch {
		case !isInside || name == "":
		case inner.SubPath == "" || IsClaimName(inner.Name):
			return fmt.Errorf("the volume %s would be inside the read-only model at %s: move one of them",
				inner.Name, folder)
		default:
			c.warn("mounts its volume %s inside %s, so it starts only if the model has %s",
				inner.Name, folder, name)
		}
	}
	return nil
}

// below returns the path of name in folder, which is "" for the folder itself.
func below(folder, name string) (rest string, ok bool) {
	withSlash := func(at string) string { return strings.TrimSuffix(path.Join("/", at), "/") + "/" }
	rest, ok = strings.CutPrefix(withSlash(name), withSlash(folder))
	return strings.TrimSuffix(rest, "/"), ok
}

func (c *container) mount(at, subPath string) error {
	around := c.mountAround(at)
	switch taken := around.MountPath == at; {
	case taken && around.Name == c.volume && around.SubPath == subPath:
		return nil
	case taken && IsClaimName(around.Name):
		return fmt.Errorf("%s can show the model only once: join the two entries, or give each its own container or path", at)
	case taken:
		return fmt.Errorf("the volume %s is mounted at %s: remove that mount", around.Name, at)
	case IsClaimName(around.Name):
		return fmt.Errorf("%s would be inside the read-only model at %s: move one of them", at, around.MountPath)
	case c.isReadOnly(around): // the runtime could not create the folder
		return fmt.Errorf("%s would be in the read-only volume %s: remove that mount, or the variable that names it", at, around.Name)
	case around.Name != "":
		c.makeWritable(path.Dir(at))
	}
	c.addMount(at, subPath)
	return nil
}

func (c *container) addMount(at, subPath string) {
	mount := corev1.VolumeMount{Name: c.volume, MountPath: at, SubPath: subPath, ReadOnly: true}
	c.VolumeMounts = append(c.VolumeMounts, mount)
}

func (c *container) unmount(at string) {
	c.VolumeMounts = slices.DeleteFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool {
		return path.Clean(m.MountPath) == at
	})
}

// mountAround returns the innermost mount at or above a clean path. Its name is "" if there is none.
func (c *container) mountAround(at string) (around corev1.VolumeMount) {
	for _, m := range c.VolumeMounts {
		m.MountPath = path.Clean(m.MountPath)
		if strings.HasPrefix(at+"/", m.MountPath+"/") && len(m.MountPath) > len(around.MountPath) {
			around = m
		}
	}
	return around
}

func (c *container) isReadOnly(m corev1.VolumeMount) bool {
	return m.ReadOnly || slices.ContainsFunc(c.pod.Volumes, func(v corev1.Volume) bool {
		return v.Name == m.Name && (v.Image != nil || v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ReadOnly)
	})
}

func (c *container) isEmptyDir(volume string) bool {
	return slices.ContainsFunc(c.pod.Volumes, func(v corev1.Volume) bool {
		return v.Name == volume && v.EmptyDir != nil
	})
}
