package migrate

import (
	"context"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// place is a folder in a volume of the Pod. dir begins with a slash.
type place struct{ volume, dir string }

// below returns the path of name below dir, which is empty for dir itself. Both are absolute.
func below(name, dir string) (rest string, ok bool) {
	rest, ok = strings.CutPrefix(path.Clean(name)+"/", strings.TrimSuffix(path.Clean(dir), "/")+"/")
	return strings.Trim(rest, "/"), ok
}

func (p place) overlaps(other place) bool {
	_, inside := below(p.dir, other.dir)
	_, outside := below(other.dir, p.dir)
	return p.volume == other.volume && (inside || outside)
}

func rootOf(mount corev1.VolumeMount) place { return place{mount.Name, path.Join("/", mount.SubPath)} }

// placeOf returns what a container sees at a path, if that is in a volume.
func placeOf(c *corev1.Container, name string) (p place, ok bool) {
	var mount corev1.VolumeMount
	for _, v := range c.VolumeMounts {
		if rest, inside := below(name, v.MountPath); inside && path.IsAbs(name) && len(v.MountPath) > len(mount.MountPath) {
			p, mount = place{v.Name, path.Join(rootOf(v).dir, rest)}, v
		}
	}
	return p, mount.Name != "" && mount.SubPathExpr == ""
}

func (p place) isSeenBy(c *corev1.Container) bool {
	return slices.ContainsFunc(c.VolumeMounts, func(v corev1.VolumeMount) bool { return rootOf(v).overlaps(p) })
}

var absolutePath = regexp.MustCompile(`(?:^|[\s"'=:,])(/[^\s"',;:&|)]*)`)

// namedPlaces returns the places whose paths are in the command line or the environment of a container.
func namedPlaces(c *corev1.Container) (all []place) {
	texts := slices.Concat(c.Command, c.Args, []string{c.WorkingDir})
	for _, e := range c.Env {
		texts = append(texts, e.Value)
	}
	for _, found := range absolutePath.FindAllStringSubmatch(strings.Join(texts, " "), maxCalls) {
		if p, ok := placeOf(c, found[1]); ok {
			all = append(all, p)
		}
	}
	return all
}

// isNamed reports whether a container of the application names a place.
func (m *migration) isNamed(p place) bool {
	return slices.ContainsFunc(m.pod.Containers, func(c corev1.Container) bool { return slices.Contains(namedPlaces(&c), p) })
}

// mountInstead lets all containers see a model in a place. part is the folder of the model that they see there.
func (m *migration) mountInstead(ctx context.Context, p place, model *model, part string) error {
	m.replaced = append(m.replaced, p)
	for _, c := range m.containers() {
		if m.isInit(c) && !m.readsOnly(c, p) {
			continue // it may fill the old volume, and would fail at a claim
		}
		served, err := m.servedModel(ctx, c)
		if err := m.noteIfUnclear("the container "+c.Name, err); err != nil {
			return err
		}
		var mounts []corev1.VolumeMount
		for _, old := range c.VolumeMounts {
			mounts = append(mounts, m.replaceMount(c, old, p, model.mount(part), served != nil)...)
		}
		if reflect.DeepEqual(mounts, c.VolumeMounts) {
			continue
		}
		if c.VolumeMounts = mounts; model.hubName != "" {
			c.Env = slices.DeleteFunc(c.Env, func(e corev1.EnvVar) bool { return e.Name == "HF_HUB_OFFLINE" })
			c.Env = append(c.Env, corev1.EnvVar{Name: "HF_HUB_OFFLINE", Value: "1"}) // the library would write to its cache
		}
	}
	return nil
}

func (m *model) mount(part string) corev1.VolumeMount {
	return corev1.VolumeMount{Name: m.volume, ReadOnly: true, SubPath: part}
}

func (m *migration) isInit(c *corev1.Container) bool {
	return c.RestartPolicy == nil && slices.ContainsFunc(m.pod.InitContainers, func(init corev1.Container) bool { return init.Name == c.Name })
}

// readsOnly reports whether a container cannot write to a place.
func (m *migration) readsOnly(c *corev1.Container, p place) bool {
	return !slices.ContainsFunc(c.VolumeMounts, func(v corev1.VolumeMount) bool { return !v.ReadOnly && rootOf(v).overlaps(p) })
}

// replaceMount returns the mounts that replace old, so that the container sees model at p.
func (m *migration) replaceMount(c *corev1.Container, old corev1.VolumeMount, p place, model corev1.VolumeMount, isServer bool) []corev1.VolumeMount {
	root := rootOf(old)
	if !root.overlaps(p) || old.SubPathExpr != "" {
		return []corev1.VolumeMount{old}
	}
	if rest, isPart := below(root.dir, p.dir); isPart {
		if !old.ReadOnly && !isServer {
			m.note("the container %s can no longer write to %s", c.Name, old.MountPath)
		}
		model.MountPath, model.SubPath = old.MountPath, path.Join(model.SubPath, rest)
		return []corev1.VolumeMount{model}
	}
	rest, _ := below(p.dir, root.dir)
	model.MountPath = path.Join(old.MountPath, rest)
	isOther := func(named place) bool {
		_, inModel := below(named.dir, p.dir)
		return named.volume == p.volume && !inModel
	}
	v := m.volume(old.Name)
	isEmpty := v != nil && v.EmptyDir != nil
	switch isFilled := slices.ContainsFunc(m.containers(), func(o *corev1.Container) bool { return o != c && !m.readsOnly(o, root) }); {
	case isServer && !isFilled && !slices.ContainsFunc(namedPlaces(c), isOther):
		return []corev1.VolumeMount{model} // it needs nothing else of the volume
	case isEmpty:
		old.ReadOnly, old.RecursiveReadOnly = false, nil // or the runtime could not create the folder for the model
	}
	return []corev1.VolumeMount{old, model}
}
