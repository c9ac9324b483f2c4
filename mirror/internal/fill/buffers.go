package fill

import (
	"sync"
	"sync/atomic"
)

const (
	// bufferSize is the size in bytes of the buffers for copying. It is small enough for a thousand readers at the same
	// time.
	bufferSize = 128 << 10
	// The first largeBuffers in use have twice that size, which halves the system calls.
	largeBuffers = 64
)

// buffers are reused, because each request needs one.
type buffers struct {
	small, large sync.Pool
	inUse        atomic.Int64
}

func (b *buffers) get() []byte {
	size := bufferSize
	if b.inUse.Add(1) <= largeBuffers {
		size *= 2
	}
	if p, ok := b.poolOf(size).Get().(*[]byte); ok {
		return *p
	}
	return make([]byte, size)
}

func (b *buffers) put(p []byte) {
	b.inUse.Add(-1)
	b.poolOf(len(p)).Put(&p)
}

func (b *buffers) poolOf(size int) *sync.Pool {
	if size > bufferSize {
		return &b.large
	}
	return &b.small
}
