package datadir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Previous are the folders that the peer of a node had before its present one. Their models are moved to the
// present folder if that is on the same file system. Otherwise each model is removed when no Pod uses it.
//
// RegistryDir is never moved. It may have the only copy of uploaded models, the registry may be writing to it, and the
// peer of an earlier release looks for it there after a rollback.
type Previous struct {
	dir      string   // the present folder
	previous []string // the latest first
	log      *slog.Logger

	registry     string
	hiddenImages []string              // other folders of the registry that have images
	failure      atomic.Pointer[error] // of the last attempt to clear the folders
}

// TakeOver moves the models of a previous folder to dir, which is claimed and not open yet. previous has the
// latest folder first. After a crash, the next call continues the move.
func TakeOver(dir string, previous []string, log *slog.Logger) (*Previous, error) {
	p := &Previous{dir: dir, previous: Others(dir, previous), log: log}
	for _, old := range p.previous {
		if rest, ok := strings.CutPrefix(filepath.Clean(dir), filepath.Clean(old)+"/"); ok {
			if name, _, _ := strings.Cut(rest, "/"); name == RegistryDir || slices.Contains(contents, name) {
				return nil, fmt.Errorf("%s is among the peer's own files in its previous folder %s: choose another folder", dir, old)
			}
		}
		if hasLock(dir) || !hasLock(old) {
			continue
		}
		if err := moveStore(old, dir); err != nil {
			log.Warn("the models of the previous folder are not moved: the node fetches those that it needs", "path", old, "error", err)
		} else {
			log.Info("the models of the previous folder are moved", "path", old)
		}
	}
	p.findRegistry()
	return p, nil
}

// Others returns those of the folders that a peer has used. It leaves out dir, also under another name.
func Others(dir string, folders []string) []string {
	own, _ := os.Stat(dir) // nil is the same as no other file
	return slices.DeleteFunc(slices.Clone(folders), func(folder string) bool {
		info, err := os.Stat(folder)
		if err != nil {
			return errors.Is(err, fs.ErrNotExist)
		}
		_, err = os.Lstat(filepath.Join(folder, claimFile))
		return os.SameFile(own, info) || errors.Is(err, fs.ErrNotExist) && !hasStore(folder)
	})
}

func hasLock(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, "lock"))
	return !errors.Is(err, fs.ErrNotExist)
}

// movedNames are what moveStore renames, in this order. Mounted folders never lose both their records and their pins,
// so a peer can open either store after any step. The move is complete when the new folder has the lock.
var movedNames = []string{"blobs", "records", "models", "pins.json", "node", "lock"}

