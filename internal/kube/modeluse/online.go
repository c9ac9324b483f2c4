package modeluse

import (
	"cmp"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

const (
	offlineVariable = "HF_HUB_OFFLINE"
	// downloadsVolume takes what online clients download. Other Pods do not get it: an emptyDir holds up kubectl drain.
	downloadsVolume = "shoal-hub-downloads"
)

// isTrue reads the value of a variable as huggingface_hub does.
func isTrue(value string) bool {
	return slices.Contains([]string{"1", "ON", "YES", "TRUE"}, strings.ToUpper(value))
}

// setsOnline reports whether the container's variables say that its clients are online.
func (c *container) setsOnline() bool {
	v := c.variable(offlineVariable)
	return v != nil && v.ValueFrom == nil && !isTrue(v.Value)
}

// configure sets the variables that a client needs besides the folder of its cache.
func (c *container) configure(client client) {
	for _, v := range client.settings {
		if !c.online || !strings.HasSuffix(v.Name, "_OFFLINE") {
			c.set(v.Name, v.Value)
		}
	}
	if c.online && !c.setsOnline() {
		c.set(offlineVariable, "0") // the image may say 1
	}
}

// openCache lets all users write to the folders above a model, from its parent up to the cache.
func (c *container) openCache(cache, parent string) {
	if home := path.Clean(c.value("HF_HOME")); strings.HasPrefix(cache, home+"/") {
		c.makeWritable(home) // a login stores its token there
	}
	c.makeWritable(cache)
	c.makeWritable(parent)
}

// keepHomeWritable looks after the HF_HOME of an offline container, if that has the cache and is in no volume. Programs
// write the code of models there. An emptyDir would hide what the image has, so only a temporary folder gets one.
func (c *container) keepHomeWritable(cache string) {
	home := c.value("HF_HOME")
	if _, hasCache := below(home, cache); !path.IsAbs(home) || !hasCache || c.mountAround(path.Clean(home)).Name != "" {
		return
	}
	switch home = path.Clean(home); {
	case strings.HasPrefix(home, "/tmp/") || strings.HasPrefix(home, "/var/tmp/"):
		c.makeWritable(home)
	case c.isNotRoot():
		c.warn("can write to its HF_HOME only if the image has that folder: mount a volume there")
	}
}

// isNotRoot reports whether the Pod's spec says that the container runs as another user.
func (c *container) isNotRoot() bool {
	own, ofPod := cmp.Or(c.SecurityContext, &corev1.SecurityContext{}), cmp.Or(c.pod.SecurityContext, &corev1.PodSecurityContext{})
	return *cmp.Or(own.RunAsNonRoot, ofPod.RunAsNonRoot, new(false)) || *cmp.Or(own.RunAsUser, ofPod.RunAsUser, new(int64)) != 0
}

// makeWritable mounts a folder as a subPath of the volume that it is in, or else of an emptyDir. The kubelet creates
// a subPath with the mode of its volume. The runtime would create the parents of a mount for root alone.
func (c *container) makeWritable(folder string) {
	m := c.mountAround(folder)
	rest := strings.TrimPrefix(folder, m.MountPath)
	switch {
	case rest == "" || c.isReadOnly(m):
		return
	case m.Name == "":
		if !slices.ContainsFunc(c.pod.Volumes, func(v corev1.Volume) bool { return v.Name == downloadsVolume }) {
			empty := corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}
			c.pod.Volumes = append(c.pod.Volumes, corev1.Volume{Name: downloadsVolume, VolumeSource: empty})
		}
		m = corev1.VolumeMount{Name: downloadsVolume, SubPath: c.Name} // containers may run as different users
	default:
		c.makeWritable(path.Dir(folder))
	}
	if m.SubPathExpr != "" {
		m.SubPathExpr = path.Join(m.SubPathExpr, rest)
	} else {
		m.SubPath = path.Join(".", m.SubPath, rest)
	}
	m.MountPath = folder
	c.VolumeMounts = append(c.VolumeMounts, m)
}
