package member

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/shoal-project/shoal/internal/prefetch"
)

// prefetchesPerMirror is how many layers a mirror reads ahead at the same time. It is what a slow node asks for.
const prefetchesPerMirror = 3

// prefetcher asks the region's mirrors for announced layers, in order. It asks once for each: what fails is read when nodes
// need it.
type prefetcher struct {
	mirrors *prefetch.Client
	log     *slog.Logger
	wanted  chan []prefetch.Request // capacity 1: the latest list
}

func newPrefetcher(mirrors *prefetch.Client, log *slog.Logger) *prefetcher {
	return &prefetcher{mirrors: mirrors, log: log, wanted: make(chan []prefetch.Request, 1)}
}

// setWanted replaces the list of layers. It is called by one goroutine.
func (p *prefetcher) setWanted(layers []prefetch.Request) {
	select {
	case <-p.wanted:
	default:
	}
	p.wanted <- layers
}

// Start implements manager.Runnable.
func (p *prefetcher) Start(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	free := prefetchesPerMirror * p.mirrors.Mirrors()
	ended := make(chan struct{}, free)
	var wanted []prefetch.Request
	asked := map[prefetch.Layer]context.CancelFunc{}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ended:
			free++
		case wanted = <-p.wanted:
			maps.DeleteFunc(asked, func(l prefetch.Layer, cancel context.CancelFunc) bool {
				gone := !slices.ContainsFunc(wanted, func(r prefetch.Request) bool { return r.Layer == l })
				if gone {
					cancel() // the mirror still finishes the layer
				}
				return gone
			})
		}
		for _, r := range wanted {
			if free == 0 || asked[r.Layer] != nil {
				continue
			}
			fetching, cancel := context.WithCancel(ctx)
			asked[r.Layer], free = cancel, free-1
			running.Go(func() {
				defer cancel()
				p.fetch(fetching, r)
				ended <- struct{}{}
			})
		}
	}
}

func (p *prefetcher) fetch(ctx context.Context, r prefetch.Request) {
	r.Room /= int64(p.mirrors.Mirrors())
	if err := p.mirrors.Fetch(ctx, r); err != nil && ctx.Err() == nil {
		p.log.InfoContext(ctx, "the mirror reads a layer only when the image is complete", "repository", r.Repository, "digest", r.Digest, "error", err)
	}
}
