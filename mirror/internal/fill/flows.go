package fill

import (
	"slices"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
	"github.com/shoal-project/shoal/mirror/upstreams"
	"github.com/shoal-project/shoal/tracker/wire"
)

// meters measure the blobs of one repository: from upstream to the disk, and from there to readers.
type meters struct{ in, out flowmeter.Meter }

// metersOf returns the meters of a blob. Those of a File are not reported, because no node waits for it.
func (c *Cache) metersOf(repo upstreams.Repository, key store.Key) *meters {
	if isFile(key) {
		return new(meters)
	}
	name := repo.Upstream + "/" + repo.Name
	if known, ok := c.meters.Get(name); ok {
		return known
	}
	added := new(meters)
	if known, ok, _ := c.meters.PeekOrAdd(name, added); ok {
		return known
	}
	return added
}

// Flows describes the repositories for which the mirror waits for upstream or its disk, sorted by name.
func (c *Cache) Flows() (flows []wire.MirrorFlow) {
	for _, name := range slices.Sorted(slices.Values(c.meters.Keys())) {
		m, ok := c.meters.Peek(name)
		if !ok {
			continue
		}
		if limit, rate := limitOf(m.in.Flow(), m.out.Flow()); limit != "" {
			flows = append(flows, wire.MirrorFlow{Name: name, Limit: limit, BytesPerSecond: rate})
		}
	}
	return flows
}

// limitOf returns what holds up a repository, and its rate. The limit is "" if the mirror only waits for readers.
func limitOf(in, out flowmeter.Flow) (limit wire.FlowLimit, bytesPerSecond int64) {
	readersLag := in.Slowest == "" || out.BytesPerSecond < in.BytesPerSecond
	switch {
	case out.Slowest == flowmeter.Reading && readersLag:
		return wire.LimitDiskReads, out.BytesPerSecond
	case in.Slowest == flowmeter.Writing:
		return wire.LimitDiskWrites, in.BytesPerSecond
	case in.Slowest == flowmeter.Reading:
		return wire.LimitUpstream, in.BytesPerSecond
	}
	return "", 0
}
