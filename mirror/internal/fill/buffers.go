package fill

import "sync"

// bufferSize is the size in bytes of the buffers for copying. It is large enough that system calls cost little, and
// small enough for a thousand readers at the same time.
const bufferSize = 128 << 10

// buffers are reused, because each request needs one.
type buffers struct{ pool sync.Pool }

func (b *buffers) get() []byte {
	if p, ok := b.pool.Get().(*[]byte); ok {
		return *p
	}
	return make([]byte, bufferSize)
}

func (b *buffers) put(p []byte) { b.pool.Put(&p) }
