package snapshots

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/model"
)

// replaceCopies turns the layers that containerd has unpacked for Shoal into links, if links have become possible, as
// after a change of the peer's folder. New snapshots cannot replace them, because images and Pods keep the old ones.
// folders are those of the layers. A file that cannot be linked stays a copy, and the label of its snapshot says why.
func (ch *chain) replaceCopies(folders []string) {
	if ch.snapshotter != "overlayfs" || len(folders) != len(ch.image.Layers) {
		return
	}
	for i, folder := range folders {
		if ch.done[i].GetLabels()[copiedLabel] == "" {
			continue
		}
		for _, f := range ch.image.Layers[i].Files {
			if !isLinked(ch.image.Dir, folder, f) && replaceByLink(ch.image.Dir, folder, f) != nil {
				return
			}
		}
	}
}

// replaceByLink replaces a file of a snapshot atomically by a link to the same file in dir. A Pod that has the copy open
// continues to read it.
func replaceByLink(dir, snapshot string, f model.TarFile) error {
	source, target := filepath.Join(dir, f.Path), filepath.Join(snapshot, f.Path)
	if err := checkLinkable(source, snapshot, f); err != nil {
		return err
	}
	// Pods do not see the folder above the files, and containerd removes it with the snapshot.
	link := filepath.Join(filepath.Dir(snapshot), "shoal-link")
	if err := disk.Remove(link); err != nil {
		return err
	}
	if err := os.Link(source, link); err != nil {
		return err
	}
	if err := os.Rename(link, target); err != nil {
		return errors.Join(err, os.Remove(link))
	}
	return disk.SyncDir(filepath.Dir(target))
}
