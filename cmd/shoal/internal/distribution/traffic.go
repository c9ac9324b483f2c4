package distribution

import (
	"cmp"
	"maps"
	"slices"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/text/words"
)

// trafficEstimate says how many bytes would cross between regions.
type trafficEstimate struct {
	HubRegion string `json:"hub_region"`
	// HubAssumed means that the hub's region is unknown, and that HubRegion is that of the source.
	HubAssumed bool `json:"hub_assumed"`
	// Bytes is the sum of Regions.
	Bytes   int64            `json:"bytes"`
	Regions []regionEstimate `json:"regions"`
	// BetterHubRegion is where a hub would cause SavedBytes less, or "".
	BetterHubRegion string `json:"better_hub_region,omitempty"`
	SavedBytes      int64  `json:"saved_bytes,omitempty"`
}

// regionEstimate says how many bytes would leave a region. "" stands for all places without one.
type regionEstimate struct {
	Region string `json:"region"`
	Bytes  int64  `json:"bytes"`
	// ClusterBytes is the part that goes to Clusters, whose regions have no registry.
	ClusterBytes int64    `json:"cluster_bytes"`
	Clusters     []string `json:"clusters,omitempty"`
}

// delivery is what has to arrive, wherever the hub is.
type delivery struct {
	// missing are the bytes that each registry lacks. have are the registries with the packed image.
	missing []int64
	have    []int
	// pulling are the clusters without a registry in their region. Each reads imageBytes.
	pulling    []clusters.Cluster
	imageBytes int64
	preloads   bool
}

// filledFrom returns where registry i gets the image, if the model is packed into the registry push.
func (d delivery) filledFrom(m registries.Borders, push, i int) int {
	switch {
	case len(d.have) > 0:
		return m.FilledFrom(d.have, i)
	case i == push:
		return registries.FromSource
	}
	return m.FilledFrom([]int{push}, i)
}

// pulledFrom returns the registry of d.pulling: the first one that has the image when they ask.
func (d delivery) pulledFrom(push int) int {
	switch {
	case !d.preloads:
		return 0
	case len(d.have) > 0:
		return d.have[0]
	}
	return push
}

func (d delivery) traffic(m registries.Borders, push int) *trafficEstimate {
	leaving := map[string]int64{}
	for i, bytes := range d.missing {
		for _, c := range m.Crossings(d.filledFrom(m, push, i), i) {
			leaving[c.From] += bytes
		}
	}
	pulled := regionEstimate{Region: m.Region(d.pulledFrom(push))}
	for _, c := range d.pulling {
		if c.Region != pulled.Region { // the built-in registry may be beside it
			pulled.Clusters = append(pulled.Clusters, c.Name)
			pulled.ClusterBytes += d.imageBytes
		}
	}
	leaving[pulled.Region] += pulled.ClusterBytes
	maps.DeleteFunc(leaving, func(_ string, bytes int64) bool { return bytes == 0 })
	t := &trafficEstimate{HubRegion: m.Hub, Regions: []regionEstimate{}}
	for _, region := range slices.Sorted(maps.Keys(leaving)) {
		r := regionEstimate{Region: region}
		if region == pulled.Region {
			r = pulled
		}
		r.Bytes = leaving[region]
		t.Regions, t.Bytes = append(t.Regions, r), t.Bytes+r.Bytes
	}
	return t
}

// addTraffic adds what depends on the hub's place. md names its registries, also the built-in one.
func (e *estimate) addTraffic(md *v1alpha1.ModelDistribution, s *registries.Survey, hub hubFacts) {
	m, push := registries.BordersOf(&md.Spec, hub.region), pushTarget(s)
	d := e.newDelivery(push)
	for i := range e.Registries {
		r, from := &e.Registries[i], d.filledFrom(m, push, i)
		if r.Error == "" && from != i && m.Mounts(from, i) {
			r.SendBytes, r.MountBytes = 0, d.missing[i]
		}
	}
	if m.Hub == "" {
		e.note("the traffic between regions is unknown without --hub-region, because %v", hub.regionErr)
		return
	}
	if hub.region == "" {
		e.note("without --hub-region, the hub is taken to be beside the source, because %v", hub.regionErr)
	}
	d.pulling = e.pullingClusters(md, m, hub)
	e.warnOfPrivateEndpoints(&md.Spec, hub)
	e.warnOfPrivatePulls(m.Registries[d.pulledFrom(push)].Host, d.pulling)
	if !e.Source.Listed {
		e.note("the traffic between regions is unknown without the size of the model")
		return
	}
	e.Traffic = d.traffic(m, push)
	e.Traffic.HubAssumed = hub.region == ""
	if known := e.noteMissingRegions(m); known && !e.Traffic.HubAssumed {
		e.Traffic.findBetterHub(d, m, *s)
	}
}

func (e *estimate) newDelivery(push int) delivery {
	d := delivery{imageBytes: e.Source.ImageBytes, preloads: e.Clusters.Preload}
	for i, r := range e.Registries {
		d.missing = append(d.missing, r.SendBytes+r.MountBytes)
		if isComplete := i == push || d.missing[i] == 0; e.Source.Packed && isComplete {
			d.have = append(d.have, i)
		}
	}
	return d
}

// findBetterHub tries the regions of the source and of the registries.
func (t *trafficEstimate) findBetterHub(d delivery, m registries.Borders, s registries.Survey) {
	for i := registries.FromSource; i < len(m.Registries); i++ {
		moved := m
		moved.Hub = cmp.Or(m.Region(i), m.Hub)
		s.Order = moved.PackOrder()
		if saved := t.Bytes - d.traffic(moved, pushTarget(&s)).Bytes; saved > t.SavedBytes {
			t.BetterHubRegion, t.SavedBytes = moved.Hub, saved
		}
	}
}

// noteMissingRegions reports whether all registries have a region.
func (e *estimate) noteMissingRegions(m registries.Borders) (known bool) {
	if m.SourceRegion == "" && e.Source.ReadBytes > 0 {
		e.note("the source has no region, so it counts as outside of every region")
	}
	known = true
	for i, l := range m.Registries {
		if m.Region(i) == "" {
			e.note("%s has no options.region, so it counts as outside of every region", l.Reference())
			known = false
		}
	}
	return known
}

// pullingClusters returns the chosen clusters whose region is known, and has no registry.
func (e *estimate) pullingClusters(md *v1alpha1.ModelDistribution, m registries.Borders, hub hubFacts) (pulling []clusters.Cluster) {
	if md.Spec.Targets.Clusters == nil {
		return nil
	}
	chosen, err := clusters.Match(slices.Clone(hub.clusters), md.Spec.Targets.Clusters)
	if err := cmp.Or(hub.clustersErr, err); err != nil {
		e.note("each cluster without a registry in its region adds a copy to the traffic, "+
			"but the clusters are unknown: %v", err)
		return nil
	}
	var unknown []string
	for _, c := range chosen {
		isBesideBuiltIn := c.Hub && m.Registries[0].Host == builtin.Host
		if c.Region == "" {
			if !isBesideBuiltIn {
				unknown = append(unknown, c.Name)
			}
		} else if !slices.ContainsFunc(m.Registries, func(l registries.Location) bool { return l.InRegion(c.Region) }) {
			pulling = append(pulling, c)
		}
	}
	if len(unknown) > 0 {
		e.note("these clusters have no known region, and each may add a copy to the traffic: %s",
			words.FirstOf(unknown, ", "))
	}
	return pulling
}
