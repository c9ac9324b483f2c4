package endpoint

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// Containerd is what containerd's configuration says about registry hosts.
type Containerd struct {
	File    string // the configuration file
	Found   bool   // the file exists; otherwise containerd uses its defaults
	Version int64  // of the file's format: 2 up to containerd 1.7, 3 from 2.0
	// Path is config_path, a list separated by colons. If it is not set (Set is false), containerd uses its default.
	Path string
	Set  bool
	// Old means that registry.mirrors or registry.configs are set. containerd refuses config_path together with them.
	Old bool
}

// registryTables are the names of the tables for registry hosts, by the version of the format.
var registryTables = map[int64]string{
	2: "io.containerd.grpc.v1.cri",
	3: "io.containerd.cri.v1.images",
}

// ReadContainerd reads containerd's configuration, usually /etc/containerd/config.toml, and the files that it imports.
func ReadContainerd(file string) (Containerd, error) {
	c := Containerd{File: file}
	parsed, err := parseFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return c, nil
	}
	if err != nil {
		return c, err
	}
	c.Found = true
	c.Version, _ = parsed["version"].(int64)
	name, ok := registryTables[c.Version]
	if !ok {
		return c, fmt.Errorf("%s: version %d of the format is not known (want 2 or 3)", file, c.Version)
	}
	c.addRegistry(table(parsed, "plugins", name, "registry"))
	imports, _ := parsed["imports"].([]any)
	for _, i := range imports {
		pattern, _ := i.(string)
		if !filepath.IsAbs(pattern) {
			pattern = filepath.Join(filepath.Dir(file), pattern)
		}
		files, err := filepath.Glob(pattern)
		if err != nil {
			return c, fmt.Errorf("%s: imports %q: %w", file, pattern, err)
		}
		for _, f := range files {
			parsed, err := parseFile(f)
			if err != nil {
				return c, err
			}
			c.addRegistry(table(parsed, "plugins", name, "registry"))
		}
	}
	return c, nil
}

func parseFile(file string) (map[string]any, error) {
	raw, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	parsed, err := parseTOML(string(raw))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return parsed, nil
}

// addRegistry adds the registry table of a file. Values from later files replace those from earlier ones.
func (c *Containerd) addRegistry(registry map[string]any) {
	if path, ok := registry["config_path"].(string); ok {
		c.Path, c.Set = path, true
	}
	c.Old = c.Old || len(table(registry, "mirrors")) > 0 || len(table(registry, "configs")) > 0
}

// table returns the table with this path, or nil if there is none.
func table(in map[string]any, path ...string) map[string]any {
	for _, name := range path {
		in, _ = in[name].(map[string]any)
	}
	return in
}

// DefaultSince is the first version of containerd that reads the usual folders if config_path is not set.
const DefaultSince = "2.2"

// ByDefault reports whether containerd reads the folder `certs` only as its default, which needs version DefaultSince
// or later.
func (c Containerd) ByDefault(certs string) bool {
	return !c.Old && !c.Set && (certs == "/etc/containerd/certs.d" || certs == "/etc/docker/certs.d")
}

// Reads reports whether containerd reads the folder certs. The sentence says what containerd does, or what has to be
// changed.
func (c Containerd) Reads(certs string) (reads bool, sentence string) {
	paths := filepath.SplitList(c.Path)
	switch {
	case c.Old:
		return false, fmt.Sprintf("%s sets registry.mirrors or registry.configs, with which containerd ignores %s: move them to hosts.toml files there, set config_path = %q and restart containerd", c.File, certs, certs)
	case slices.Contains(paths, certs):
		return true, fmt.Sprintf("containerd reads %s (config_path in %s)", certs, c.File)
	case c.Path != "":
		return false, fmt.Sprintf("containerd reads %s, not %s (config_path in %s): give shoal peer that folder, or change config_path and restart containerd", c.Path, certs, c.File)
	case c.ByDefault(certs):
		return false, fmt.Sprintf("%s does not set config_path: containerd %s and later read %s all the same, earlier ones do not. To be sure, set config_path = %q in [plugins.%q.registry] and restart containerd", c.File, DefaultSince, certs, certs, registryTables[c.formatToWrite()])
	}
	return false, fmt.Sprintf("%s does not set config_path: set config_path = %q in [plugins.%q.registry] and restart containerd", c.File, certs, registryTables[c.formatToWrite()])
}

// formatToWrite returns the version of the format for new settings.
func (c Containerd) formatToWrite() int64 {
	if c.Found {
		return c.Version
	}
	return 3
}
