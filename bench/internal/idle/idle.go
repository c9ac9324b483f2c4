// Package idle tells the benchmarks how much CPU time nodes have used once their work is over. A node can still work
// after its model is available, and a figure that ends earlier would reward postponing that work.
package idle

import (
	"context"
	"fmt"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
)

const (
	// window is for how long the nodes have to be idle.
	window = 500 * time.Millisecond
	// idleCPU is the most CPU seconds that the mean idle node uses in a window. Linux counts in steps of 0.01.
	idleCPU = 0.01
	// patience ends the wait for a node that never becomes idle.
	patience = 5 * time.Minute
)

// Node is a running peer.
type Node interface {
	// AwaitChecked waits until the node computes no sha256 of a whole layer.
	AwaitChecked(ctx context.Context) error
	// CPU returns the CPU seconds since the node's start.
	CPU() (float64, error)
}

// CPU waits until all nodes are idle. It returns the sum of their CPU seconds from their start until they became idle.
func CPU[N Node](ctx context.Context, nodes []N) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for _, n := range nodes {
		if err := n.AwaitChecked(ctx); err != nil {
			return 0, err
		}
	}
	earlier, err := sumCPU(nodes)
	if err != nil {
		return 0, err
	}
	for {
		if err := retry.Sleep(ctx, window); err != nil {
			return 0, fmt.Errorf("wait until the nodes are idle: %w", err)
		}
		now, err := sumCPU(nodes)
		if err != nil {
			return 0, err
		}
		if now-earlier <= idleCPU*float64(len(nodes)) {
			return earlier, nil
		}
		earlier = now
	}
}

func sumCPU[N Node](nodes []N) (sum float64, err error) {
	for _, n := range nodes {
		seconds, err := n.CPU()
		if err != nil {
			return 0, err
		}
		sum += seconds
	}
	return sum, nil
}
