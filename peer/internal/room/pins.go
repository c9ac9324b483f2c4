package room

import (
	"errors"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/peer/internal/image"
)

// PinOwner is the owner of pins in the store for models that the node should have.
const PinOwner = "desired"

// pin keeps img in the store, and removes the pin of the image that the reference named before.
func (m *Manager) pin(c *Claim, img *image.Image) error {
	m.cfg.Pinning.Lock()
	defer m.cfg.Pinning.Unlock()
	if err := m.cfg.Store.Pin(img.Manifest(), PinOwner); err != nil {
		return err
	}
	before := c.image.Swap(img)
	if before == nil || before.Manifest() == img.Manifest() {
		return nil
	}
	return m.unpinImage(before.Manifest())
}

// unpinForRoom removes the pin of a model for which the disk has no room.
func (m *Manager) unpinForRoom(c *Claim) {
	c.noRoom.Store(true)
	c.lost()
	m.unpin(c)
}

func (m *Manager) unpin(c *Claim) {
	m.cfg.Pinning.Lock()
	defer m.cfg.Pinning.Unlock()
	img := c.Image()
	if img == nil {
		return
	}
	if err := m.unpinImage(img.Manifest()); err != nil { // the pin is gone until the next restart
		c.log.Warn("cannot save that a model may be removed", "error", err)
	}
}

// UnpinUnwanted removes the pins of the last run that no wanted model needs.
func (m *Manager) UnpinUnwanted() error {
	m.cfg.Pinning.Lock()
	defer m.cfg.Pinning.Unlock()
	var errs []error
	for _, manifest := range m.cfg.Store.Pins()[PinOwner] {
		errs = append(errs, m.unpinImage(manifest))
	}
	return errors.Join(errs...)
}

// unpinImage removes the pin of an image, unless a wanted model needs it. Config.Pinning is held.
func (m *Manager) unpinImage(manifest digest.Digest) error {
	for _, d := range m.cfg.Demands().Wanted {
		if img := d.pinned(); img != nil && img.Manifest() == manifest {
			return nil
		}
	}
	return m.cfg.Store.Unpin(manifest, PinOwner)
}
