package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// deliverAlone measures the only node that downloads, as compareFloor does. It receives from a neighbour, and sends nothing.
func (r *region) deliverAlone(ctx context.Context) (delivery, error) {
	m, err := r.pushed(ctx, shape{r.size, 4})
	if err != nil {
		return delivery{}, err
	}
	if _, err := r.deliverCold(ctx, m, r.registry, nodeOptions{}); err != nil {
		return delivery{}, err
	}
	d, err := r.deliverOnward(ctx, m)
	return d, errors.Join(err, r.reset(ctx))
}

func (r *region) measureSwarm(ctx context.Context) (figures, error) {
	const nodes = 8
	alone, err := r.deliverAlone(ctx)
	if err != nil {
		return nil, err
	}
	d, held, err := r.deliverWithLockTimer(ctx, nodes)
	if err != nil {
		return nil, err
	}
	size := float64(r.swarmShape().size)
	return figures{
		"lock": slices.Max(held), "node_cpu": d.nodeCPU, "mb_s": nodes * size / 1e6 / d.seconds,
		"memory": d.memory, "mirror_copies": d.mirrorCopies, "tracker_calls": d.trackerCalls,
		"by_ranges": float64(r.sumMetric(ctx, rangeBytes)) / (nodes * size),
		"alone_cpu": alone.nodeCPU, "cpu_ratio": d.nodeCPU / alone.nodeCPU,
	}, nil
}

// swarmShape is the model that many nodes get together. It is smaller, because each of them keeps a copy in memory.
func (r *region) swarmShape() shape { return shape{r.size / 4, 1} }

// startSwarm starts an empty mirror and empty nodes, and returns their model. command returns the program of a node.
func (r *region) startSwarm(ctx context.Context, nodes int, command func(node int) []string) (*modelImage, error) {
	m, err := r.pushed(ctx, r.swarmShape())
	if err := errors.Join(err, r.startMirror(ctx, r.registry)); err != nil {
		return nil, err
	}
	for i := range nodes {
		if _, err := r.startNode(ctx, nodeOptions{command: command(i)}); err != nil {
			return nil, err
		}
	}
	return m, nil
}

// Metrics of a node.
const (
	rangeBytes     = "shoal_peer_range_bytes_total"
	neighbourBytes = `shoal_peer_received_bytes_total{from="peers"}`
)

// sumMetric adds up a metric of all nodes.
func (r *region) sumMetric(ctx context.Context, name string) (sum int64) {
	for _, n := range r.Nodes {
		value, _ := n.Metric(ctx, name) // earlier releases lack some
		sum += value
	}
	return sum
}

// rangeShare returns which share of the bytes between the nodes came by ranges. Slow nodes use BitTorrent instead, which
// costs more for each byte. So two swarms with different shares differ in more than their size.
func (r *region) rangeShare(ctx context.Context) float64 {
	return float64(r.sumMetric(ctx, rangeBytes)) / float64(max(r.sumMetric(ctx, neighbourBytes), 1))
}

// compareGrowth compares the CPU time of a node among 16 with that of a node among 8.
func (r *region) compareGrowth(ctx context.Context) (figures, error) {
	got := figures{}
	for _, nodes := range []int{8, 16} {
		m, err := r.startSwarm(ctx, nodes, func(int) []string { return []string{r.shoal} })
		if err != nil {
			return nil, err
		}
		d, err := r.deliver(ctx, m, r.Nodes...)
		got[fmt.Sprint("cpu_", nodes)], got[fmt.Sprint("ranges_", nodes)] = d.nodeCPU, r.rangeShare(ctx)
		if err := errors.Join(err, r.reset(ctx)); err != nil || r.isWarmUp {
			return nil, err
		}
	}
	got["ratio"] = got["cpu_16"] / got["cpu_8"]
	return got, nil
}

// measureMixed lets nodes of both subjects get a model together, from the tracker and the mirror of one of them. Each
// zone has nodes of both.
func (r *region) measureMixed(ctx context.Context) (figures, error) {
	if len(r.subjects) < 2 {
		return figures{}, nil
	}
	m, err := r.pushed(ctx, shape{r.size / 4, 2})
	if err := errors.Join(err, r.startMirror(ctx, r.registry)); err != nil {
		return nil, err
	}
	for i := range 6 {
		o := nodeOptions{command: []string{r.subjects[i%2].shoal}, flags: []string{"--no-yield", "--zone", fmt.Sprint("zone-", i/3)}}
		if _, err := r.startNode(ctx, o); err != nil {
			return nil, err
		}
	}
	d, err := r.deliver(ctx, m, r.Nodes...)
	return figures{"mirror_copies": d.mirrorCopies, "registry_copies": d.registryCopies}, err
}
