package gossip

import (
	"encoding/json"
	"fmt"
	"net/netip"

	"github.com/hashicorp/memberlist"
)

// metadata is what a peer announces about itself. memberlist allows 512 bytes.
type metadata struct {
	Format  int    `json:"v"`
	Swarm   string `json:"s"`
	API     string `json:"a"`
	Zone    string `json:"z,omitempty"`
	Rack    string `json:"r,omitempty"`
	Version int64  `json:"i"` // of the inventory
}

const metadataFormat = 1

// metadata returns this node's metadata in at most limit bytes.
func (g *Gossip) metadata(limit int) ([]byte, error) {
	raw, err := json.Marshal(metadata{metadataFormat, g.cfg.Swarm, g.cfg.API, g.zone(), g.cfg.Rack, g.version.Load()})
	if err != nil {
		return nil, err
	}
	if len(raw) > limit {
		return nil, fmt.Errorf("zone (%d bytes) and rack (%d bytes) are too long: with the addresses they make %d bytes, the limit is %d",
			len(g.zone()), len(g.cfg.Rack), len(raw), limit)
	}
	return raw, nil
}

// parseMetadata reads the metadata of another peer.
func parseMetadata(raw []byte) (metadata, error) {
	var m metadata
	if len(raw) > memberlist.MetaMaxSize {
		return m, fmt.Errorf("metadata of %d bytes", len(raw))
	}
	if err := json.Unmarshal(raw, &m); err != nil {
		return m, fmt.Errorf("metadata: %w", err)
	}
	if m.Format != metadataFormat {
		return m, fmt.Errorf("metadata of format %d, this node reads %d", m.Format, metadataFormat)
	}
	for _, addr := range []string{m.Swarm, m.API} {
		if _, err := netip.ParseAddrPort(addr); err != nil {
			return m, fmt.Errorf("metadata: address %q: want IP:port", addr)
		}
	}
	return m, nil
}

func (m metadata) peer(name string) Peer {
	return Peer{Name: name, Zone: m.Zone, Rack: m.Rack, Swarm: m.Swarm, API: m.API}
}
