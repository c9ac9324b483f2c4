//go:build linux

package demo

import (
	"encoding/json"
	"errors"
	"fmt"
	"text/tabwriter"

	"github.com/docker/go-units"

	"github.com/shoal-project/shoal/internal/text/words"
)

// result is the object that --json prints.
type result struct {
	Nodes          int           `json:"nodes"`
	Bytes          int64         `json:"bytes"`           // of the model's layers
	Seconds        float64       `json:"seconds"`         // until the last node had the model
	RegistryCopies float64       `json:"registry_copies"` // bytes of layers that left the registry / Bytes
	DuplicateRatio float64       `json:"duplicate_ratio"` // bytes that nodes received twice, or that were wrong / bytes received
	DiskCopies     float64       `json:"disk_copies"`     // largest disk usage of a node / size of the model's files
	Verified       bool          `json:"verified"`        // every file on every node has the right SHA-256
	InMemoryMin    float64       `json:"in_memory_min"`   // smallest share of the model in the page cache of a node
	V2             secondVersion `json:"v2"`
}

// secondVersion is the result for the version in which one file has changed.
type secondVersion struct {
	Bytes          int64   `json:"bytes"` // of layers that left the registry
	RegistryCopies float64 `json:"registry_copies"`
	LayersReused   int     `json:"layers_reused"`
}

// report prints the measurements.
func (d *demo) report(v1, v2 *version) error {
	r := d.summarize(v1, v2)
	if err := d.printTable(v1, v2, r); err != nil {
		return err
	}
	if d.cfg.JSON {
		if err := json.NewEncoder(d.cfg.Out).Encode(r); err != nil {
			return err
		}
	}
	if !r.Verified {
		return errors.New("a file on a node differs from the original")
	}
	return nil
}

func (d *demo) summarize(v1, v2 *version) result {
	r := result{
		Nodes: d.cfg.Nodes, Seconds: v1.seconds, Bytes: v1.changed,
		RegistryCopies: float64(v1.moved) / float64(v1.changed), Verified: true, InMemoryMin: 1,
	}
	var received, wasted int64
	for i, p := range v1.progress {
		m := p.Models[0]
		received += m.RegistryBytes + m.PeerBytes
		wasted += m.WastedBytes
		r.DiskCopies = max(r.DiskCopies, float64(v1.nodes[i].diskBytes)/float64(v1.nodes[i].modelBytes))
	}
	r.DuplicateRatio = float64(wasted) / float64(max(received, 1))
	for _, v := range []*version{v1, v2} {
		for _, n := range v.nodes {
			r.Verified = r.Verified && n.correct == n.files
			r.InMemoryMin = min(r.InMemoryMin, n.inMemory)
		}
	}
	r.V2.Bytes, r.V2.LayersReused = v2.moved, v2.pushed.LayersReused
	r.V2.RegistryCopies = float64(v2.moved) / float64(max(v2.changed, 1))
	return r
}

func (d *demo) printTable(v1, v2 *version, r result) error {
	fmt.Fprintln(d.out)
	t := tabwriter.NewWriter(d.out, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "NODE\tSECONDS\tMIB/S\tFROM REGISTRY\tFROM PEERS\tON DISK\tIN MEMORY\tSHA256\t")
	for i, p := range v1.progress {
		m, n := p.Models[0], v1.nodes[i]
		fmt.Fprintf(t, "%s\t%.1f\t%.0f\t%s\t%s\t%.3f x\t%.1f %%\t%d/%d files\t\n", p.Node, m.Seconds,
			float64(m.Total)/(1<<20)/m.Seconds, units.BytesSize(float64(m.RegistryBytes)),
			units.BytesSize(float64(m.PeerBytes)), float64(n.diskBytes)/float64(n.modelBytes), 100*n.inMemory, n.correct, n.files)
	}
	if err := t.Flush(); err != nil {
		return err
	}
	fmt.Fprintf(d.out, "\nVersion 1: %s in %s to %s in %.1f s. Copies that left the registry: %.3f; received twice: %.2f %%.\n",
		units.BytesSize(float64(r.Bytes)), words.Count(len(v1.image.Layers), "layer", "layers"),
		words.Count(r.Nodes, "node", "nodes"), r.Seconds, r.RegistryCopies, 100*r.DuplicateRatio)
	fmt.Fprintf(d.out, "Version 2: one file changed; %d of %s reused, %s read and %s sent by push, %s left the registry, %.1f s.\n",
		r.V2.LayersReused, words.Count(len(v2.image.Layers), "layer", "layers"), units.BytesSize(float64(v2.pushed.BytesRead)),
		units.BytesSize(float64(v2.pushed.BytesSent)), units.BytesSize(float64(r.V2.Bytes)), v2.seconds)
	_, err := fmt.Fprintf(d.out, "In memory: at least %.1f %% of the model on every node, after it was removed from memory and loaded again.\n", 100*r.InMemoryMin)
	return err
}
