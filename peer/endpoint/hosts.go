package endpoint

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
)

// Hosts is containerd's folder of registry hosts, /etc/containerd/certs.d (containerd, docs/hosts.md). Each registry
// has a folder in it with a hosts.toml, which containerd reads at each pull.
//
// Install adds one block of text to a hosts.toml, before the other hosts. It does not change any other byte, and
// Uninstall removes the block again. Each file is replaced atomically, so that a crash leaves the old file or the new
// one.
type Hosts struct{ Dir string }

// Default is the name of the folder for all registries that have no folder of their own.
const Default = "_default"

const hostsFile = "hosts.toml"

// IdentityDir returns the folder for the files that a block names (Identity). It is in the same folder as the hosts, so
// that both exist or neither: containerd refuses a pull if a file that hosts.toml names is missing.
func (h Hosts) IdentityDir() string { return filepath.Join(h.Dir, ".shoal") }

// madeFile is a file in IdentityDir. It contains how many folders MakeDir has created: Dir and its parents.
const madeFile = "made"

// MakeDir creates the folder if necessary, and notes that for Uninstall. It is called before everything else.
func (h Hosts) MakeDir() error {
	made, err := disk.MakeTree(h.Dir)
	if err != nil || made == 0 {
		return err
	}
	if err := os.MkdirAll(h.IdentityDir(), 0o700); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(h.IdentityDir(), madeFile), []byte(strconv.Itoa(made)), 0o600)
}

// Install makes containerd ask address (https://IP:PORT) first for all images of the registry, and present the
// identity's client certificate. It does not change a file that it cannot parse.
func (h Hosts) Install(registry, address string, id *Identity) error {
	name, err := h.fileOf(registry)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	if err := disk.RemoveUnfinished(filepath.Dir(name)); err != nil {
		return err
	}
	old, err := os.ReadFile(name)
	missing := errors.Is(err, fs.ErrNotExist)
	if err != nil && !missing {
		return err
	}
	rest, alone, err := removeBlock(string(old))
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	now, err := addBlock(rest, hostTable(address, id), address, alone || missing)
	if err != nil {
		return fmt.Errorf("%s: %w: correct the file, or do not name the registry %s in --containerd-registry", name, err, registry)
	}
	if now == string(old) {
		return nil
	}
	return replaceFile(name, now)
}

// Uninstall removes the blocks of all registries, and then the identities. It returns the files that it has changed. It
// also removes the folder if MakeDir has created it and nothing else is in it.
func (h Hosts) Uninstall() (changed []string, err error) {
	folders, err := os.ReadDir(h.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var errs []error
	for _, f := range folders {
		done, err := h.uninstallFrom(f.Name())
		if err != nil {
			errs = append(errs, err)
		}
		if done != "" {
			changed = append(changed, done)
		}
	}
	if len(errs) == 0 {
		text, _ := os.ReadFile(filepath.Join(h.IdentityDir(), madeFile)) // without this file, somebody else has created the folder
		made, _ := strconv.Atoi(string(text))
		errs = append(errs, os.RemoveAll(h.IdentityDir()))
		disk.RemoveMade(h.Dir, made)
	}
	return changed, errors.Join(append(errs, err)...)
}

// uninstallFrom removes the block from the hosts.toml in a folder, and returns the file's name if the file was changed.
func (h Hosts) uninstallFrom(folder string) (changed string, err error) {
	dir := filepath.Join(h.Dir, folder)
	name := followLinks(filepath.Join(dir, hostsFile))
	old, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	rest, alone, err := removeBlock(string(old))
	if err != nil {
		return "", fmt.Errorf("%s: %w", name, err)
	}
	if rest == string(old) {
		return "", nil
	}
	if err := disk.RemoveUnfinished(filepath.Dir(name)); err != nil {
		return "", err
	}
	if !alone || rest != "" {
		return name, replaceFile(name, rest)
	}
	if err := os.Remove(name); err != nil {
		return "", err
	}
	_ = os.Remove(dir) // this fails if the folder contains other files
	return name, nil
}

// fileOf returns the path of a registry's hosts.toml. If the registry already has a folder that containerd reads, the
// path is in that folder.
func (h Hosts) fileOf(registry string) (string, error) {
	if registry == "" || strings.ContainsAny(registry, `/\`) || registry == "." || registry == ".." {
		return "", fmt.Errorf("registry %q: want HOST[:PORT] as in image references, or %s", registry, Default)
	}
	folders := []string{registry}
	if host, port, ok := strings.Cut(registry, ":"); ok {
		folders = []string{host + "_" + port + "_", registry} // in containerd's order
	}
	for _, f := range folders {
		if _, err := os.Stat(filepath.Join(h.Dir, f)); err == nil {
			return followLinks(filepath.Join(h.Dir, f, hostsFile)), nil
		}
	}
	return filepath.Join(h.Dir, registry, hostsFile), nil
}

// followLinks returns the file to which a symbolic link leads. Replacing the link itself would remove it.
func followLinks(name string) string {
	if file, err := filepath.EvalSymlinks(name); err == nil {
		return file
	}
	return name // it does not exist, or the caller gets the error when it opens the file
}

// replaceFile replaces a file atomically, and keeps its mode.
func replaceFile(name, text string) error {
	mode := fs.FileMode(0o644)
	if info, err := os.Stat(name); err == nil {
		mode = info.Mode().Perm()
	}
	return disk.WriteFile(name, []byte(text), mode)
}
