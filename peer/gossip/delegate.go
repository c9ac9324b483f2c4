package gossip

import (
	"bytes"
	"fmt"
	"log"
	"log/slog"
	"time"

	"github.com/hashicorp/memberlist"
)

// delegate contains the functions that memberlist calls. They must not block.
type delegate struct{ g *Gossip }

// NodeMeta implements memberlist.Delegate.
func (d delegate) NodeMeta(limit int) []byte {
	raw, err := d.g.metadata(limit)
	if err != nil {
		return nil // New has checked the length, and only the digits of the version change
	}
	return raw
}

// NotifyMsg implements memberlist.Delegate. Shoal sends no messages of its own.
func (delegate) NotifyMsg([]byte) {}

// GetBroadcasts implements memberlist.Delegate.
func (delegate) GetBroadcasts(int, int) [][]byte { return nil }

// LocalState implements memberlist.Delegate.
func (d delegate) LocalState(bool) []byte {
	return d.g.others.encodeState(d.g.ownInventory().wire(d.g.cfg.Name))
}

// MergeRemoteState implements memberlist.Delegate. It accepts only inventories of live peers, and no newer version than
// the peer has announced itself.
func (d delegate) MergeRemoteState(buf []byte, _ bool) {
	state, err := parseState(buf, func(name string, version int64) bool {
		announced, live := d.g.peers.announcedVersion(name)
		return live && version <= announced && name != d.g.cfg.Name
	})
	if err != nil {
		d.g.log.Warn("cannot read the inventories from a peer", "error", err)
		return
	}
	for name, inv := range state {
		d.g.others.merge(name, inv)
	}
}

// NotifyAlive implements memberlist.AliveDelegate. An error keeps a peer out: there are too many peers, or its metadata
// cannot be read.
func (d delegate) NotifyAlive(n *memberlist.Node) error {
	if !d.g.peers.admit(n.Name, time.Now()) {
		return fmt.Errorf("there are %d peers already", maxPeers)
	}
	_, err := parseMetadata(n.Meta)
	return err
}

// NotifyConflict implements memberlist.ConflictDelegate.
func (d delegate) NotifyConflict(existing, other *memberlist.Node) {
	if other.Name == d.g.cfg.Name {
		d.g.twin.noteRumour(other)
	}
	d.g.log.Error("two nodes have the same name: give one of them another name",
		"name", existing.Name, "addr", existing.Address(), "other", other.Address())
}

// NotifyJoin implements memberlist.EventDelegate.
func (d delegate) NotifyJoin(n *memberlist.Node) {
	d.g.log.Debug("a peer has joined", "peer", n.Name, "addr", n.Address())
	d.g.peers.update(n)
}

// NotifyLeave implements memberlist.EventDelegate.
func (d delegate) NotifyLeave(n *memberlist.Node) {
	d.g.log.Info("a peer has left", "peer", n.Name, "addr", n.Address())
	d.g.peers.remove(n.Name, time.Now())
	d.g.others.remove(n.Name)
}

// NotifyUpdate implements memberlist.EventDelegate.
func (d delegate) NotifyUpdate(n *memberlist.Node) { d.g.peers.update(n) }

// newLogger returns a logger for memberlist that writes to logger.
func newLogger(logger *slog.Logger) *log.Logger { return log.New(logWriter{logger}, "", 0) }

// logWriter turns lines such as "[WARN] memberlist: ..." into log records.
type logWriter struct{ to *slog.Logger }

// Write implements io.Writer.
func (w logWriter) Write(line []byte) (int, error) {
	text := string(bytes.TrimSpace(line))
	switch {
	case bytes.HasPrefix(line, []byte("[ERR]")), bytes.HasPrefix(line, []byte("[WARN]")):
		w.to.Warn("gossip", "detail", text)
	default:
		w.to.Debug("gossip", "detail", text)
	}
	return len(line), nil
}