// moveStore renames what a peer has stored. The mounts of Pods follow their folders.
func moveStore(old, dir string) (err error) {
	from, to, err := openInOneMount(old, dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, from.Close(), to.Close()) }()
	if err := Claim(old); err != nil {
		return err
	}
	lock, err := store.Lock(old)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	for _, name := range movedNames {
		if err := renameBetween(from, to, name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// findRegistry chooses the first folder of the registry that has images, or else the first one that exists.
func (p *Previous) findRegistry() {
	p.registry = filepath.Join(p.dir, RegistryDir)
	if len(p.previous) == 0 {
		return
	}
	var filled, empty []string
	for _, dir := range append([]string{p.dir}, p.previous...) {
		folder := filepath.Join(dir, RegistryDir)
		if _, err := os.Lstat(folder); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		// A folder that cannot be read may have images. The registry must not start empty elsewhere.
		if hasImages, err := builtin.HasImages(folder); hasImages || err != nil {
			filled = append(filled, folder)
		} else {
			empty = append(empty, folder)
		}
	}
	p.registry = slices.Concat(filled, empty, []string{p.registry})[0]
	if len(filled) > 1 {
		p.hiddenImages = filled[1:]
	}
}

// RegistryDir returns the folder of the built-in registry on this node.
func (p *Previous) RegistryDir() string { return p.registry }

// Problems returns what a person has to do about the folders.
func (p *Previous) Problems() []wire.Problem {
	var messages []string
	if err := p.failure.Load(); err != nil && *err != nil {
		messages = append(messages, fmt.Sprintf("a previous folder of the peer cannot be cleared (%v): correct that, or delete it", *err))
	}
	for _, folder := range p.hiddenImages {
		messages = append(messages, fmt.Sprintf("the built-in registry uses %s, but %s has images, too: "+
			"upload the models that are missing again, and then delete the second folder", p.registry, folder))
	}
	if len(messages) == 0 {
		return nil
	}
	return []wire.Problem{{Reason: "PreviousFolder", Message: strings.Join(messages, "; ")}}
}

// clearInterval is how often the peer looks whether Pods still use the models of a previous folder.
const clearInterval = 10 * time.Second

// Clear returns when nothing but RegistryDir is left in the previous folders, or when ctx ends.
func (p *Previous) Clear(ctx context.Context) {
	for left := slices.Clone(p.previous); len(left) > 0; {
		var failure error
		left = slices.DeleteFunc(left, func(dir string) bool {
			done, err := clearFolder(dir)
			failure = errors.Join(failure, err)
			if done {
				p.log.Info("the previous folder has no models", "path", dir)
			}
			return done
		})
		if before := p.failure.Swap(&failure); failure != nil && (before == nil || *before == nil) {
			p.log.Warn("a previous folder cannot be cleared", "error", failure)
		}
		if len(left) > 0 && !retry.SleepAbout(ctx, clearInterval) {
			return
		}
	}
}

// clearFolder removes all that no Pod uses from a previous folder. done is false while Pods use models.
func clearFolder(dir string) (done bool, err error) {
	if err := Claim(dir); err != nil {
		return false, err
	}
	lock, err := store.Lock(dir)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	used, err := usedTrees(dir)
	if err = errors.Join(err, removeCertificates(dir)); err != nil {
		return false, err
	}
	if len(used) > 0 {
		return false, removeAllButTrees(dir, used)
	}
	created, _, err := readClaim(dir)
	if err != nil {
		return false, err
	}
	_, errRegistry := os.Lstat(filepath.Join(dir, RegistryDir))
	err = removeContents(dir, created, !errors.Is(errRegistry, fs.ErrNotExist))
	return err == nil, err
}

// usedTrees returns the names of the folders in dir/models that Pods use. The mounts alone do not tell: after a restart
// of the kubelet, a volume shows the present folder, while its containers still read the previous one.
func usedTrees(dir string) (map[string]bool, error) {
	mounted, err := csi.Mounted(filepath.Join(dir, "models"))
	if err != nil {
		return nil, err
	}
	used := map[string]bool{}
	for _, tree := range mounted {
		used[filepath.Base(tree)] = true
	}
	saved, _ := stateIn(dir).Volumes() // damaged only by a power failure, which ends all containers
	for _, v := range saved {
		if _, err := os.Lstat(v.Target); !errors.Is(err, fs.ErrNotExist) {
			used[v.Tree.Encoded()] = true
		}
	}
	return used, nil
}

// removeAllButTrees keeps these folders in dir/models, and such caches and selections. All have their own links to files.
// It keeps the pins too, which protect the folders from a peer that returns to dir.
func removeAllButTrees(dir string, used map[string]bool) error {
	names := []string{"records", "blobs"}
	folders := []string{"models"}
	for _, links := range []string{filepath.Join("models", store.CachesDir), filepath.Join("models", store.SelectionsDir)} {
		if _, err := os.Lstat(filepath.Join(dir, links)); !errors.Is(err, fs.ErrNotExist) {
			folders = append(folders, filepath.Dir(links), links)
		}
	}
	for _, folder := range folders {
		entries, err := os.ReadDir(filepath.Join(dir, folder))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		for _, e := range entries {
			tree, _, _ := strings.Cut(e.Name(), "-")
			name := filepath.Join(folder, e.Name())
			isForSidecars := name == filepath.Join("models", store.ProgramDir) && len(used) > 0
			if !used[tree] && !isForSidecars && !slices.Contains(folders, name) {
				names = append(names, name)
			}
		}
	}
	for _, name := range names {
		if err := disk.RemoveTree(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return nil
}
