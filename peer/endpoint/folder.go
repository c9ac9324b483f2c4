package endpoint

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/shoal-project/shoal/internal/disk"
)

const hostsFile = "hosts.toml"

// folder is the folder of one registry, or Default, as it was when it was read. It can also stand for a backup.
type folder struct {
	hosts    Hosts
	name     string
	backup   string // the path below Hosts.Dir of a file that containerd does not read; name is then ""
	registry bool   // containerd may take it for the folder of a registry
	foreign  bool   // it would exist without Shoal

	file  string // where this process opens hosts.toml; "" if the folder or the file cannot be read
	text  string // of hosts.toml
	rest  string // the text without the block, and without copies of its host
	alone bool   // hosts.toml would not exist without Shoal
	certs string // lines for a hosts.toml that name the certificates in the folder
	err   error  // why the folder must not be changed
}

func (f folder) dir() string    { return filepath.Join(f.hosts.Dir, f.name) }
func (f folder) path() string   { return filepath.Join(f.dir(), cmp.Or(f.backup, hostsFile)) }
func (f folder) hasBlock() bool { return f.text != f.rest }

// unreadable reports whether hosts.toml may exist, and its text is not known.
func (f folder) unreadable() bool { return f.file == "" && !errors.Is(f.err, fs.ErrNotExist) }

// folder reads the folder with this name. It does not have to exist.
func (h Hosts) folder(name string) folder {
	f := folder{hosts: h, name: name, registry: true, foreign: true}
	if err := f.read(); err != nil {
		f.err = fmt.Errorf("%s: %w", f.path(), err)
	}
	return f
}

func (f *folder) read() error {
	root := nodeRoot(f.hosts.Root)
	parent, err := root.resolve(f.hosts.Dir)
	if err != nil {
		return err
	}
	file, err := root.resolve(f.path())
	if err != nil {
		return err
	}
	entries, err := root.readDir(f.dir())
	if _, missing := os.Lstat(filepath.Join(parent, f.name)); errors.Is(missing, fs.ErrNotExist) {
		f.registry, f.foreign, f.alone, f.file = false, false, true, file
		return nil
	}
	if err != nil { // such as a link to a place that this process does not see
		f.registry = !errors.Is(err, syscall.ENOTDIR)
		return err
	}
	entries = slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return strings.HasPrefix(e.Name(), disk.TempPrefix) })
	f.certs = certificateLines(f.dir(), entries)
	if !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == hostsFile }) {
		f.alone, f.file = true, file
		return nil
	}
	raw, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	f.file, f.text = file, string(raw)
	if f.rest, f.alone, err = f.hosts.removeShoal(f.text); err != nil {
		f.rest = "" // it has a block, whose end is not known
		return err
	}
	f.alone = f.alone && f.rest == ""
	f.foreign = !f.alone || len(entries) > 1 || strings.Contains(f.text, folderExisted)
	return nil
}

// certificateLines returns the top-level lines of a hosts.toml that have the same effect as the files in a folder
// without hosts.toml: *.crt are authorities, and *.cert with *.key are client certificates (containerd, loadCertFiles).
func certificateLines(dir string, entries []fs.DirEntry) string {
	var authorities, clients []string
	quoted := func(name string) string { return strconv.Quote(filepath.Join(dir, name)) }
	for _, e := range entries {
		if e.IsDir() {
			continue
		}
		if strings.HasSuffix(e.Name(), ".crt") {
			authorities = append(authorities, quoted(e.Name()))
		}
		if base, ok := strings.CutSuffix(e.Name(), ".cert"); ok {
			key := base + ".key"
			if !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == key }) {
				key = e.Name() // the file has both
			}
			clients = append(clients, "["+quoted(e.Name())+", "+quoted(key)+"]")
		}
	}
	var lines string
	if len(authorities) > 0 {
		lines += "ca = [" + strings.Join(authorities, ", ") + "]\n"
	}
	if len(clients) > 0 {
		lines += "client = [" + strings.Join(clients, ", ") + "]\n"
	}
	return lines
}

