package room

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/internal/containerd/snapshots"
	"github.com/shoal-project/shoal/peer/internal/nodereport"
)

// This file is about the disk space that containerd takes: for second copies of models, and for unused images.

// PrepareWithinLimits gives containerd an image of `size` bytes. containerd unpacks a layer only if all remaining ones
// fit. Otherwise the error is an nodereport.NoCopyError.
func (m *Manager) PrepareWithinLimits(
	ctx context.Context, c *Claim, client *snapshots.Client, image snapshots.Image, size int64,
) (snapshots.Prepared, error) {
	noteCopy := func(folder string) {
		if m.isOnStoreDisk(folder) {
			c.copyBytes.Store(size)
		}
	}
	image.Reserve = func(ctx context.Context, need snapshots.Need) error {
		err := m.reserveCopy(ctx, need)
		if err == nil {
			noteCopy(need.SnapshotFolder)
		}
		return err
	}
	prepared, err := client.Prepare(ctx, image)
	_, released := m.cfg.Store.ReserveOutside(ctx, 0, 0)
	if refusal, ok := errors.AsType[nodereport.NoCopyError](err); ok {
		refusal.UnusedImages = m.unusedContainerImages(ctx, refusal.Folder, refusal.Missing)
		return prepared, refusal // it concerns no single layer
	}
	if prepared.SecondCopy != "" {
		noteCopy(prepared.SnapshotFolder)
	} else if err == nil {
		c.copyBytes.Store(0)
	}
	return prepared, errors.Join(err, released)
}

// diskNeed is the part of a snapshots.Need that is on one disk. `later` of its bytes are written after the next layer.
type diskNeed struct {
	folder       string
	bytes, later int64
}

// reserveCopy returns an nodereport.NoCopyError unless each of containerd's disks has room. On the store's disk,
// it removes unused models if necessary, and keeps downloads from taking the room. A second copy displaces no
// preloaded model.
func (m *Manager) reserveCopy(ctx context.Context, need snapshots.Need) error {
	disks := []diskNeed{{need.SnapshotFolder, need.Unpacked, need.Later}, {need.ContentFolder, need.Blob, 0}}
	if need.SnapshotFolder == need.ContentFolder || isSameDisk(need.SnapshotFolder, need.ContentFolder) {
		disks = []diskNeed{{need.SnapshotFolder, need.Unpacked + need.Blob, need.Later}}
	}
	for _, d := range disks {
		missing, err := m.reserveOnDisk(ctx, d)
		if err != nil {
			return err
		}
		if missing > 0 {
			return nodereport.NoCopyError{Why: need.Why, Folder: d.folder, Needed: d.bytes, Missing: missing}
		}
	}
	return nil
}

func (m *Manager) reserveOnDisk(ctx context.Context, d diskNeed) (missing int64, err error) {
	if m.isOnStoreDisk(d.folder) {
		return m.cfg.Store.ReserveOutside(ctx, d.bytes, d.later)
	}
	return m.missingOnOtherDisk(d)
}

// MissingForImage returns how many bytes are missing to store the layers of a container image, and for containerd to
// pull `pulled` bytes into its folder. Preloaded models do not count as room.
func (m *Manager) MissingForImage(folder string, layers []store.Spec, pulled int64) (int64, error) {
	if missing, err := m.cfg.Store.MissingSpace(layers, 0, nil); err != nil || missing > 0 || pulled == 0 {
		return missing, err
	}
	if m.isOnStoreDisk(folder) {
		return m.cfg.Store.MissingBeside(layers, imageGrowth*pulled)
	}
	return m.missingOnOtherDisk(diskNeed{folder: folder, bytes: imageGrowth * pulled})
}

func (m *Manager) missingOnOtherDisk(d diskNeed) (int64, error) {
	free, err := disk.Free(d.folder)
	if err != nil {
		return 0, err
	}
	keep, err := m.cfg.KeepFree(d.folder)
	return keep + d.bytes - free, err
}

// isOnStoreDisk reports whether a folder of containerd is in the store's file system. Most nodes have one disk, so it
// assumes that for "", a folder that the peer does not see.
func (m *Manager) isOnStoreDisk(folder string) bool {
	return folder == "" || isSameDisk(folder, m.cfg.Store.Dir())
}

// isSameDisk reports whether two folders are in one file system, also if they are in different mounts of it.
func isSameDisk(a, b string) bool {
	var first, second unix.Stat_t
	return unix.Stat(a, &first) == nil && unix.Stat(b, &second) == nil && first.Dev == second.Dev
}

const (
	// unusedImagesInterval is how long containerd's answer about unused images counts. It takes a call for each container.
	unusedImagesInterval = time.Minute
	// unusedImagesTimeout is short, because a Pod may be waiting for the error.
	unusedImagesTimeout = 3 * time.Second
	// imageGrowth is about how many times its download an image takes on the disk, with its blobs and unpacked layers.
	imageGrowth = 3
)

// cachedSize is containerd's last answer about unused images.
type cachedSize struct {
	mu     sync.Mutex
	at     time.Time
	bytes  int64
	folder string
}

// withUnusedImages adds the unused container images to an error, if they are its cause.
func (m *Manager) withUnusedImages(ctx context.Context, e nodereport.NoRoomError) nodereport.NoRoomError {
	e.UnusedImages = m.unusedContainerImages(ctx, "", e.Missing)
	return e
}

// unusedContainerImages returns the size of the images that the kubelet could remove, if that would free the `missing`
// bytes on the disk of a folder. "" means the store's disk. It returns 0 otherwise, and if containerd does not answer.
func (m *Manager) unusedContainerImages(ctx context.Context, folder string, missing int64) int64 {
	if m.cfg.ContainerdSocket == "" {
		return 0
	}
	c := &m.unusedByKubelet
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.at) > unusedImagesInterval {
		var err error
		if c.bytes, c.folder, err = m.askForUnusedImages(ctx); err != nil { // normal on a node with another runtime
			m.cfg.Log.Debug("cannot ask containerd for unused images", "error", err)
		}
		c.at = time.Now()
	}
	if imageGrowth*c.bytes < missing || !isSameDisk(c.folder, cmp.Or(folder, m.cfg.Store.Dir())) {
		return 0
	}
	return c.bytes
}

func (m *Manager) askForUnusedImages(ctx context.Context) (bytes int64, folder string, err error) {
	client, err := snapshots.New(m.cfg.ContainerdSocket)
	if err != nil {
		return 0, "", err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	var held []digest.Digest // removing these frees nothing while Shoal holds their snapshots
	for _, d := range m.cfg.Demands().Wanted {
		if img := d.pinned(); img != nil && d.InContainerd {
			held = append(held, img.Digest())
		}
	}
	ctx, cancel := context.WithTimeout(ctx, unusedImagesTimeout)
	defer cancel()
	return client.UnusedImages(ctx, held)
}
