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
	// deactivateSize is how many bytes are deactivated between two checks. That takes 5 to 16 ms, active or not.
	deactivateSize = 256 << 20
	// marginShare adds a 32nd of the memory to the Reserve. On a node with 1 TiB, that lasts 6 s if Pods take 5 GiB/s.
	marginShare = 32
	// A round tries one of every sampleEvery spans. For 700 GB, that takes 1 to 3 s instead of 13 to 42 s. The next round
	// is sampleStep spans further. The two numbers have no common factor, so 16 rounds try all spans.
	sampleEvery, sampleStep = 16, 7
	// A rest ends early if spare memory falls by an eighth, and by at least leastFall. Smaller changes are normal.
	fallShare, leastFall = 8, 64 << 20
)

// errEnough ends a walk through files, because enough memory is available.
var errEnough = errors.New("enough memory is available")

// guard relieves pressure until ctx ends. It rests after its work, because Pods may keep memory short for days. But it
// keeps checking: after 13 s of work, the rest lasts over four minutes, in which Pods could be evicted.
func (k *Keeper) guard(ctx context.Context) {
	var restUntil time.Time
	var highest int64 // spare bytes, since the last work began
	repeat(ctx, pressureInterval, pressureInterval, func(ctx context.Context) time.Duration {
		spare, margin := k.spareMemory()
		highest = max(highest, spare)
		resting := time.Now().Before(restUntil) && highest-spare < max(highest/fallShare, leastFall)
		if spare < margin && !resting {
			busy := k.relievePressure(ctx)
			after, _ := k.spareMemory()
			highest, restUntil = max(spare, after), time.Now().Add(restFactor*busy)
		}
		return 0
	})
}

// spareMemory returns how many bytes processes can take before the kubelet may evict Pods, and how many that should be
// at least. Both are 0 if they are not known, which means no pressure.
func (k *Keeper) spareMemory() (spare, margin int64) {
	now, err := k.limits()
	if err != nil {
		return 0, 0
	}
	smallest := slices.MinFunc(now, func(a, b limit) int { return cmp.Compare(a.size, b.size) })
	return now.spare(k.cfg.Thresholds()), k.cfg.Reserve + smallest.size/marginShare
}

// relievePressure makes sure that models cause no memory pressure. It returns how long it took.
//
// The kernel drops the pages of models as soon as a process needs the memory. But the kubelet counts pages that were
// used twice, for example written and then hashed, as used memory, and evicts Pods. So when less than the margin is
// spare, the Keeper deactivates such pages until twice the margin is spare.
//
// A walk through all pages finds the active ones too late. So does one that resumes: Pods make pages active again behind
// it, and may have mapped all those ahead. So each round takes samples from all files.
func (k *Keeper) relievePressure(ctx context.Context) time.Duration {
	began := time.Now()
	if spare, margin := k.spareMemory(); spare >= margin {
		return 0
	}
	trees := k.cfg.Trees()
	if k.cfg.OtherFiles != "" {
		trees = slices.Concat([]Tree{{Dir: k.cfg.OtherFiles, InUse: true}}, trees)
	}
	warned := map[string]bool{}
	for round := range int64(sampleEvery) {
		seen := map[inode]bool{}
		for _, t := range slices.Backward(trees) { // pages that are deactivated first are also dropped first
			err := k.deactivateSamples(ctx, t, seen, round*sampleStep%sampleEvery)
			if errors.Is(err, errEnough) || ctx.Err() != nil {
				return time.Since(began)
			}
			if err != nil && !warned[t.Dir] {
				warned[t.Dir] = true
				k.log.Warn("cannot deactivate pages of models, which count as used memory",
					"folder", t.folders()[0], "error", err)
			}
		}
	}
	return time.Since(began)
}

// deactivateSamples does one round for a model. For sample 3, it deactivates the spans 3, 19, 35 and so on, and each span
// behind one that has helped. If that fails and no Pod uses the model, it drops the pages instead.
func (k *Keeper) deactivateSamples(ctx context.Context, t Tree, seen map[inode]bool, sample int64) error {
	var position int64 // counts through all files, so that small files are sampled like a large one
	var helped bool
	before, _ := k.spareMemory()
	return eachFile(ctx, t.folders(), seen, func(f *os.File, file File) error {
		for off := int64(0); off < file.Size; off += deactivateSize {
			if !helped && (position+off)/deactivateSize%sampleEvery != sample {
				continue
			}
			n := min(deactivateSize, file.Size-off)
			err := k.deactivate(f, off, n)
			if err != nil && !t.InUse {
				err = dropPages(f)
			}
			if err = cmp.Or(err, ctx.Err()); err != nil {
				return err
			}
			spare, margin := k.spareMemory()
			if spare >= 2*margin {
				return errEnough
			}
			helped = spare-before > n/4 // Pods take a part of the gain meanwhile
			before = spare
		}
		position += file.Size
		return nil
	})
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
