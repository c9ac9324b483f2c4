package migrate

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// check compares the Pod that would be printed with the one that was read, and records each difference as a doubt. Some
// container has to mount each new claim, and each container has to see at each path what it saw before.
func (m *migration) check(printed *corev1.PodSpec) {
	for _, now := range containersOf(printed) {
		c := m.container(now.Name)
		err := m.checkPaths(c, now)
		for _, f := range m.found {
			if c.sees(f.at) {
				err = cmp.Or(m.checkMounts(c, f), m.checkWrites(c, f), err)
			}
		}
		m.doubt(c, err, true)
	}
	for _, model := range m.models {
		if !isMounted(printed, model.volume) {
			m.note("no container would mount the claim %s", model.object.Name)
			m.isUncertain = true
		}
	}
}

func (m *migration) checkPaths(c *container, now *corev1.Container) error {
	paths := slices.Clone(c.paths)
	for _, v := range c.VolumeMounts {
		if !m.isSpent(c, v) {
			paths = append(paths, v.MountPath)
		}
		for _, f := range m.found {
			if rootOf(v).contains(f.at) {
				paths = append(paths, pathOf(v, f.at))
			}
		}
	}
	for _, name := range paths {
		want, err := placeOf(c.Container, name)
		if f := m.findingAt(want); f != nil && !c.keepsVolume(f.at) {
			rest, _ := below(want.dir, f.at.dir)
			want = place{f.model.volume, path.Join("/", f.part, rest)}
			if m.mayLack(f, rest) && !c.isModelPath(name) {
				return fmt.Errorf("it names %s, which the download may not have. If it has, give --remove-init=%s",
					name, f.downloader.Name)
			}
		}
		if got, _ := placeOf(now, name); err == nil && got != want {
			return fmt.Errorf("it would see something else at %s", name)
		}
	}
	for _, v := range now.VolumeMounts {
		outer, _ := placeOf(now, path.Dir(path.Clean(v.MountPath)))
		if slices.ContainsFunc(m.models, func(model *model) bool { return model.volume == outer.volume }) {
			return fmt.Errorf("its mount at %s would be inside a read-only claim. Mount it elsewhere", v.MountPath)
		}
	}
	return nil
}

func (c *container) isModelPath(name string) bool {
	return c.server != nil && c.server.resolve(c.server.model) == name
}

// mayLack reports whether a file below a download's folder may have another source, because the volume outlives the Pod.
func (m *migration) mayLack(f *finding, file string) bool {
	switch {
	case file == "" || f.downloader == nil || m.isEmptyDir(f.at.volume) || slices.Contains(m.RemoveInit, f.downloader.Name):
		return false
	case len(f.from.include) == 0: // weights are the model's, and so are files in a folder that is its own
		return !isModelFile(file) && (f.at.dir == "/" || path.Ext(file) == "")
	}
	return !slices.ContainsFunc(f.from.include, func(pattern string) bool {
		ok, _ := path.Match(pattern, path.Join(f.part, file))
		return ok
	})
}

// checkMounts returns an error if a container would depend on the old volume for files that nothing puts there.
func (m *migration) checkMounts(c *container, f *finding) error {
	isFilled := f.downloader == nil && m.Source == ""
	for _, v := range c.changed.VolumeMounts {
		switch {
		case isFilled || !rootOf(v).overlaps(f.at):
		case v.SubPathExpr != "":
			return errSubPathExpr
		case v.ReadOnly && f.downloader != nil:
			return fmt.Errorf("the model's folder cannot be created in its read-only mount %s. "+
				"Mount only that folder", v.MountPath)
		}
	}
	return nil
}

// isCacheVariable matches variables such as HF_HOME and TRITON_CACHE_DIR, which name folders that programs write to.
var isCacheVariable = regexp.MustCompile(`(^|_)(HOME|CACHE|TMPDIR|LOGS?|OLLAMA_MODELS)(_|$)`).MatchString

// checkWrites returns an error if a container may write to a place, where the claim would hide or refuse its files.
func (m *migration) checkWrites(c *container, f *finding) error {
	earlier := m.containers[:slices.Index(m.containers, c)]
	isOtherReader := func(o *container) bool { return o != c && !o.isInit && o.sees(f.at) }
	switch {
	case !c.mayWrite(f.at):
		return nil
	case c.keepsVolume(f.at):
		// It needs the folder itself if a removed container has created that.
		needsFolder := slices.ContainsFunc(earlier, func(o *container) bool { return o.isRemoved }) && f.at.dir != "/"
		namesFiles := func(p place) bool { return f.at.contains(p) && (p != f.at || needsFolder) }
		if !slices.ContainsFunc(c.places(c.paths, f.at.volume), namesFiles) {
			return nil
		}
	case c.isInit:
	case c.server != nil || c == f.reader || !slices.ContainsFunc(m.containers, isOtherReader):
		if !slices.ContainsFunc(c.places(c.pathsBesideServing(), f.at.volume), f.at.overlaps) {
			return nil
		}
	}
	advice := "If it only reads there, set readOnly in its mount"
	if c.isInit {
		advice += ". If it is not needed with the claim, give --remove-init=" + c.Name
	}
	return fmt.Errorf("it may write to the model's folder in the volume %s. %s", f.at.volume, advice)
}

// pathsBesideServing returns the paths that the application's container may write to: those of its hooks, caches and
// outputs, and of the commands beside its server. Without a known server, the last command counts as that.
func (c *container) pathsBesideServing() []string {
	paths := pathsIn(c.WorkingDir, c.Lifecycle.String())
	for name, value := range c.vars {
		if isCacheVariable(name) {
			paths = append(paths, value+"/file")
		}
	}
	for i, command := range c.calls {
		_, isServer := serverArguments(command.words)
		_, _, downloads := optionValue(command.words, "--download-dir --slot-save-path")
		fetches := hasOption(command.words, "-hf", "--hf-repo", "-mu", "--model-url") // llama.cpp, to the path of -m
		paths = append(paths, command.output, downloads+"/file")
		if fetches || !isServer && !command.runs(onlyReads) && (c.server != nil || i < len(c.calls)-1) {
			paths = append(append(paths, pathsIn(command.dir, command.text())...), command.dir+"/file")
		}
	}
	return slices.DeleteFunc(paths, func(name string) bool { return name == "/file" || !strings.HasPrefix(name, "/") })
}
