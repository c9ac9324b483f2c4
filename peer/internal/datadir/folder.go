// Package datadir claims, moves and removes the folder of a peer. Commands call it through package peer. It
// removes only what a peer has created, and never a model that a Pod uses.
package datadir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/internal/state"
)

// claimFile marks a folder as that of a peer. It contains the number of folders that Claim created: the folder
// and its parents. An earlier version could leave an empty file after a power failure, which counts as 0.
const (
	claimFile = ".shoal-peer"
	claimTemp = claimFile + ".tmp" // of earlier versions
)

// MountedDir is the name of the folder in a peer's folder where package csi mounts its models again, read-only.
const MountedDir = "mounted"

// RegistryDir is the name of the folder in a peer's folder where the built-in registry stores its images, if it uses the
// disk of this node.
const RegistryDir = builtin.Folder

// certificates are the files that a peer writes below certs. That folder may also contain unrelated files, such as the
// key of a certificate authority.
var certificates = []string{
	"certs/ca.crt", "certs/tls.crt", "certs/tls.key", "certs/ca.crt.tmp", "certs/tls.crt.tmp", "certs/tls.key.tmp",
	"certs/settings.json", // has the keys of the gossip
}

// contents are the other names in a peer's folder: those of a claim, of state.Folder, and of the store. The lock is the
// last one, because it is held until everything else is removed. RegistryDir is not among them, because it may stay.
var contents = []string{claimTemp, "node", "pins.json", ".pins.json.tmp", MountedDir, "models", "records", "blobs", "lock"}

// stateIn returns the saved state in the folder of a peer.
func stateIn(dir string) state.Folder { return state.Folder{Dir: filepath.Join(dir, "node")} }

// Claim creates the folder of a peer and marks it, so that Remove can remove it later. It is called before
// anything is written there. It refuses a folder that contains unrelated files: the store removes unknown files below
// models and blobs, and Remove removes both folders. It also refuses the folder of a newer release.
func Claim(dir string) error {
	if err := stateIn(dir).CheckFormat(); err != nil {
		return err
	}
	created, err := disk.MakeTree(dir)
	if err != nil {
		return err
	}
	name := filepath.Join(dir, claimFile)
	switch claim, err := os.ReadFile(name); {
	case len(claim) > 0:
		return nil
	case errors.Is(err, fs.ErrNotExist):
		other, err := fileOfOthers(dir, "certs") // a person may have issued the node's certificate into it
		if err != nil {
			return err
		}
		if other != "" && !hasStore(dir) {
			return fmt.Errorf("%s has files that are not Shoal's, such as %s: choose a new or empty folder for the peer, such as %s", dir, other, filepath.Join(dir, "shoal"))
		}
	case err != nil:
		return err
	}
	return disk.WriteFile(name, []byte(strconv.Itoa(created)+"\n"), 0o644)
}

// fileOfOthers returns the name of an unrelated file in an unclaimed folder, or "" if there is none. It ignores the
// names in allowed.
func fileOfOthers(dir string, allowed ...string) (string, error) {
	entries, err := os.ReadDir(dir)
	// The root of a file system has lost+found. Temporary files are left over from a claim that was interrupted.
	allowed = append(allowed, "lost+found", claimTemp)
	for _, e := range entries {
		if !slices.Contains(allowed, e.Name()) && !strings.HasPrefix(e.Name(), disk.TempPrefix) {
			return e.Name(), err
		}
	}
	return "", err
}

// hasStore reports whether dir belongs to an earlier version of the peer, which wrote no claimFile. Only a store
// creates all of these names.
func hasStore(dir string) bool {
	for _, name := range []string{"lock", "blobs", "records", "models/by-name"} {
		if _, err := os.Lstat(filepath.Join(dir, name)); err != nil {
			return false
		}
	}
	return true
}

// lockRetry is how often Remove tries to lock a folder that is in use.
const lockRetry = 200 * time.Millisecond

// Remove removes what a peer has created in its folder, and the folder itself if the peer created it and nothing
// is left in it. It waits until no peer has the folder locked. If `keepModels` is true, or while Pods use models, it
// removes only certificates and keys. If Pods use models, the error names them. Remove returns the disk space
// that the models took, in bytes. A missing folder is not an error. The folder of a newer release is refused.
//
// RegistryDir stays if it has images, because they may be the only copy of uploaded models.
func Remove(ctx context.Context, dir string, keepModels bool) (bytes int64, err error) {
	created, claimed, err := readClaim(dir)
	if err != nil || !claimed {
		return 0, err
	}
	if err := stateIn(dir).CheckFormat(); err != nil {
		return 0, err
	}
	lock, err := store.Lock(dir)
	for errors.Is(err, store.ErrLocked) {
		if !retry.SleepAbout(ctx, lockRetry) {
			return 0, fmt.Errorf("a peer still runs: %w", err)
		}
		lock, err = store.Lock(dir)
	}
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	bytes, err = bytesOnDisk(filepath.Join(dir, "blobs"))
	if err != nil {
		return 0, err
	}
	if err := removeCertificates(dir); err != nil || keepModels {
		return bytes, err
	}
	if err := awaitUnmounts(ctx, dir); err != nil {
		return bytes, err
	}
	hasImages, err := builtin.HasImages(filepath.Join(dir, RegistryDir))
	if err != nil {
		return bytes, err
	}
	return bytes, removeContents(dir, created, hasImages)
}

