package state

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/tracker/wire"
)

// maxEndedUses is of how many models without Pods a node remembers the last use. It forgets the oldest.
const maxEndedUses = 256

// Uses remembers when Pods have last used each model. The store's own time does not tell: it also
// moves when a model arrives or is lent to a neighbour, and models with one image share it.
type Uses struct {
	saved Folder

	mu   sync.Mutex // also held while the file is written
	list []wire.Use // sorted by model, and never modified
}

// LoadUses reads the uses of the last run. After an error, the result begins anew.
func LoadUses(saved Folder) (*Uses, error) {
	var list []wire.Use
	if err := disk.IgnoreMissing(saved.Load(usesFile, &list)); err != nil {
		return &Uses{saved: saved}, err
	}
	return &Uses{saved: saved, list: list}, nil
}

// Update takes the number of Pods of each model that has any, and returns all uses. They apply even
// if they cannot be saved.
func (u *Uses) Update(pods map[string]int32, now time.Time) ([]wire.Use, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	var next []wire.Use
	for _, use := range u.list {
		if pods[use.Model] == 0 {
			next = append(next, wire.Use{Model: use.Model, Ended: cmp.Or(use.Ended, now.Unix())})
		}
	}
	slices.SortStableFunc(next, func(a, b wire.Use) int { return cmp.Compare(b.Ended, a.Ended) })
	next = next[:min(len(next), maxEndedUses)]
	for model, count := range pods {
		next = append(next, wire.Use{Model: model, Pods: count})
	}
	slices.SortFunc(next, func(a, b wire.Use) int { return cmp.Compare(a.Model, b.Model) })
	if slices.Equal(next, u.list) {
		return u.list, nil
	}
	u.list = next
	return next, u.saved.Save(usesFile, next)
}
