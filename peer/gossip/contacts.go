package gossip

import (
	"errors"
	"io/fs"
	"log/slog"
	"net/netip"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

// maxContacts is how many addresses of peers a node remembers. One that still answers is enough.
const maxContacts = 16

// contactsFile remembers some peers for a restart while the DNS is down. It has one IP:port in each line.
type contactsFile struct {
	path  string // "" means that nothing is saved
	log   *slog.Logger
	addrs []string // sorted
}

func (f *contactsFile) load() {
	if f.path == "" {
		return
	}
	text, err := userinput.ReadFile(f.path, userinput.MaxSettings)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.log.Warn("cannot read the peers of the last run", "error", err)
	}
	f.addrs = parseContacts(string(text))
}

// parseContacts skips what is no address, such as the remains of a power failure.
func parseContacts(text string) (addrs []string) {
	for word := range strings.FieldsSeq(text) {
		if addr, err := netip.ParseAddrPort(word); err == nil && len(addrs) < maxContacts {
			addrs = append(addrs, addr.String())
		}
	}
	return addrs
}

// update remembers live peers. It keeps earlier addresses while there is room for them, because all peers seem to be
// gone when it is this node that has lost its network.
func (f *contactsFile) update(live []livePeer) {
	var kept, added []string
	for _, p := range live {
		if slices.Contains(f.addrs, p.addr) {
			kept = append(kept, p.addr)
		} else {
			added = append(added, p.addr)
		}
	}
	gone := slices.DeleteFunc(slices.Clone(f.addrs), func(addr string) bool { return slices.Contains(kept, addr) })
	addrs := slices.Concat(kept, sample(added, maxContacts), gone)
	addrs = addrs[:min(len(addrs), maxContacts)]
	slices.Sort(addrs)
	if slices.Equal(addrs, f.addrs) {
		return
	}
	f.addrs = addrs
	if f.path == "" {
		return
	}
	if err := disk.WriteFile(f.path, []byte(strings.Join(addrs, "\n")+"\n"), 0o600); err != nil {
		f.log.Warn("cannot save the peers for a restart", "error", err)
	}
}
