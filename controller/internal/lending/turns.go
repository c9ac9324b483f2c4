package lending

import (
	"context"
	"sync"
)

// turns has a channel for each content that is being packed. It is closed when the turn ends.
type turns struct {
	mu    sync.Mutex
	taken map[string]chan struct{}
}

// AwaitTurn returns when nobody else is packing a content. It calls waits before it waits, and returns its error.
// The caller adds its image to the catalog, and then calls end.
func (c *Catalog) AwaitTurn(ctx context.Context, content string, waits func() error) (end func(), err error) {
	for {
		end, ended := c.turns.take(content)
		if end != nil {
			return end, nil
		}
		if err := waits(); err != nil {
			return nil, err
		}
		select {
		case <-ended:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// take returns either the end of the caller's turn, or the channel of the one that has it.
func (t *turns) take(content string) (end func(), ended <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if other := t.taken[content]; other != nil {
		return nil, other
	}
	if t.taken == nil {
		t.taken = map[string]chan struct{}{}
	}
	own := make(chan struct{})
	t.taken[content] = own
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.taken, content)
		close(own)
	}, nil
}
