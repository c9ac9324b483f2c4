package endpoint

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
)

// Containerd is what containerd's configuration says about registry hosts. Versions of containerd read the same files
// differently. Path, Set and Old are for the version that the format suggests; Check has the answer for each version.
type Containerd struct {
	File    string // the configuration file
	Found   bool   // the file exists; otherwise containerd uses its defaults
	Version int64  // of the file's format: up to 2 for containerd 1, 3 from 2.0, 4 from 2.3
	// Path is config_path, a list separated by colons. If it is not set (Set is false), containerd uses its default.
	Path string
	Set  bool
	// Old means that registry.mirrors is set, or TLS settings in registry.configs. containerd refuses config_path
	// together with them.
	Old bool

	files *[]configFile // in the order in which containerd merges them; a pointer keeps Containerd comparable
}

// configFile is the configuration file, or a file that it imports.
type configFile struct {
	name   string
	format int64
	toml   map[string]any
	// byRelativePattern means that a pattern such as conf.d/*.toml has led to the file.
	byRelativePattern bool
}

// The names of the plugin that pulls images for Kubernetes, in the formats 1, 2, and from 3.
const (
	criShort  = "cri"
	criPlugin = "io.containerd.grpc.v1.cri"
	criImages = "io.containerd.cri.v1.images"
)

// newestFormat is the last version of the format that was compared with containerd's source (2.4).
const newestFormat = 4

// ReadContainerd reads containerd's configuration, usually /etc/containerd/config.toml, and the files that it imports.
func ReadContainerd(file string) (Containerd, error) { return ReadContainerdAt("", file) }

// ReadContainerdAt is ReadContainerd for a node whose file system is mounted at root.
func ReadContainerdAt(root, file string) (Containerd, error) {
	c := Containerd{File: file}
	files, err := readConfigFiles(nodeRoot(root), file)
	if len(files) == 0 && errors.Is(err, fs.ErrNotExist) {
		return c, nil
	}
	if err != nil {
		return c, err
	}
	c.Found, c.Version, c.files = true, files[0].format, &files
	if c.Version < 1 || c.Version > newestFormat {
		return c, fmt.Errorf("%s: version %d of the format is not known (want 1 to %d)", file, c.Version, newestFormat)
	}
	s := c.settings(c.likelyRelease())
	c.Path, c.Set, c.Old = s.path, s.set, s.old
	return c, nil
}

// readConfigFiles reads a file, then its imports, then their imports (containerd, LoadConfig). With an error, it returns
// the files before the error.
func readConfigFiles(root nodeRoot, file string) ([]configFile, error) {
	var files []configFile
	for pending := []configFile{{name: file}}; len(pending) > 0; pending = pending[1:] {
		name, relative := pending[0].name, pending[0].byRelativePattern
		if slices.ContainsFunc(files, func(f configFile) bool { return f.name == name }) {
			continue
		}
		raw, err := root.readFile(name)
		if err != nil {
			return files, err
		}
		parsed, err := parseTOML(string(raw))
		if err != nil {
			return files, fmt.Errorf("%s: %w", name, err)
		}
		format, _ := parsed["version"].(int64)
		files = append(files, configFile{name: name, format: max(format, 1), toml: parsed, byRelativePattern: relative})
		for _, pattern := range stringList(parsed["imports"]) {
			byPattern := relative || !filepath.IsAbs(pattern) && strings.Contains(pattern, "*")
			if !filepath.IsAbs(pattern) {
				pattern = filepath.Join(filepath.Dir(name), pattern)
			}
			imported := []string{filepath.Clean(pattern)}
			if strings.Contains(pattern, "*") {
				if imported, err = root.glob(imported[0]); err != nil {
					return files, fmt.Errorf("%s: imports %q: %w", name, pattern, err)
				}
			}
			for _, name := range imported {
				pending = append(pending, configFile{name: name, byRelativePattern: byPattern})
			}
		}
	}
	return files, nil
}

// pullSettings is what one release of containerd makes of the configuration.
type pullSettings struct {
	path      string // config_path
	set       bool   // config_path is set, perhaps to ""
	old       bool   // see Containerd.Old
	local     bool   // the plugin pulls by itself, and not through the transfer service
	disabled  bool   // the plugin is switched off
	droppedBy string // the imported file that has replaced the table with config_path
}

