package tracker

import (
	"net/http"
	"net/netip"
	"slices"

	"github.com/shoal-project/shoal/internal/bitmap"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/tracker/lease"
	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// maxAnnounce is the maximum size of an Announce in bytes: a bitmap in base64, the open pieces, and 32 KiB for all
	// other fields.
	maxAnnounce = model.MaxPieces/8*4/3 + maxOpenPieces*8 + 32<<10
	// maxOpenPieces is enough for two runs of each kind.
	maxOpenPieces = 4 * wire.MaxRun
	// maxBlob is the maximum size of a blob. Larger numbers could overflow in calculations. Registries have no blobs near
	// 1 PiB.
	maxBlob = 1 << 50
	// maxQualified is the maximum length of a node name with its cluster (certs.Identity.Qualify).
	maxQualified = len("cluster//") + 2*maxName
)

// announcement is an Announce after validation.
type announcement struct {
	id     swarmID
	peer   wire.Peer
	report lease.Report
	want   lease.Want
	leaves bool
	isNew  bool // the node has no reply from this tracker yet
}

// announce handles POST /v1/swarms/{key}/announce.
func (s *Server) announce(w http.ResponseWriter, r *http.Request, who caller) error {
	key, err := keyFromPath(r)
	if err != nil {
		return err
	}
	var msg wire.Announce
	if err := decode(w, r, maxAnnounce, &msg); err != nil {
		return err
	}
	reply, err := s.applyAnnounce(key, msg, who)
	if err != nil {
		return err
	}
	return writeJSON(w, http.StatusOK, reply)
}

// applyAnnounce checks an announce, and passes it to its swarm.
func (s *Server) applyAnnounce(key wire.Key, msg wire.Announce, who caller) (none wire.AnnounceReply, err error) {
	a, err := validateAnnounce(key, msg)
	if err != nil {
		return none, err
	}
	if err := who.speakFor(msg.Node); err != nil {
		return none, err
	}
	a.peer.Node = who.id.Qualify(msg.Node) // other nodes see this name, and use it in their Doubts
	a.isNew = msg.Epoch != s.epoch
	s.noteContact(true, msg.Epoch)
	return s.inSwarm(a.id, a.peer.Node, a.leaves, func(sw *swarm) (wire.AnnounceReply, bool, error) {
		return sw.announce(a)
	})
}

// announceFunc passes an announce to a swarm. ok is false if the swarm has ended.
type announceFunc func(*swarm) (reply wire.AnnounceReply, ok bool, err error)

// inSwarm calls announce with the result of findSwarm.
func (s *Server) inSwarm(id swarmID, node string, leaves bool, announce announceFunc) (none wire.AnnounceReply, err error) {
	if err := checkSize(id.size); err != nil {
		return none, err
	}
	for {
		sw, err := s.findSwarm(id, node, leaves)
		if err != nil {
			return none, err
		}
		if sw == nil {
			return s.newReply(), nil
		}
		reply, ok, err := announce(sw)
		if err != nil {
			return none, err
		}
		if ok {
			s.metrics.announces.Inc()
			return reply, nil
		}
		s.removeSwarm(sw) // it ended in the meantime: create a new one
	}
}

func (s *Server) newReply() wire.AnnounceReply {
	return wire.AnnounceReply{Epoch: s.epoch, IntervalMS: s.cfg.Lease.Interval.Milliseconds()}
}

// keyFromPath returns the {key} of the request's path.
func keyFromPath(r *http.Request) (wire.Key, error) {
	key, err := wire.ParseKey(r.PathValue("key"))
	if err != nil {
		return wire.Key{}, refuse(http.StatusBadRequest, "%v", err)
	}
	return key, nil
}

// validateAnnounce checks the fields of an Announce. It does not check whether the caller may speak for the node.
func validateAnnounce(key wire.Key, msg wire.Announce) (announcement, error) {
	none := announcement{}
	if err := checkName("node", msg.Node); err != nil {
		return none, err
	}
	if err := checkSize(msg.Size); err != nil {
		return none, err
	}
	a := announcement{
		id:     swarmID{key: key, size: msg.Size},
		peer:   wire.Peer{Node: msg.Node, Zone: msg.Zone, Rack: msg.Rack},
		leaves: msg.Left,
	}
	if a.leaves {
		return a, nil
	}
	var err error
	if a.peer.Addr, err = checkAddr(msg.Addr); err != nil {
		return none, err
	}
	if err := checkText("zone", msg.Zone, maxLabel); err != nil {
		return none, err
	}
	if err := checkText("rack", msg.Rack, maxLabel); err != nil {
		return none, err
	}
	pieces := model.NumPieces(msg.Size)
	have, err := bitmap.Parse(msg.Have, pieces)
	if err != nil {
		return none, refuse(http.StatusBadRequest,
			"have: %v: derive the pieces from the size %d as this version of Shoal does", err, msg.Size)
	}
	if msg.Complete {
		have = bitmap.Full(pieces)
	}
	a.peer.Complete = msg.Complete || have.Count() == pieces
	doubts := msg.Doubts[:min(len(msg.Doubts), wire.MaxDoubts)]
	a.report = lease.Report{
		Zone: msg.Zone, Have: have, OnlyOwnZone: msg.OnlyOwnZone,
		Run: min(max(msg.Run, 0), wire.MaxRun, pieces), ImportRun: min(max(msg.ImportRun, 0), wire.MaxRun, pieces),
		Open:   msg.Open[:min(len(msg.Open), maxOpenPieces)],
		Stuck:  msg.Stuck[:min(len(msg.Stuck), wire.MaxStuck)],
		Doubts: slices.DeleteFunc(doubts, func(name string) bool { return len(name) > maxQualified }),
	}
	a.want = lease.Want{Mirror: min(max(msg.Want, 0), wire.MaxWant), Imports: min(max(msg.WantImports, 0), wire.MaxWant)}
	return a, nil
}

func checkSize(size int64) error {
	if size <= 0 || size > maxBlob {
		return refuse(http.StatusBadRequest, "size %d: want the blob's size in bytes, at least 1 (an empty blob needs no swarm)", size)
	}
	return nil
}

// checkAddr returns the canonical form of an address. It returns an error if other nodes cannot connect to the address.
func checkAddr(addr string) (string, error) {
	ap, err := netip.ParseAddrPort(addr)
	if err != nil || ap.Port() == 0 || ap.Addr().Zone() != "" || ap.Addr().IsUnspecified() || ap.Addr().IsMulticast() {
		return "", refuse(http.StatusBadRequest, "addr %.100q: want the IP:PORT at which other nodes reach this one", addr)
	}
	return netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port()).String(), nil
}
