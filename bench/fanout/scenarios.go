package main

import (
	"context"
	"fmt"
	"time"
)

// scenario is one kind of work. play returns the nodes whose times count. All of them have the models when it returns.
type scenario struct {
	name      string
	what      string
	twoModels bool // at the same time
	twoZones  bool
	// registryShare is the rate of the registry's link, as a share of the nodes' rate. 0 means the same rate.
	registryShare float64
	play          func(ctx context.Context, r *region, rate string, count int) ([]*node, error)
}

var scenarios = []scenario{
	{name: "cold", what: "all nodes start at once", play: playCold},
	{name: "staggered", what: "one node starts every second", play: playStaggered},
	{name: "scale-out", what: "one node has the model; then 1, 2, 4, ... more get it, each group after the one before (copies from the mirror count from then on)", play: playScaleOut},
	{name: "two-models", what: "all nodes start at once, with two models", twoModels: true, play: playCold},
	{name: "slow-node", what: "all nodes start at once, and one more with a quarter of the rate, whose time does not count", play: playSlowNode},
	{name: "thin-zone", what: "half of the nodes are in a zone behind a link with half of the rate", twoZones: true, play: playCold},
	{name: "lost-node", what: "one more node is killed when it has half of the model, and another one takes its place", play: playLostNode},
	{name: "slow-registry", what: "the registry's uplink has half of the nodes' rate", registryShare: 0.5, play: playCold},
}

func playCold(ctx context.Context, r *region, _ string, _ int) ([]*node, error) {
	nodes := r.Nodes
	if err := r.setDesired(ctx, r.suite.modelNames(), nil); err != nil {
		return nil, err
	}
	return nodes, r.awaitModels(ctx, r.suite.modelNames(), nodes...)
}

func playStaggered(ctx context.Context, r *region, _ string, count int) ([]*node, error) {
	nodes := r.Nodes
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for i := range count {
		if err := r.setDesired(ctx, r.suite.modelNames(), nodes[:i+1]); err != nil {
			return nil, err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return nodes, r.awaitModels(ctx, r.suite.modelNames(), nodes...)
}

// playScaleOut counts all nodes except the first one. The time of each begins when it gets the order.
func playScaleOut(ctx context.Context, r *region, _ string, count int) ([]*node, error) {
	models := r.suite.modelNames()
	if err := r.setDesired(ctx, models, r.Nodes[:1]); err != nil {
		return nil, err
	}
	if err := r.awaitModels(ctx, models, r.Nodes[0]); err != nil {
		return nil, err
	}
	// The mirror keeps running, because the nodes read the manifest there. It should send no layers from now on.
	if err := r.startCounting(ctx); err != nil {
		return nil, err
	}
	done := 1
	for more := 1; done < count; more *= 2 {
		next := r.Nodes[done:min(done+more, count)]
		done += len(next)
		if err := r.setDesired(ctx, models, r.Nodes[:done]); err != nil {
			return nil, err
		}
		if err := r.awaitModels(ctx, models, next...); err != nil {
			return nil, err
		}
	}
	return r.Nodes[1:], nil
}

func playSlowNode(ctx context.Context, r *region, rate string, count int) ([]*node, error) {
	quarter, err := scaleRate(rate, 0.25)
	if err != nil {
		return nil, err
	}
	slow, err := r.addNode(ctx, quarter)
	if err != nil {
		return nil, err
	}
	counted := r.Nodes[:count]
	if err := r.setDesired(ctx, r.suite.modelNames(), nil); err != nil {
		return nil, err
	}
	if err := r.awaitModels(ctx, r.suite.modelNames(), counted...); err != nil {
		return nil, err
	}
	return counted, r.awaitModels(ctx, r.suite.modelNames(), slow)
}

func playLostNode(ctx context.Context, r *region, rate string, count int) ([]*node, error) {
	lost, err := r.addNode(ctx, rate)
	if err != nil {
		return nil, err
	}
	counted := r.Nodes[:count]
	if err := r.setDesired(ctx, r.suite.modelNames(), nil); err != nil {
		return nil, err
	}
	if err := awaitBytes(ctx, lost, r.suite.size/2); err != nil {
		return nil, err
	}
	lost.Kill()
	replacement, err := r.addNode(ctx, rate)
	if err != nil {
		return nil, err
	}
	r.Nodes = append(r.Nodes[:count:count], replacement)
	if err := r.awaitModels(ctx, r.suite.modelNames(), counted...); err != nil {
		return nil, err
	}
	return counted, r.awaitModels(ctx, r.suite.modelNames(), replacement)
}

// scaleRate multiplies a rate in the format of tc: half of 200mbit is 100000kbit.
func scaleRate(rate string, by float64) (string, error) {
	perSecond, err := bytesPerSecond(rate)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%dkbit", int64(perSecond*8/1000*by)), nil
}
