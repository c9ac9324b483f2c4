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
	// byDefault means that defaultImports has led to the file.
	byDefault bool
}

// defaultImports is what some releases import if the configuration has no imports, or does not exist. It does not depend
// on where the configuration is (containerd, docs/man/containerd-config.toml.5.md and LoadConfigWithPlugins).
const defaultImports = "/etc/containerd/conf.d/*.toml"

// The names of the plugin that pulls images for Kubernetes, in the formats 1, 2, and from 3.
const (
	criShort  = "cri"
	criPlugin = "io.containerd.grpc.v1.cri"
	criImages = "io.containerd.cri.v1.images"
)

// newestFormat is the last version of the format that was compared with containerd's source (2.4).
const newestFormat = 4

// ReadContainerdAt reads containerd's configuration, usually /etc/containerd/config.toml, and the
// files that it imports. root is where the node's file system is mounted, or "".
func ReadContainerdAt(root, file string) (Containerd, error) {
	c := Containerd{File: file}
	files, err := readConfigFiles(nodeRoot(root), nil, []configFile{{name: file}})
	if isMissing := len(files) == 0 && errors.Is(err, fs.ErrNotExist); err != nil && !isMissing {
		return c, err
	}
	if c.Found = len(files) > 0; c.Found {
		c.Version = files[0].format
	}
	if c.Version > newestFormat {
		return c, fmt.Errorf("%s: version %d of the format is not known (want 1 to %d)", file, c.Version, newestFormat)
	}
	if !c.Found || files[0].toml["imports"] == nil {
		// An error here is none of a running containerd: it either ignores these files, or would not have started.
		dropIns, _ := configFile{byDefault: true}.importsOf(nodeRoot(root), defaultImports)
		files, _ = readConfigFiles(nodeRoot(root), files, dropIns)
	}
	c.files = &files
	s := c.settings(c.likelyRelease())
	c.Path, c.Set, c.Old = s.path, s.set, s.old
	return c, nil
}

// readConfigFiles appends the pending files to `files`, then their imports, then their imports (containerd, LoadConfig).
// With an error, it returns the files before the error.
func readConfigFiles(root nodeRoot, files, pending []configFile) ([]configFile, error) {
	for ; len(pending) > 0; pending = pending[1:] {
		f := pending[0]
		if slices.ContainsFunc(files, func(other configFile) bool { return other.name == f.name }) {
			continue
		}
		raw, err := root.readFile(f.name)
		if err != nil {
			return files, err
		}
		if f.toml, err = parseTOML(string(raw)); err != nil {
			return files, fmt.Errorf("%s: %w", f.name, err)
		}
		format, _ := f.toml["version"].(int64)
		f.format = max(format, 1)
		files = append(files, f)
		for _, pattern := range stringList(f.toml["imports"]) {
			imported, err := f.importsOf(root, pattern)
			if err != nil {
				return files, fmt.Errorf("%s: imports %q: %w", f.name, pattern, err)
			}
			pending = append(pending, imported...)
		}
	}
	return files, nil
}

// importsOf returns the files that one of the file's imports names, without their content.
func (f configFile) importsOf(root nodeRoot, pattern string) (imported []configFile, err error) {
	isPattern := strings.Contains(pattern, "*")
	byRelativePattern := f.byRelativePattern || (isPattern && !filepath.IsAbs(pattern))
	if !filepath.IsAbs(pattern) {
		pattern = filepath.Join(filepath.Dir(f.name), pattern)
	}
	names := []string{filepath.Clean(pattern)}
	if isPattern {
		names, err = root.glob(names[0])
	}
	for _, name := range names {
		imported = append(imported, configFile{name: name, byRelativePattern: byRelativePattern, byDefault: f.byDefault})
	}
	return imported, err
}

// pullSettings is what one release of containerd makes of the configuration.
type pullSettings struct {
	path      string // config_path
	file      string // the last file that has config_path, or else the configuration file
	set       bool   // config_path is set, perhaps to ""
	old       bool   // see Containerd.Old
	local     bool   // the plugin pulls by itself, and not through the transfer service
	disabled  bool   // the plugin is switched off
	droppedBy string // the imported file that has replaced the table with config_path
}

// settings merges the files as a release of containerd does.
func (c Containerd) settings(r release) pullSettings {
	files := c.filesFor(r)
	s := pullSettings{file: c.File, disabled: slices.ContainsFunc(files, configFile.disablesCRI)}
	for _, f := range files {
		if f.setsConfigPath() {
			s.file = f.name
		}
	}
	if r >= containerd20 && r <= containerd22 {
		files = []configFile{mergeFirst(files)}
	}
	merged := map[string]any{}
	for _, f := range files {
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

// filesFor returns the files that a release reads.
func (c Containerd) filesFor(r release) []configFile {
	if c.files == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(*c.files), func(f configFile) bool {
		return (f.byRelativePattern && r == containerd16) || (f.byDefault && !r.hasDefaultImports())
	})
}

// mergeFirst returns the files as one, as containerd 2.0 to 2.2 migrate them. They give the plugin its long name in each
// file of format 1, and take the last format above 1 for the whole.
func mergeFirst(files []configFile) configFile {
	whole := configFile{format: containerd20.format(), toml: map[string]any{}}
	for _, f := range files {
		mergeTables(whole.toml, f.toml)
		if f.format > 1 {
			whole.format = f.format
		} else if short := table(f.toml, "plugins", criShort); short != nil {
			mergeTables(whole.toml, map[string]any{"plugins": map[string]any{criPlugin: short}})
		}
	}
	return whole
}

func (f configFile) setsConfigPath() bool {
	return slices.ContainsFunc([]string{criShort, criPlugin, criImages}, func(plugin string) bool {
		return table(f.toml, "plugins", plugin, "registry")["config_path"] != nil
	})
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
