package store

import (
	"context"
	"sync"
)

// semaphore limits how many goroutines do something at once. A context can cancel the wait.
type semaphore chan struct{}

func newMutex() semaphore { return make(semaphore, 1) }

func (l semaphore) acquire(ctx context.Context) error {
	select {
	case l <- struct{}{}:
		return nil
	default:
	}
	select {
	case l <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (l semaphore) release() { <-l }

// chunkSize is how many bytes are read at once for hashing. It is a multiple of model.LeafSize.
const chunkSize = 256 << 10

// bufferPool has buffers of chunkSize bytes.
type bufferPool struct{ pool sync.Pool }

func (c *bufferPool) get() []byte {
	if b, ok := c.pool.Get().(*[]byte); ok {
		return *b
	}
	return make([]byte, chunkSize)
}

func (c *bufferPool) put(b []byte) { c.pool.Put(&b) }
