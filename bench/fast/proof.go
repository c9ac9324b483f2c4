package main

import (
	"context"
	"errors"

	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
)

// unconfigured is the name of a registry that only the desired set names. It has to send each layer to the mirror before a
// node may use it (ADR 11). The flag --reach leads to the benchmark's own registry.
const unconfigured = "models.invalid"

// compareProof measures what that proof costs: for one file on its way to the first node, and for 16 files that a
// neighbour has while the mirror is empty.
func (r *region) compareProof(ctx context.Context) (figures, error) {
	one, oneErr := r.pushed(ctx, shape{r.size, 1})
	shards, err := r.pushed(ctx, shape{r.size, 16})
	if err := errors.Join(oneErr, err); err != nil {
		return nil, err
	}
	configured, err := r.deliverCold(ctx, one, r.registry, nodeOptions{})
	if err := errors.Join(err, r.reset(ctx)); err != nil {
		return nil, err
	}
	proven, err := r.deliverUnconfigured(ctx, one)
	if err := errors.Join(err, r.reset(ctx)); err != nil {
		return nil, err
	}
	if _, err := r.deliverUnconfigured(ctx, shards); err != nil {
		return nil, err
	}
	// On a large machine, one CPU's sha256 limits each layer. Here, one limited connection stands in for that.
	capped, err := r.through(ctx, link{rate: 4 * cappedLink.rate}, r.registry)
	if err != nil {
		return nil, err
	}
	r.Mirror.SetFlag("--reach", unconfigured+"=http://"+capped)
	r.Mirror.Args = append(r.Mirror.Args, "--parallel", "1")
	if err := r.emptyMirror(ctx); err != nil {
		return nil, err
	}
	again, err := r.deliverToNewNode(ctx, shards)
	return figures{
		"one_file": proven.seconds / configured.seconds, "empty_mirror_seconds": again.seconds,
		"empty_mirror_copies": again.registryCopies,
	}, err
}

// deliverUnconfigured is deliverCold from a registry that has to prove its layers.
func (r *region) deliverUnconfigured(ctx context.Context, m *modelImage) (delivery, error) {
	r.upstream, r.named = r.registry, unconfigured
	mirror := r.NewMirror("mirror", "--keep-free", "1MiB", regiontest.Upstream(r.registry),
		"--tracker", r.Tracker.URL(), "--reach", unconfigured+"=http://"+r.registry)
	if err := mirror.Start(ctx); err != nil {
		return delivery{}, err
	}
	return r.deliverToNewNode(ctx, m)
}
