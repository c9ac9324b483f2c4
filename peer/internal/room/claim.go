package room

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"syscall"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/nodereport"
)

// Claim is the disk space of one model. It is safe for concurrent use.
type Claim struct {
	lost func()
	log  *slog.Logger

	image     atomic.Pointer[image.Image]
	attempt   atomic.Pointer[attempt]
	noRoom    atomic.Bool  // the disk has no room for the model, so nothing of it is pinned
	copyBytes atomic.Int64 // the size of containerd's second copy, if it is on the store's disk
}

type attempt struct {
	stop  context.CancelCauseFunc
	ended chan struct{}
}

// NewClaim returns a claim that keeps the pin of img from the last run. img may be nil. lost is called before the
// model loses its pin for lack of room.
func NewClaim(img *image.Image, lost func(), log *slog.Logger) *Claim {
	c := &Claim{lost: lost, log: log}
	c.image.Store(img)
	return c
}

// Image returns the image for which space was last requested, or nil if there is none.
func (c *Claim) Image() *image.Image { return c.image.Load() }

// pinned is Image, but returns nil while the disk has no room for the model.
func (c *Claim) pinned() *image.Image {
	if img := c.Image(); !c.noRoom.Load() {
		return img
	}
	return nil
}

// LacksRoom reports whether the store may remove the model, because the disk has no room for it.
func (c *Claim) LacksRoom() bool { return c.noRoom.Load() }

// ForgetCopy records that containerd has no second copy of the model.
func (c *Claim) ForgetCopy() { c.copyBytes.Store(0) }

// BeginAttempt records that the space is in use until end is called. To take it back, the Manager calls stop with
// nodereport.ErrGivenUp, and waits for end.
func (c *Claim) BeginAttempt(stop context.CancelCauseFunc) (end func()) {
	ended := make(chan struct{})
	c.attempt.Store(&attempt{stop, ended})
	return func() { close(ended) }
}

// GiveUp ends the current attempt of a claim, and returns when the store may remove the model.
func (m *Manager) GiveUp(ctx context.Context, c *Claim) error {
	if a := c.attempt.Load(); a != nil {
		a.stop(nodereport.ErrGivenUp)
		select {
		case <-a.ended:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	m.noteRemoval(c)
	m.unpinForRoom(c)
	return nil
}

// HandleFault adds advice to an error that concerns only this node. If the disk is full, it also unpins the model, so
// that the store may remove the model's data.
func (m *Manager) HandleFault(ctx context.Context, c *Claim, err error) error {
	if errors.Is(err, store.ErrNoSpace) {
		m.unpinForRoom(c)
		if refusal, ok := errors.AsType[nodereport.NoRoomError](err); ok {
			return m.withUnusedImages(ctx, refusal)
		}
		m.noteRemoval(c)
	}
	if errors.Is(err, store.ErrNoSpace) || errors.Is(err, syscall.ENOSPC) {
		return fmt.Errorf("the disk of this node is full (%s): %w", nodereport.OtherDisk, err)
	}
	if nodereport.IsNodeFault(err) {
		return fmt.Errorf("the disk of this node fails: repair it, or choose other nodes: %w", err)
	}
	return err
}

// Release ends a claim that is not among Demands.Wanted any more. copyErr is why containerd does not have the model.
//
// If containerd had no room, that counts as a removal. The tracker replaces such a node, the store may then remove
// the unused model, and the tracker may choose the node again.
func (m *Manager) Release(c *Claim, copyErr error) {
	if refusal, ok := errors.AsType[nodereport.NoCopyError](copyErr); ok {
		if m.isOnStoreDisk(refusal.Folder) {
			c.copyBytes.Store(c.Image().Size())
		}
		m.noteRemoval(c)
	}
	m.unpin(c)
}

// noteRemoval records that a model is removed for lack of room.
func (m *Manager) noteRemoval(c *Claim) {
	if img := c.Image(); img != nil {
		m.removals.noteRemoval(img.Manifest(), img.Size(), c.copyBytes.Swap(0), m.cfg.Now())
	}
}
