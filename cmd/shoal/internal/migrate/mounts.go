package migrate

import (
	"cmp"
	"errors"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// place is a folder or a file in a volume of the Pod. dir begins with a slash.
type place struct{ volume, dir string }

// below returns the path of name below dir, which is empty for dir itself. Both are absolute.
func below(name, dir string) (rest string, ok bool) {
	rest, ok = strings.CutPrefix(path.Clean(name)+"/", strings.TrimSuffix(path.Clean(dir), "/")+"/")
	return strings.Trim(rest, "/"), ok
}

func isBelow(name, dir string) bool {
	_, ok := below(name, dir)
	return ok
}

func (p place) contains(other place) bool {
	return p.volume == other.volume && p.volume != "" && isBelow(other.dir, p.dir)
}

func (p place) overlaps(other place) bool { return p.contains(other) || other.contains(p) }

// rootOf returns what a mount shows. With subPathExpr, it shows an unknown part of that.
func rootOf(mount corev1.VolumeMount) place {
	fixed, _, _ := strings.Cut(mount.SubPathExpr, "$")
	return place{mount.Name, path.Join("/", mount.SubPath, path.Dir(fixed))}
}

// pathOf returns the path at which a mount shows a place, or else the mount's own path.
func pathOf(mount corev1.VolumeMount, p place) string {
	if rest, ok := below(p.dir, rootOf(mount).dir); ok && mount.Name == p.volume {
		return path.Join(mount.MountPath, rest)
	}
	return mount.MountPath
}

var (
	errNoVolume    = errors.New("no volume is mounted there")
	errSubPathExpr = errors.New("a mount has subPathExpr, which is not read: write subPath")
)

// placeOf returns what a container sees at a path.
func placeOf(c *corev1.Container, name string) (p place, err error) {
	err, longest := errNoVolume, 0
	for _, v := range c.VolumeMounts {
		if rest, inside := below(name, v.MountPath); inside && path.IsAbs(name) && len(v.MountPath) > longest {
			p, err, longest = place{v.Name, path.Join(rootOf(v).dir, rest)}, nil, len(v.MountPath)
			if v.SubPathExpr != "" {
				err = errSubPathExpr
			}
		}
	}
	if err == nil && strings.ContainsAny(name, "*?[{") {
		err = errors.New("the path is a pattern")
	}
	return p, cmp.Or(needKnown("the path", name), err)
}

// places returns what a container sees at paths, as far as that is in a volume.
func (c *container) places(paths []string, volume string) (all []place) {
	for _, name := range paths {
		if p, _ := placeOf(c.Container, name); p.volume == volume {
			all = append(all, p)
		}
	}
	return all
}

func (c *container) names(p place) bool { return slices.Contains(c.places(c.paths, p.volume), p) }

// isNamed reports whether a container of the application names a place.
func (m *migration) isNamed(p place) bool {
	return slices.ContainsFunc(m.containers, func(c *container) bool { return !c.isInit && c.names(p) })
}

func (c *container) sees(p place) bool {
	return !c.isRemoved && slices.ContainsFunc(c.VolumeMounts, func(v corev1.VolumeMount) bool { return rootOf(v).overlaps(p) })
}

func (c *container) canWrite(p place) bool {
	return !c.isRemoved && slices.ContainsFunc(c.writable, func(v corev1.VolumeMount) bool { return rootOf(v).overlaps(p) })
}

// mayWrite is canWrite, except for a container that only reads, or is known to keep to other parts of the volume.
func (c *container) mayWrite(p place) bool {
	isOpaque := func(o call) bool {
		return c.isInit && !o.runs(onlyReads+changesFolders+installs+hubClients+copiesFiles)
	}
	named := c.places(c.paths, p.volume)
	isElsewhere := !c.hidesPaths && !slices.ContainsFunc(c.calls, isOpaque) && len(named) > 0 && !slices.ContainsFunc(named, p.overlaps)
	return c.canWrite(p) && !c.runsOnly(onlyReads) && !isElsewhere
}

// keepsVolume reports whether an init container prepares the folders of a place, and would fail at a claim.
func (c *container) keepsVolume(p place) bool {
	return c.isInit && c.mayWrite(p) && c.runsOnly(onlyReads+changesFolders)
}

func (m *model) mount(at, part string) corev1.VolumeMount {
	return corev1.VolumeMount{Name: m.volume, ReadOnly: true, MountPath: at, SubPath: part}
}

// mountInstead lets a container see the claim of a finding where it saw the finding's place.
func (m *migration) mountInstead(c *container, f *finding) {
	var mounts []corev1.VolumeMount
	for _, old := range c.changed.VolumeMounts {
		at := pathOf(old, f.at)
		switch seen, err := placeOf(c.Container, at); {
		case err != nil || !f.at.overlaps(rootOf(old)) || !f.at.contains(seen):
			mounts = append(mounts, old)
		case f.at.contains(rootOf(old)):
			part, _ := below(seen.dir, f.at.dir)
			mounts = append(mounts, f.model.mount(old.MountPath, path.Join(f.part, part)))
		default:
			if m.isEmptyDir(old.Name) {
				old.ReadOnly, old.RecursiveReadOnly = false, nil // or the runtime could not create the folder for the model
			}
			mounts = append(mounts, old, f.model.mount(at, f.part))
		}
	}
	c.changed.VolumeMounts = mounts
}

// withoutUnused returns the Pod without the removed containers, and the mounts and volumes that the claims replace.
func (m *migration) withoutUnused() *corev1.PodSpec {
	pod := m.pod.DeepCopy()
	for i, c := range containersOf(pod) {
		c.VolumeMounts = slices.DeleteFunc(c.VolumeMounts, func(v corev1.VolumeMount) bool {
			return m.isSpent(m.containers[i], v)
		})
	}
	pod.InitContainers = slices.DeleteFunc(pod.InitContainers, func(c corev1.Container) bool {
		return m.container(c.Name).isRemoved
	})
	pod.Volumes = slices.DeleteFunc(pod.Volumes, func(v corev1.Volume) bool {
		return isMounted(&m.template.Spec, v.Name) && !isMounted(pod, v.Name)
	})
	return pod
}

// isSpent reports whether a server needs nothing of a mount but a model in it. It names nothing else there, and
// no other container puts files there.
func (m *migration) isSpent(c *container, v corev1.VolumeMount) bool {
	root := rootOf(v)
	isOther := func(p place) bool { return m.findingAt(p) == nil }
	hasModel := func(f *finding) bool { return root.contains(f.at) && root != f.at }
	fills := func(o *container) bool { return o != c && o.canWrite(root) }
	return c.namesAllPaths() && v.SubPathExpr == "" && slices.ContainsFunc(m.found, hasModel) &&
		!slices.ContainsFunc(c.places(c.paths, v.Name), isOther) && !isBelow(hubCache(c.vars), v.MountPath) &&
		!slices.ContainsFunc(m.containers, fills)
}

// namesAllPaths reports whether a container runs only a known server, and all that the server is told is known.
func (c *container) namesAllPaths() bool {
	programs := slices.DeleteFunc(slices.Clone(c.calls), func(c call) bool { return c.runs(onlyReads) })
	return c.server != nil && len(programs) == 1 && !c.hidesPaths && !c.server.hidesOptions()
}

// findingAt returns the finding whose claim replaces a place, or nil.
func (m *migration) findingAt(p place) *finding {
	if i := slices.IndexFunc(m.found, func(f *finding) bool { return f.at.contains(p) }); i >= 0 {
		return m.found[i]
	}
	return nil
}

func overlapsAny(p place, findings []*finding) bool {
	return slices.ContainsFunc(findings, func(f *finding) bool { return f.at.overlaps(p) })
}
