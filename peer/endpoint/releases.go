package endpoint

import (
	"cmp"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
)

// release is a range of containerd's versions that find their folders of registry hosts in the same way.
type release int

const (
	containerd16  release = iota
	containerd17          // finds imports with a relative pattern (1.7.28)
	containerd20          // merges imports key by key
	containerd21          // pulls through the transfer service, which takes a list of folders for one name
	containerd22          // has a default for config_path
	containerd23          // migrates each file by itself, to format 4
	containerd239         // has default imports
	containerd24          // the same as 2.3
	containerd244         // the same as 2.3.9

	newestRelease = containerd244
)

// since returns the first version of the release. It is "" for the oldest release, and after the newest.
func (r release) since() string {
	return map[release]string{
		containerd17: "1.7", containerd20: "2.0", containerd21: "2.1", containerd22: DefaultSince, containerd23: "2.3",
		containerd239: "2.3.9", containerd24: "2.4", containerd244: "2.4.4",
	}[r]
}

// hasDefaultImports reports whether the release reads defaultImports. Those from 2.2 name them in their default
// configuration, but read them only if the file does so too.
func (r release) hasDefaultImports() bool { return r == containerd239 || r >= containerd244 }

// format returns the newest format of the configuration that the release reads.
func (r release) format() int64 {
	switch {
	case r >= containerd23:
		return 4
	case r >= containerd20:
		return 3
	}
	return 2
}

// releaseOf returns the release of a version such as 1.7.27 or v2.1.4-k3s1. 2.4 stands for its newest patch release.
func releaseOf(version string) (release, error) {
	numbers, ok := numbersOf(version, math.MaxInt)
	if !ok {
		return 0, fmt.Errorf("version %q of containerd: want MAJOR.MINOR.PATCH, such as 2.4.4", version)
	}
	r := newestRelease
	for ; r > containerd16; r-- {
		if since, _ := numbersOf(r.since(), 0); slices.Compare(numbers, since) >= 0 {
			break
		}
	}
	return r, nil
}

// numbersOf returns the three numbers of a version. patch is the third one of a version that has only two.
func numbersOf(version string, patch int) (numbers []int, ok bool) {
	var major, minor int
	count, _ := fmt.Sscanf(strings.TrimPrefix(version, "v"), "%d.%d.%d", &major, &minor, &patch)
	return []int{major, minor, patch}, count >= 2 && minor >= 0
}

// likelyRelease returns the release to assume if the version of containerd is not known.
func (c Containerd) likelyRelease() release {
	if c.Found && c.Version <= containerd17.format() {
		return containerd17
	}
	if c.Version == containerd22.format() {
		return containerd22
	}
	return newestRelease
}

// releases returns the releases that can read the configuration, oldest first.
func (c Containerd) releases() []release {
	var all []release
	for r := containerd16; r <= newestRelease; r++ {
		if r.format() >= c.Version {
			all = append(all, r)
		}
	}
	return all
}

const (
	// DefaultSince is the first version of containerd that has a default for config_path.
	DefaultSince = "2.2"
	// UsualDir is the first folder of that default.
	UsualDir = "/etc/containerd/certs.d"

	dockerDir = "/etc/docker/certs.d" // the second one
)

// dirs returns the folders of registry hosts that a release reads, in order.
func (s pullSettings) dirs(r release) []string {
	path := s.path
	if path == "" && r >= containerd22 {
		path = UsualDir + ":" + dockerDir
	}
	if s.disabled || s.old || !s.local && strings.Contains(path, ":") {
		return nil
	}
	var dirs []string
	for _, dir := range filepath.SplitList(path) {
		if filepath.IsAbs(dir) { // the working directory of containerd is not known
			dirs = append(dirs, filepath.Clean(dir))
		}
	}
	return dirs
}

// Dirs returns the folders of registry hosts that any version of containerd reads, as far as Shoal writes to them.
func (c Containerd) Dirs() []string { return slices.Concat(c.paths()...) }

// paths returns the lists of folders that versions of containerd read, each in containerd's order. The longest list comes
// first, so that a new folder hides none that another version reads. The others share no folder with an earlier one.
// For example, a file in conf.d may move config_path for only the newest versions.
func (c Containerd) paths() (paths [][]string) {
	longest := c.settings(c.likelyRelease()).dirs(c.likelyRelease())
	for _, r := range c.releases() {
		if dirs := c.settings(r).dirs(r); len(dirs) > len(longest) {
			longest = dirs
		}
	}
	add := func(dirs []string) {
		known := slices.Concat(paths...)
		if len(dirs) > 0 && !slices.ContainsFunc(dirs, func(dir string) bool { return slices.Contains(known, dir) }) {
			paths = append(paths, dirs)
		}
	}
	add(longest)
	for _, r := range slices.Backward(c.releases()) {
		add(c.settings(r).dirs(r))
	}
	return paths
}

// Check reports whether a version of containerd, such as 2.1.4, reads the folder dir. If dir is "", it is the one in which
// Shoal would create folders. If version is "", it is the one that the format suggests. The sentence says what containerd does, or what has
// to be changed.
func (c Containerd) Check(dir, version string) (reads bool, sentence string, err error) {
	r := c.likelyRelease()
	if version != "" {
		if r, err = releaseOf(version); err != nil {
			return false, "", err
		}
	}
	reads, sentence = c.check(dir, r)
	return reads, sentence, nil
}

