package endpoint

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// release is a range of containerd's versions that find their folders of registry hosts in the same way.
type release int

const (
	containerd16 release = iota
	containerd17         // finds imports with a relative pattern (1.7.28)
	containerd20         // merges imports key by key
	containerd21         // pulls through the transfer service, which takes a list of folders for one name
	containerd22         // has a default for config_path
	containerd23         // migrates each file by itself, to format 4; the same in 2.4
)

// since returns the first version of the release. It is "" for the oldest release, and after the newest.
func (r release) since() string {
	return map[release]string{
		containerd17: "1.7", containerd20: "2.0", containerd21: "2.1", containerd22: DefaultSince, containerd23: "2.3",
	}[r]
}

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

// releaseOf returns the release of a version such as 1.7.27 or v2.1.4-k3s1.
func releaseOf(version string) (release, error) {
	var major, minor int
	if _, err := fmt.Sscanf(strings.TrimPrefix(version, "v"), "%d.%d", &major, &minor); err != nil || minor < 0 {
		return 0, fmt.Errorf("version %q of containerd: want MAJOR.MINOR, such as 2.1", version)
	}
	switch {
	case major < 2 && minor < 7:
		return containerd16, nil
	case major < 2:
		return containerd17, nil
	case major > 2 || minor >= 3:
		return containerd23, nil
	}
	return containerd20 + release(minor), nil
}

// likelyRelease returns the release to assume if the version of containerd is not known.
func (c Containerd) likelyRelease() release {
	if c.Found && c.Version <= containerd17.format() {
		return containerd17
	}
	if c.Version == containerd22.format() {
		return containerd22
	}
	return containerd23
}

// releases returns the releases that can read the configuration, oldest first.
func (c Containerd) releases() []release {
	var all []release
	for r := containerd16; r <= containerd23; r++ {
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

// Dirs returns the folders of registry hosts that containerd reads, in order. If its versions differ, it is the longest
// list, so that no version has a folder that the caller does not know of.
func (c Containerd) Dirs() []string {
	longest := c.settings(c.likelyRelease()).dirs(c.likelyRelease())
	for _, r := range c.releases() {
		if dirs := c.settings(r).dirs(r); len(dirs) > len(longest) {
			longest = dirs
		}
	}
	return longest
}

// Check reports whether a version of containerd, such as 2.1.4, reads the folder dir. If dir is "", it is the last one
// of Dirs. If version is "", it is the one that the format suggests. The sentence says what containerd does, or what has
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
	wanted := dir
	if all := c.Dirs(); dir == "" && len(all) > 0 {
		wanted = all[len(all)-1]
	}
	first, _, _ := strings.Cut(s.path, ":")
	if !filepath.IsAbs(first) {
		first = UsualDir
	}
	set := fmt.Sprintf("set config_path = %q in [plugins.%q.registry] and restart containerd", cmp.Or(dir, first), c.pluginName())
	const otherFile = "If containerd has another configuration, as with k3s, RKE2 and Talos, name it in " +
		"peer.containerd.configFile (--containerd-toml). " + otherRuntime
	switch {
	case slices.Contains(dirs, filepath.Clean(wanted)):
		return true, fmt.Sprintf("containerd reads %s (config_path in %s)", strings.Join(dirs, " and "), c.File)
	case !c.Found:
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
	case s.path == "":
		return false, fmt.Sprintf("%s does not set config_path: %s", c.File, set)
	case !s.local && strings.Contains(s.path, ":"):
		return false, fmt.Sprintf("config_path in %s has several folders, and containerd 2.1 and later then read none of them: "+
			"set use_local_image_pull = true in [plugins.%q], or %s", c.File, criImages, set)
	case dir == "":
		return false, fmt.Sprintf("Shoal cannot follow config_path = %q in %s: %s", s.path, c.File, set)
	}
	return false, fmt.Sprintf("containerd reads %s, not %s (config_path in %s): remove peer.containerd.configPath "+
		"(--containerd-config=%s), so that Shoal follows containerd", s.path, dir, c.File, Auto)
}

const otherRuntime = "On nodes without containerd, such as those with CRI-O, set peer.containerd.configure=false. " +
	"Volumes with models work in any case"

// Problem is a reason why containerd does not pull through the peer. Volumes are not affected.
type Problem struct {
	Reason  string // one word
	Message string // says what to do
	// Since and Before limit the problem to some versions of containerd, such as "2.1". "" means no limit.
	Since, Before string
}

// The reasons of problems.
const (
	ReasonConfig   = "ContainerdConfig"   // containerd does not read the folders
	ReasonHosts    = "ContainerdHosts"    // the peer cannot write to them, or cannot listen
	ReasonRegistry = "ContainerdRegistry" // the peer leaves some registries alone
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
