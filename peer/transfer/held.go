package transfer

import (
	"context"
	"slices"
	"sync"
	"time"
)

// heldInterval is how often a transfer asks its users whether it has to pause.
const heldInterval = 200 * time.Millisecond

// fetchInTurn calls fetch when the transfer is not held, and cancels it when the transfer is held again. The node then
// leaves the layer's swarms, so that other nodes get its leases. It keeps its pieces. nil means that fetch has to be
// called again.
func (t *transfer) fetchInTurn(ctx context.Context, fetch func(context.Context) error) error {
	tick := time.NewTicker(heldInterval)
	defer tick.Stop()
	for t.isHeld() {
		select {
		case <-ctx.Done():
			return nil
		case v := <-t.verifies:
			t.verifyPieces(ctx, v)
		case <-tick.C:
		}
	}
	turn, endTurn := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer endTurn()
	watching.Go(func() {
		defer tick.Stop()
		for !t.isHeld() {
			select {
			case <-turn.Done():
				return
			case <-t.readiness():
				return
			case <-tick.C:
			}
		}
		endTurn()
	})
	if err := fetch(turn); turn.Err() == nil {
		return err
	}
	return nil
}

// isHeld reports whether all users want the transfer to pause. A complete layer is still served, and a damaged one is
// still repaired.
func (t *transfer) isHeld() bool {
	if t.blob.Complete() || t.damages.Load() > 0 {
		return false
	}
	var checks []func() bool
	t.manager.mu.Lock()
	for _, layer := range t.users {
		checks = append(checks, layer.held)
	}
	t.manager.mu.Unlock()
	return len(checks) > 0 && !slices.ContainsFunc(checks, func(held func() bool) bool { return held == nil || !held() })
}
