package registries

import (
	"cmp"
	"slices"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/cloud/acr"
)

// This file counts how often a model crosses between regions on its way to its registries (ADR 44).
// The hub chooses its registries by that count, and shoal plan prints it.
//
// All bytes pass through the hub, unless a registry mounts them from another of its repositories. A
// place without a region counts as outside of every region. Registries are given by their index in
// spec.targets.registries. All functions are pure.

// Borders says where the hub, the source and the registries of a model are. Each region may be "".
type Borders struct {
	Hub, SourceRegion string
	// SourceHost is the registry of a source that is an image, or "".
	SourceHost string
	Registries []Location
}

// BordersOf returns the places of a spec that names its registries. A hub without a region is taken to
// be beside the bucket.
func BordersOf(spec *v1alpha1.ModelDistributionSpec, hubRegion string) Borders {
	source := &spec.ModelSource
	m := Borders{SourceRegion: sources.Region(source), Registries: Locations(spec)}
	m.Hub = cmp.Or(hubRegion, m.SourceRegion)
	if source.PVC != nil {
		m.SourceRegion = m.Hub
	}
	if source.Image != nil {
		from, _, _ := ImageLocation(source.Image) // the packing reports the error
		m.SourceHost, m.SourceRegion = from.Host, m.regionOfHost(from.Host)
	}
	return m
}

func (m Borders) regionOfHost(host string) string {
	if host == builtin.Host {
		return m.Hub
	}
	for _, l := range m.Registries {
		if l.Host == host && l.Region != "" {
			return l.Region
		}
	}
	parsed, _ := acr.ParseHost(host)
	return parsed.Region
}

// FromSource stands for the model's source, in place of the index of a registry.
const FromSource = -1

// Region returns the region of a registry, or of Source.
func (m Borders) Region(i int) string {
	switch {
	case i == FromSource:
		return m.SourceRegion
	case m.Registries[i].Host == builtin.Host:
		return m.Hub
	}
	return m.Registries[i].Region
}

// Mounts reports whether a registry gets the layers of another one, or of Source, without the hub.
func (m Borders) Mounts(from, to int) bool {
	if from == FromSource {
		return m.SourceHost == m.Registries[to].Host
	}
	return m.Registries[from].Host == m.Registries[to].Host
}

// Crossing is one passage from a region to another.
type Crossing struct{ From, To string }

// Crossings returns those of the way from a registry, or from Source, to a registry: at most two.
func (m Borders) Crossings(from, to int) []Crossing {
	if m.Mounts(from, to) {
		return nil
	}
	hops := []Crossing{{m.Region(from), m.Hub}, {m.Hub, m.Region(to)}}
	return slices.DeleteFunc(hops, func(c Crossing) bool { return c.From != "" && c.From == c.To })
}

// NearestFirst sorts the registries from which one can be filled. Equal ones keep their order.
func (m Borders) NearestFirst(from []int, to int) []int {
	distance := func(i int) int {
		if m.Mounts(i, to) {
			return -1
		}
		return len(m.Crossings(i, to))
	}
	return slices.SortedStableFunc(slices.Values(from), func(a, b int) int { return distance(a) - distance(b) })
}

// FilledFrom returns where a registry gets an image that the registries in have hold. The result is
// not among these if it should wait for another repository of its host. have must not be empty.
func (m Borders) FilledFrom(have []int, to int) int {
	nearest := m.NearestFirst(have, to)[0]
	earlier := slices.IndexFunc(m.Registries[:to], func(l Location) bool {
		return expectsMount(l, m.Registries[to])
	})
	if earlier < 0 || m.Mounts(nearest, to) {
		return nearest
	}
	return earlier
}

// expectsMount reports whether b should wait for a. After a refused mount, the layers cross twice.
// Another login may be unable to read a, and ECR mounts only if the account has turned that on
// (Amazon ECR User Guide, "Blob mounting in Amazon ECR").
func expectsMount(a, b Location) bool {
	sameLogin := a.Secret == b.Secret && a.ACRInstance == b.ACRInstance
	return a.Host == b.Host && a.Region == b.Region && sameLogin && !cloud.IsECR(a.Host)
}

// Count returns the crossings of a model that is packed into one registry, and copied to the others.
func (m Borders) Count(pack int) int {
	count := len(m.Crossings(FromSource, pack))
	for i := range m.Registries {
		count += len(m.Crossings(m.FilledFrom([]int{pack}, i), i))
	}
	return count
}

// PackOrder returns the registries in the order in which they are tried for the packing: by Count,
// and then as PackOrder has them.
func (m Borders) PackOrder() []int {
	counts := make([]int, len(m.Registries))
	for i := range counts {
		counts[i] = m.Count(i)
	}
	order := PackOrder(m.Registries, m.SourceRegion)
	slices.SortStableFunc(order, func(a, b int) int { return counts[a] - counts[b] })
	return order
}
