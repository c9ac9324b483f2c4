package memory

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"
	"time"
)

const (
	// pressureInterval is how often the Keeper checks how much memory is available. The kubelet checks every 10 s.
	pressureInterval = time.Second
	// deactivateSize is how many bytes are deactivated between two checks. That takes about 5 ms.
	deactivateSize = 256 << 20
)

// errEnough ends a walk through files, because enough memory is available.
var errEnough = errors.New("enough memory is available")

// relievePressure makes sure that models cause no memory pressure. It returns how long it took.
//
// The kernel drops the pages of models as soon as a process needs the memory. But the kubelet counts pages that were
// used twice, for example written and then hashed, as used memory, and evicts Pods. So when less memory than Reserve is
// available above the kubelet's thresholds, the Keeper deactivates such pages until that is twice the Reserve.
func (k *Keeper) relievePressure(ctx context.Context) time.Duration {
	began := time.Now()
	if now, err := k.limits(); err != nil || now.spare(k.cfg.Thresholds()) >= k.cfg.Reserve {
		return 0
	}
	seen := map[inode]bool{}
	for _, t := range slices.Backward(k.cfg.Trees()) { // pages that are deactivated first are also dropped first
		if !k.deactivateFiles(ctx, t.folders(), seen, !t.InUse) {
			return time.Since(began)
		}
	}
	if k.cfg.OtherFiles != "" {
		k.deactivateFiles(ctx, []string{k.cfg.OtherFiles}, seen, false)
	}
	return time.Since(began)
}

// deactivateFiles deactivates the pages of the files below dirs. If that fails and mayDrop is set, it drops the pages
// instead. It reports whether more memory has to become available.
func (k *Keeper) deactivateFiles(ctx context.Context, dirs []string, seen map[inode]bool, mayDrop bool) (more bool) {
	err := eachFile(ctx, dirs, seen, func(f *os.File, file File) error {
		for off := int64(0); off < file.Size; off += deactivateSize {
			if now, err := k.limits(); err != nil || now.spare(k.cfg.Thresholds()) >= 2*k.cfg.Reserve {
				return cmp.Or(err, errEnough)
			}
			err := deactivate(f, off, min(deactivateSize, file.Size-off))
			if err != nil && mayDrop {
				return dropPages(f)
			}
			if err = cmp.Or(err, ctx.Err()); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil && !errors.Is(err, errEnough) && ctx.Err() == nil {
		k.log.Warn("cannot deactivate pages of models, which count as used memory", "folder", dirs[0], "error", err)
	}
	return !errors.Is(err, errEnough) && ctx.Err() == nil
}

// makeRoom drops pages of models that are less important than trees[i], if that model needs their memory. `missing` is
// how many bytes of trees[i] are not in memory, and `cached` how many bytes all models have in memory. Files that
// belong to a model which stays are not dropped: versions of a model share files. makeRoom returns how many bytes it
// has dropped.
func (k *Keeper) makeRoom(ctx context.Context, trees []Tree, i int, cached, missing int64) (dropped int64) {
	staying, mayGo := splitByImportance(trees, i)
	var seen map[inode]bool
	for _, other := range slices.Backward(mayGo) {
		now, err := k.limits()
		if err != nil || now.above(k.cfg.Thresholds()).room(cached-dropped, k.cfg.Reserve) >= missing {
			return dropped
		}
		s, _ := k.State(other.Dir)
		if s.InMemory <= spanSize { // less memory would not be enough to load another span
			continue
		}
		if seen == nil {
			seen = map[inode]bool{}
			for _, t := range staying {
				if err := eachFile(ctx, t.folders(), seen, func(*os.File, File) error { return nil }); err != nil {
					return dropped // the model was just removed, and the next round has a new list
				}
			}
		}
		if err := dropExcept(ctx, other.folders(), seen); err != nil {
			k.log.Warn("cannot drop a model from memory for a more important one", "model", other.Name, "error", err)
			continue
		}
		inMemory, _ := Sum(k.measureModel(ctx, other))
		dropped += s.InMemory - inMemory
	}
	return dropped
}

// splitByImportance returns which models stay in memory when trees[i] needs room, and which may be dropped. `trees` are
// in the order of their importance. Models in use stay, and so do kept models with at least the same priority.
func splitByImportance(trees []Tree, i int) (staying, mayGo []Tree) {
	staying = slices.Clone(trees[:i+1])
	for _, other := range trees[i+1:] {
		if other.InUse || other.Keep && other.Priority >= trees[i].Priority {
			staying = append(staying, other)
		} else {
			mayGo = append(mayGo, other)
		}
	}
	return staying, mayGo
}