// withBlock returns the text of hosts.toml that makes containerd ask the addresses first, and changes nothing else.
func (f folder) withBlock(addresses []string, id *Identity) (string, error) {
	if f.err != nil {
		return "", f.err
	}
	var carried string
	if f.alone && f.foreign {
		carried = folderExisted
	}
	if f.rest == "" { // containerd reads the certificates only while hosts.toml is missing or empty
		carried += f.certs
	} else if parsed, err := parseTOML(f.rest); err == nil && f.certs != "" && parsed["host"] == nil && parsed["ca"] == nil {
		// containerd 1.6 ignores a file without hosts, and reads the certificates. With the block, it would not.
		return "", fmt.Errorf("%s does not name the certificates next to it: name them in ca and client, or remove them", f.path())
	}
	text, err := addBlock(f.rest, carried, hostTables(addresses, id, f.authorities()), addresses, f.alone)
	if err != nil {
		return "", fmt.Errorf("%s: %w", f.path(), err)
	}
	return text, nil
}

// authorities returns the files with the authorities that containerd trusts for the registry itself.
func (f folder) authorities() []string {
	parsed, _ := parseTOML(cmp.Or(f.rest, f.certs)) // withBlock reports an invalid file
	tables := []map[string]any{parsed}
	if hosts := table(parsed, "host"); f.redirect() == "" {
		for address := range hosts {
			tables = append(tables, table(hosts, address))
		}
	}
	var files []string
	for _, settings := range tables {
		if file, ok := settings["ca"].(string); ok {
			files = append(files, file)
		}
		files = append(files, stringList(settings["ca"])...)
	}
	slices.Sort(files)
	return slices.Compact(files)
}

// redirect returns a host other than the registry itself to which hosts.toml sends pulls, or "". Such a host may have
// other images under the same names than the registry that the region's mirror reads.
func (f folder) redirect() string {
	parsed, _ := parseTOML(f.rest) // withBlock reports an invalid file
	addresses := slices.Sorted(maps.Keys(table(parsed, "host")))
	if server, _ := parsed["server"].(string); server != "" {
		addresses = append(addresses, server)
	}
	for _, address := range addresses {
		full := address
		if !strings.Contains(full, "://") {
			full = "https://" + full
		}
		u, err := url.Parse(full)
		if err != nil {
			return "an address that is not valid"
		}
		itself := slices.Contains(folderNames(u.Host), f.name) || f.name == "docker.io" && u.Host == "registry-1.docker.io"
		if path := strings.Trim(u.Path, "/"); !itself || path != "" && path != "v2" {
			return u.Host + u.Path // without a password
		}
	}
	return ""
}

// install writes the block.
func (f folder) install(addresses []string, id *Identity) error {
	text, err := f.withBlock(addresses, id)
	if err != nil {
		return err
	}
	return f.write(text)
}

// write replaces hosts.toml atomically, and keeps its mode and owner.
func (f folder) write(text string) error {
	if text == f.text {
		return nil
	}
	dir := filepath.Dir(f.file)
	made, err := disk.MakeTree(dir)
	if err != nil {
		return err
	}
	if err := disk.RemoveUnfinished(dir); err != nil {
		return err
	}
	if now, _ := os.ReadFile(f.file); string(now) != f.text { // a missing file counts as empty
		return fmt.Errorf("%s: %w", f.path(), errChanged)
	}
	mode, uid, gid := fs.FileMode(0o644), os.Geteuid(), os.Getegid()
	if info, err := os.Stat(f.file); err == nil {
		mode = info.Mode().Perm()
		if stat, ok := info.Sys().(*syscall.Stat_t); ok {
			uid, gid = int(stat.Uid), int(stat.Gid)
		}
	}
	if err := disk.WriteFile(f.file, []byte(text), mode); err != nil {
		disk.RemoveMade(dir, made) // an empty folder would hide Default from containerd
		return err
	}
	_ = os.Chown(f.file, uid, gid) // this fails without CAP_CHOWN, and containerd reads the file all the same
	return nil
}

// errChanged means that somebody else has written a file since it was read.
var errChanged = errors.New("another program is changing the file")

// uninstall removes the block, and the file and the folder if they were created for it.
func (f folder) uninstall() error {
	if f.err != nil {
		return f.err
	}
	if !f.alone {
		return f.write(f.rest)
	}
	dir := filepath.Dir(f.file)
	if err := errors.Join(disk.RemoveUnfinished(dir), os.Remove(f.file)); err != nil {
		return err
	}
	if err := disk.SyncDir(dir); err != nil { // a power failure must not bring the file back without its keys
		return err
	}
	if !f.foreign {
		_ = os.Remove(dir) // this fails if somebody has just added a file
	}
	return nil
}