func (c Containerd) check(dir string, r release) (reads bool, sentence string) {
	s := c.settings(r)
	dirs := s.dirs(r)
	reads = slices.Contains(dirs, filepath.Clean(dir))
	if dir == "" {
		reads = slices.ContainsFunc(c.paths(), func(path []string) bool { return slices.Contains(dirs, path[len(path)-1]) })
	}
	first, _, _ := strings.Cut(s.path, ":")
	if !filepath.IsAbs(first) {
		first = UsualDir
	}
	set := fmt.Sprintf("set config_path = %q in [plugins.%q.registry] and restart containerd", cmp.Or(dir, first), c.pluginName())
	const otherFile = "If containerd has another configuration, as with k3s, RKE2 and Talos, name it in " +
		"peer.containerd.configFile (--containerd-toml). " + otherRuntime
	switch {
	case reads:
		return true, fmt.Sprintf("containerd reads %s (config_path in %s)", strings.Join(dirs, " and "), s.file)
	case !c.Found && s.path == "":
		return false, fmt.Sprintf("%s does not exist: create it with version = 3, %s. %s", c.File, set, otherFile)
	case s.disabled:
		return false, fmt.Sprintf("%s disables the plugin cri, so Kubernetes does not use this containerd. %s", c.File, otherFile)
	case s.old:
		return false, fmt.Sprintf("%s sets registry.mirrors or TLS settings in registry.configs, with which containerd "+
			"ignores hosts.toml files: move them to such files, %s", c.File, set)
	case c.Version == 1 && r >= containerd20 && s.path == "":
		return false, fmt.Sprintf("%s has no version, so containerd 2 may ignore its settings for registries: "+
			"convert it to version = 3, set config_path = %q in [plugins.%q.registry] and restart containerd", c.File, cmp.Or(dir, first), criImages)
	case s.path == "" && r == containerd16 && c.settings(containerd17).path != "":
		return false, fmt.Sprintf("containerd 1.6 ignores relative patterns in the imports of %s: make them absolute, "+
			"and restart containerd", c.File)
	case s.path == "" && s.droppedBy != "":
		return false, fmt.Sprintf("%s imports %s, which replaces the table with config_path before containerd 2.0: in that file, %s",
			c.File, s.droppedBy, set)
	case s.path == "" && !r.hasDefaultImports() && c.settings(newestRelease).path != "" && c.settings(containerd24).path == "":
		return false, fmt.Sprintf("containerd reads %s by default only from 2.3.9 and 2.4.4: add imports = [%q] at the top of %s, "+
			"and restart containerd", c.settings(newestRelease).file, defaultImports, c.File)
	case s.path == "":
		return false, fmt.Sprintf("%s does not set config_path: %s", s.file, set)
	case !s.local && strings.Contains(s.path, ":"):
		return false, fmt.Sprintf("config_path in %s has several folders, and containerd 2.1 and later then read none of them: "+
			"set use_local_image_pull = true in [plugins.%q], or %s", s.file, criImages, set)
	case dir == "":
		return false, fmt.Sprintf("Shoal cannot follow config_path = %q in %s: %s", s.path, s.file, set)
	}
	return false, fmt.Sprintf("containerd reads %s, not %s (config_path in %s): remove peer.containerd.configPath "+
		"(--containerd-config=%s), so that Shoal follows containerd", s.path, dir, s.file, Auto)
}

const otherRuntime = "On nodes without containerd, such as those with CRI-O, set peer.containerd.configure=false. " +
	"Volumes with models work in any case"

// Problem is a reason why containerd does not pull through the peer. Volumes are not affected.
type Problem struct {
	Reason  string // one word
	Message string // says what to do
	// Since and Before limit the problem to some versions of containerd, such as "2.1" or "2.4.4". "" means no limit.
	Since, Before string
	// folders limits it to some registries. It has the names of their folders, separated by slashes.
	folders string
}

// Bypasses reports whether containerd pulls from a registry without the peer. A problem that only
// some versions of containerd have does not count, because the peer does not know the version.
func (p Problem) Bypasses(registry string) bool {
	isNamed := slices.ContainsFunc(strings.Split(p.folders, "/"), func(name string) bool {
		return slices.Contains(folderNames(registry), name)
	})
	return p.Since+p.Before == "" && (p.folders == "" || isNamed)
}

// The reasons of problems.
const (
	ReasonConfig   = "ContainerdConfig"   // containerd does not read the folders
	ReasonHosts    = "ContainerdHosts"    // the peer cannot write to them, or cannot listen
	ReasonRegistry = "ContainerdRegistry" // the peer leaves some registries alone
	ReasonToken    = "ContainerdToken"    // containerd gets no token for the endpoint
)

// Problems returns why versions of containerd do not read the folder dir, as in Check.
func (c Containerd) Problems(dir string) []Problem {
	var problems []Problem
	previous := ""
	for i, r := range c.releases() {
		reads, sentence := c.check(dir, r)
		if !reads {
			if sentence != previous {
				problems = append(problems, Problem{Reason: ReasonConfig, Message: sentence})
				if i > 0 {
					problems[len(problems)-1].Since = r.since()
				}
			}
			problems[len(problems)-1].Before = (r + 1).since()
		}
		previous = sentence
	}
	return problems
}