// settings merges the files as a release of containerd does.
func (c Containerd) settings(r release) pullSettings {
	var s pullSettings
	if c.files == nil {
		return s
	}
	s.disabled = slices.ContainsFunc(*c.files, configFile.disablesCRI)
	merged := map[string]any{}
	for _, f := range c.filesFor(r) {
		if r >= containerd20 {
			mergeTables(merged, f.imagesTable(r))
			continue
		}
		// In containerd 1, a file replaces the whole table of a plugin.
		if next := table(f.toml, "plugins", c.pluginName()); next != nil {
			if path, _ := table(merged, "registry")["config_path"].(string); path != "" {
				s.droppedBy = f.name
			}
			merged = next
		}
	}
	registry := table(merged, "registry")
	s.path, s.set = registry["config_path"].(string)
	s.old = len(table(registry, "mirrors")) > 0
	for host := range table(registry, "configs") {
		s.old = s.old || r < containerd20 && table(registry, "configs", host, "tls") != nil
	}
	s.local = r < containerd21 || pullsLocally(merged)
	return s
}

// filesFor returns the files in the form in which a release migrates them. containerd 2.0 to 2.2 merge them first, and
// take the last format above 1 for the whole.
func (c Containerd) filesFor(r release) []configFile {
	if r == containerd16 {
		return slices.DeleteFunc(slices.Clone(*c.files), func(f configFile) bool { return f.byRelativePattern })
	}
	if r < containerd20 || r > containerd22 {
		return *c.files
	}
	whole := configFile{name: c.File, format: r.format(), toml: map[string]any{}}
	for _, f := range *c.files {
		mergeTables(whole.toml, f.toml)
		if f.format > 1 {
			whole.format = f.format
		}
	}
	return []configFile{whole}
}

func (f configFile) disablesCRI() bool {
	disabled := stringList(f.toml["disabled_plugins"])
	return slices.Contains(disabled, criShort) || slices.Contains(disabled, criPlugin)
}

// imagesTable returns the file's settings for pulls, after containerd 2 has migrated them from earlier formats.
func (f configFile) imagesTable(r release) map[string]any {
	images := map[string]any{}
	mergeTables(images, table(f.toml, "plugins", criImages))
	if f.format >= r.format() {
		return images
	}
	old := table(f.toml, "plugins", criPlugin)
	if old == nil && f.format == 1 {
		old = table(f.toml, "plugins", criShort)
	}
	migrate := func(from map[string]any, keys ...string) {
		for _, key := range keys {
			if value, ok := from[key]; ok {
				images[key] = value
			}
		}
	}
	migrate(old, "registry", "max_concurrent_downloads", "image_pull_with_sync_fs")
	if table(old, "containerd", "runtimes") != nil { // without it, containerd's migrateConfig returns early
		migrate(table(old, "containerd"), "disable_snapshot_annotations", "discard_unpacked_layers")
	}
	return images
}

// pullsLocally reports whether the settings keep containerd from using its transfer service (containerd,
// CheckLocalImagePullConfigs).
func pullsLocally(images map[string]any) bool {
	for _, key := range []string{"use_local_image_pull", "discard_unpacked_layers", "image_pull_with_sync_fs"} {
		if on, _ := images[key].(bool); on {
			return true
		}
	}
	for _, key := range []string{"mirrors", "configs", "auths"} {
		if len(table(images, "registry", key)) > 0 {
			return true
		}
	}
	if off, ok := images["disable_snapshot_annotations"].(bool); ok && !off {
		return true
	}
	downloads, ok := images["max_concurrent_downloads"].(int64)
	return ok && downloads != 3
}

// pluginName returns the name of the plugin's table in the format of the configuration.
func (c Containerd) pluginName() string {
	switch c.Version {
	case 1:
		return criShort
	case 2:
		return criPlugin
	}
	return criImages
}

// mergeTables copies the values of `from` into `to`, also those of the tables in it. `to` shares no table with `from`.
func mergeTables(to, from map[string]any) {
	for key, value := range from {
		inner, ok := value.(map[string]any)
		if !ok {
			to[key] = value
			continue
		}
		if table(to, key) == nil {
			to[key] = map[string]any{}
		}
		mergeTables(table(to, key), inner)
	}
}

// table returns the table with this path, or nil if there is none.
func table(in map[string]any, path ...string) map[string]any {
	for _, name := range path {
		in, _ = in[name].(map[string]any)
	}
	return in
}

// stringList returns the strings in an array.
func stringList(value any) []string {
	array, _ := value.([]any)
	var list []string
	for _, element := range array {
		if s, ok := element.(string); ok {
			list = append(list, s)
		}
	}
	return list
}
