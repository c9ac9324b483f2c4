package endpoint

import (
	"net"
	"path/filepath"
)

// sourceLabel returns the label "source" of shoal_endpoint_sent_bytes_total, by which release 0.0.1
// said what the label "from" says today.
func sourceLabel(from string) string {
	if from == "disk" {
		return "store"
	}
	return "swarm"
}

// Reads is Check for the version of containerd that the format suggests.
func (c Containerd) Reads(certs string) (reads bool, sentence string) {
	return c.check(certs, c.likelyRelease())
}

// ByDefault reports whether containerd reads the folder `certs` only as its default, which needs version DefaultSince
// or later.
func (c Containerd) ByDefault(certs string) bool {
	reads, _ := c.check(certs, containerd22)
	return reads && !c.Set
}

// Problem returns the message and the field Before of the first of Problems, or "".
func (w *Watch) Problem() (sentence, before string) {
	if all := w.Problems(); len(all) > 0 {
		return all[0].Message, all[0].Before
	}
	return "", ""
}

// NewIdentity creates an identity for an endpoint at ip. Its files are in a new folder below dir.
func NewIdentity(dir string, ip net.IP) (*Identity, error) {
	id, err := newIdentity(oldIdentityPrefix, ip)
	if err != nil {
		return nil, err
	}
	return id.store("", dir)
}

// RemoveOthers removes the identities of earlier starts. It is called when no hosts.toml names them any more.
func (id *Identity) RemoveOthers() error {
	return removeIdentities(filepath.Dir(filepath.Dir(id.CA)), func(name string) bool { return name == id.name })
}

// Install makes containerd ask address (https://IP:PORT) first for all images of the registry, and present the
// identity's client certificate. It knows only one folder of config_path, and writes once; Watch does neither.
func (h Hosts) Install(registry, address string, id *Identity) error {
	if err := CheckRegistry(registry); err != nil {
		return err
	}
	folders, err := h.folders()
	if err != nil {
		return err
	}
	f, found := folderOf([][]folder{folders}, registry)
	if !found || f.name == Default && registry != Default {
		f = h.folder(registry)
	}
	return f.install([]string{address}, id)
}
