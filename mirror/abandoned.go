package mirror

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/tracker/wire"
)

// abandonedAfter is how long prefetched layers stay after their model was last unfinished. Another try of the packing
// may need them, and so does the finished model.
const abandonedAfter = 10 * time.Minute

// prefetched finds the layers of packings that have failed. The zero value is usable.
type prefetched struct {
	mu     sync.Mutex
	byRepo map[string]*prefetchedLayers // by host/repository
}

type prefetchedLayers struct {
	layers map[digest.Digest]bool
	last   time.Time // of a prefetch, or when the model was unfinished
	// listed means that the model has been among the unfinished ones. Otherwise nothing shows
	// whether its packing goes on.
	listed bool
}

func (p *prefetched) add(repository string, layer digest.Digest, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.byRepo == nil {
		p.byRepo = map[string]*prefetchedLayers{}
	}
	if p.byRepo[repository] == nil {
		p.byRepo[repository] = &prefetchedLayers{layers: map[digest.Digest]bool{}}
	}
	p.byRepo[repository].layers[layer], p.byRepo[repository].last = true, now
}

// takeEnded returns the layers of the models that are no longer unfinished, and forgets them.
func (p *prefetched) takeEnded(unfinished []wire.DesiredModel, now time.Time) map[digest.Digest]bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	ended := map[digest.Digest]bool{}
	for repository, r := range p.byRepo {
		isHere := func(m wire.DesiredModel) bool { return strings.HasPrefix(m.Reference, repository+"@") }
		if slices.ContainsFunc(unfinished, isHere) {
			r.last, r.listed = now, true
		}
		if now.Sub(r.last) < abandonedAfter {
			continue
		}
		if r.listed {
			maps.Copy(ended, r.layers)
		}
		delete(p.byRepo, repository)
	}
	return ended
}
