package endpoint

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
)

// Hosts is one of containerd's folders of registry hosts, such as /etc/containerd/certs.d (containerd/docs/hosts.md).
// A registry can have a folder in it with a hosts.toml or with certificates, which containerd reads at each pull.
//
// Shoal adds one block of text to a hosts.toml, before the other hosts. It does not change any other byte, and
// Uninstall removes the block again. Each file is replaced atomically, so that a crash leaves the old file or the new
// one. Keys are on the disk before a file names them, and stay for as long as any file does.
type Hosts struct {
	Dir string
	// Root is where this process sees the node's file system, such as /host. It is "" on the node itself.
	Root string

	all *[]Hosts // see related; a pointer, so that Hosts can be compared
}

const (
	// Default is the name of the folder for all registries that have no folder of their own.
	Default = "_default"
	// Auto stands for the folders that containerd's configuration names.
	Auto = "auto"

	identityFolder = ".shoal"
	// madeFile is a file in IdentityDir. It contains how many folders MakeDir has created: Dir and its parents.
	madeFile = "made"
)

// CheckRegistry returns an error if name is neither a registry nor Default.
func CheckRegistry(name string) error {
	if name == "" || strings.ContainsAny(name, `/\`) || strings.HasPrefix(name, ".") {
		return fmt.Errorf("registry %q: want HOST[:PORT] as in image references, or %s", name, Default)
	}
	return nil
}

// KnownHosts returns the folders in which a peer may have written: dir, and those that containerd's configuration names
// together with it. If dir is Auto, they are all folders of the configuration, and the usual ones.
func KnownHosts(root, file, dir string) []Hosts {
	c, _ := ReadContainerdAt(root, file) // without it, the usual folders are still restored
	return hostsAt(root, c.knownDirs(dir))
}

func (c Containerd) knownDirs(dir string) []string {
	dirs := c.Dirs()
	if dir != Auto {
		if dir = filepath.Clean(dir); !slices.Contains(dirs, dir) {
			dirs = []string{dir}
		}
	}
	if dir == Auto || dir == UsualDir {
		dirs = append(dirs, UsualDir, dockerDir)
	}
	return dirs
}

// hostsAt returns the folders in order. It leaves out a folder that is the same as an earlier one.
func hostsAt(root string, dirs []string) []Hosts {
	var all []Hosts
	seen := map[string]bool{}
	for _, dir := range dirs {
		at, err := nodeRoot(root).resolve(dir)
		if err != nil || !seen[at] { // the caller gets the error when it reads the folder
			all = append(all, Hosts{Dir: dir, Root: root, all: &all})
		}
		seen[at] = true
	}
	return all
}

// IdentityDir returns the folder for the files that a block names (Identity). It is in the same folder as the hosts, so
// that both exist or neither: containerd refuses a pull if a file that hosts.toml names is missing.
func (h Hosts) IdentityDir() string { return filepath.Join(h.Dir, identityFolder) }

// MakeDir creates the folder if necessary, and notes that for Uninstall. It is called before everything else.
func (h Hosts) MakeDir() error {
	dir, err := nodeRoot(h.Root).resolve(h.Dir)
	if err != nil {
		return err
	}
	made, err := disk.MakeTree(dir)
	if err != nil || made == 0 {
		return err
	}
	if err := os.MkdirAll(filepath.Join(dir, identityFolder), 0o700); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, identityFolder, madeFile), []byte(strconv.Itoa(made)), 0o600)
}

// folders reads the folders of all registries.
func (h Hosts) folders() ([]folder, error) {
	entries, err := nodeRoot(h.Root).readDir(h.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var all []folder
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") || e.Type().IsRegular() {
			continue
		}
		if f := h.folder(e.Name()); f.registry {
			all = append(all, f)
		}
	}
	return all, err
}

// Uninstall removes Shoal's host from all files, including backups, and then the identities. It returns the files that
// it has changed. It also removes the folder if MakeDir has created it and nothing else is in it. It writes nothing if
// Shoal has written nothing, so the folder may be read-only.
func (h Hosts) Uninstall() (changed []string, err error) {
	dir, err := nodeRoot(h.Root).resolve(h.Dir)
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
		return nil, nil
	}
	keysDir := filepath.Join(dir, identityFolder)
	identities, err := listIdentities(keysDir)
	if errors.Is(err, unix.ENOTDIR) {
		return nil, nil
	}
	for _, f := range h.allFiles() {
		needsKeys := slices.ContainsFunc(identities, f.mayName)
		switch {
		case !needsKeys && f.hosts.Dir != h.Dir:
		case f.hasBlock():
			failed := f.uninstall()
			if failed == nil {
				changed = append(changed, f.path())
			}
			err = errors.Join(err, failed)
		case needsKeys:
			err = errors.Join(err, f.whyHostStays())
		}
	}
	if err != nil {
		return changed, err
	}
	if err := h.removeUnusedIdentities(h.allFiles(), ""); err != nil {
		return changed, err
	}
	return changed, removeEmptyFolders(dir)
}

// whyHostStays returns what a person has to do about a file that names keys, and from which no host can be removed. It
// is nil if that does no harm, as in a comment.
func (f folder) whyHostStays() error {
	if f.err != nil {
		return f.err
	}
	if _, err := parseTOML(f.text); err != nil && f.backup == "" {
		return fmt.Errorf("%s names keys of Shoal, and %w: correct the file, or remove the host with an editor", f.path(), err)
	}
	return nil
}

// removeEmptyFolders removes the folder for identities in dir, and what MakeDir has created, unless an identity is left.
func removeEmptyFolders(dir string) error {
	keysDir := filepath.Join(dir, identityFolder)
	if left, err := listIdentities(keysDir); err != nil || len(left) > 0 {
		return err
	}
	if _, err := os.Lstat(keysDir); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	text, _ := os.ReadFile(filepath.Join(keysDir, madeFile)) // without this file, somebody else has created the folder
	made, _ := strconv.Atoi(string(text))
	if err := os.RemoveAll(keysDir); err != nil {
		return err
	}
	disk.RemoveMade(dir, made)
	return nil
}

// removeUnusedIdentities removes the identities that none of the files names, except for `current`.
func (h Hosts) removeUnusedIdentities(files []folder, current string) error {
	dir, err := nodeRoot(h.Root).resolve(h.IdentityDir())
	if err != nil {
		return err
	}
	return removeIdentities(dir, func(name string) bool {
		return name == current || slices.ContainsFunc(files, func(f folder) bool { return f.mayName(name) })
	})
}