// readClaim returns how many folders were created for a peer's folder. claimed is false if there is nothing to remove.
func readClaim(dir string) (created int, claimed bool, err error) {
	name := filepath.Join(dir, claimFile)
	claim, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		other, err := fileOfOthers(dir)
		if other == "" && (err == nil || errors.Is(err, fs.ErrNotExist)) {
			return 0, false, nil
		}
		return 0, false, errors.Join(err, fmt.Errorf("%s is not the folder of a peer (it has no %s): nothing was removed", dir, claimFile))
	}
	if err != nil || len(claim) == 0 {
		return 0, err == nil, err
	}
	created, err = strconv.Atoi(strings.TrimSpace(string(claim)))
	if err != nil {
		return 0, false, fmt.Errorf("%s: %w", name, err)
	}
	return created, true, nil
}

func removeCertificates(dir string) error {
	for _, name := range certificates {
		if err := disk.Remove(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	if err := disk.RemoveUnfinished(filepath.Join(dir, "certs")); err != nil {
		return err
	}
	disk.RemoveMade(filepath.Join(dir, "certs"), 1)
	return nil
}

func removeContents(dir string, created int, keepRegistry bool) error {
	if err := csi.CloseView(filepath.Join(dir, MountedDir)); err != nil {
		return err
	}
	names := contents
	if !keepRegistry {
		names = append([]string{RegistryDir}, contents...)
	}
	for _, name := range names {
		if err := disk.RemoveTree(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	if keepRegistry { // claimFile stays too, or the next peer would refuse the folder
		return disk.RemoveUnfinished(dir)
	}
	if err := errors.Join(disk.RemoveUnfinished(dir), os.Remove(filepath.Join(dir, claimFile))); err != nil {
		return err
	}
	disk.RemoveMade(dir, created)
	return nil
}

// unmountTimeout is how long Remove waits for the kubelet to unmount the models of Pods that are ending.
const unmountTimeout = 30 * time.Second

// awaitUnmounts waits until no Pod has a model of the folder mounted. On a timeout, the error names the remaining Pods.
// While it waits, awaitUnmounts serves the kubelet's unmount calls: without a CSI driver, a Pod that has a model
// mounted could not be deleted.
func awaitUnmounts(ctx context.Context, dir string) error {
	models := filepath.Join(dir, "models")
	mounted, err := csi.Mounted(models)
	if err != nil || len(mounted) == 0 {
		return err
	}
	known, err := stateIn(dir).Volumes()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, unmountTimeout)
	defer cancel()
	served := make(chan error, 1)
	for target := range mounted {
		kubelet, _, _ := strings.Cut(target, "/pods/")
		go func() { served <- csi.ServeUnmounts(ctx, kubelet, models) }()
		break // a node has one kubelet
	}
	for len(mounted) > 0 && retry.SleepAbout(ctx, lockRetry) {
		mounted, err = csi.Mounted(models)
		if err != nil {
			break
		}
	}
	cancel()
	if err := errors.Join(err, <-served); err != nil || len(mounted) == 0 {
		return err
	}
	for _, v := range known {
		if mounted[v.Target] != "" {
			mounted[v.Target] = v.Pod
		}
	}
	pods := slices.Compact(slices.Sorted(maps.Values(mounted)))
	return fmt.Errorf("the models in %s stay, because Pods use them: %s; run this command again, and delete these Pods while it runs", dir, strings.Join(pods, ", "))
}

// bytesOnDisk returns how many bytes the files below dir take on the disk. A file with several hard links counts once.
func bytesOnDisk(dir string) (sum int64, err error) {
	seen := map[[2]uint64]bool{}
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		var st unix.Stat_t
		if err := unix.Lstat(path, &st); err != nil {
			return fmt.Errorf("stat %s: %w", path, err)
		}
		if id := [2]uint64{uint64(st.Dev), st.Ino}; !seen[id] { //nolint:unconvert // the type differs between platforms
			seen[id] = true
			sum += st.Blocks * 512 // st_blocks counts units of 512 bytes on every file system
		}
		return nil
	})
	return sum, err
}
