package endpoint

import "net"

// NewIdentity creates an identity for an endpoint at ip. Its files are in a new folder below dir.
func NewIdentity(dir string, ip net.IP) (*Identity, error) {
	id, err := CreateIdentity(ip)
	if err != nil {
		return nil, err
	}
	return id.store("", dir)
}

// Install writes the block for one registry, as one step of Watch does.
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
