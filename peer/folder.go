package peer

import (
	"context"
	"log/slog"

	"github.com/shoal-project/shoal/peer/internal/containerd/imagevolume"
	"github.com/shoal-project/shoal/peer/internal/datadir"
	"github.com/shoal-project/shoal/tracker/wire"
)

// MountedDir is the name of the folder in a peer's folder where package csi mounts its models again, read-only.
const MountedDir = datadir.MountedDir

// RegistryDir is the name of the folder in a peer's folder where the built-in registry stores its images, if it uses the
// disk of this node.
const RegistryDir = datadir.RegistryDir

// ClaimFolder creates the folder of a peer and marks it, so that RemoveFolder can remove it later. Call it before
// anything is written there. It refuses a folder with unrelated files, and the folder of a newer release.
func ClaimFolder(dir string) error { return datadir.Claim(dir) }

// RemoveFolder waits until no peer uses dir, and removes what peers have created there. If keepModels is true, or
// while Pods use models, it removes only certificates and keys; the error names the Pods. RegistryDir stays if it
// has images. RemoveFolder returns the disk space that the models took, in bytes.
func RemoveFolder(ctx context.Context, dir string, keepModels bool) (bytes int64, err error) {
	return datadir.Remove(ctx, dir, keepModels)
}

// PreviousFolders are the folders that the peer of a node had before its present one.
type PreviousFolders struct{ folders *datadir.Previous }

// TakeOverFolders moves the models of a previous folder to dir, which is claimed and not open yet. previous has the
// latest folder first. After a crash, the next call continues the move.
func TakeOverFolders(dir string, previous []string, log *slog.Logger) (*PreviousFolders, error) {
	folders, err := datadir.TakeOver(dir, previous, log)
	if err != nil {
		return nil, err
	}
	return &PreviousFolders{folders}, nil
}

// RegistryDir returns the folder of the built-in registry on this node.
func (p *PreviousFolders) RegistryDir() string { return p.folders.RegistryDir() }

// Problems returns what a person has to do about the folders.
func (p *PreviousFolders) Problems() []wire.Problem { return p.folders.Problems() }

// Clear returns when nothing but RegistryDir is left in the previous folders, or when ctx ends.
func (p *PreviousFolders) Clear(ctx context.Context) { p.folders.Clear(ctx) }

// OtherPeerFolders returns those of the folders that a peer has used. It leaves out dir, also under another name.
func OtherPeerFolders(dir string, folders []string) []string { return datadir.Others(dir, folders) }

// ReleaseSnapshots lets the containerd at socket remove all snapshots that a peer has made. The peer must have ended. It
// does nothing if there is no such socket.
func ReleaseSnapshots(ctx context.Context, socket string) error {
	return imagevolume.ReleaseAll(ctx, socket)
}
