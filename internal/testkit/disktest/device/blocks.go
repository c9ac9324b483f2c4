package main

import (
	"bytes"
	"maps"
)

const blockSize = 64 << 10

type block [blockSize]byte

// blocks is the content of a disk with a write cache. Blocks that only ever had zeros need no memory.
type blocks struct {
	flushed, cached map[int64]*block
	zeros           block
}

func newBlocks() *blocks { return &blocks{flushed: map[int64]*block{}, cached: map[int64]*block{}} }

func (b *blocks) current(i int64) *block {
	if found := b.cached[i]; found != nil {
		return found
	}
	if found := b.flushed[i]; found != nil {
		return found
	}
	return &b.zeros
}

func (b *blocks) read(p []byte, off int64) {
	for len(p) > 0 {
		n := copy(p, b.current(off / blockSize)[off%blockSize:])
		p, off = p[n:], off+int64(n)
	}
}

func (b *blocks) write(p []byte, off int64) {
	for len(p) > 0 {
		i, at := off/blockSize, off%blockSize
		n := min(int64(len(p)), blockSize-at)
		if old := b.current(i); !bytes.Equal(old[at:at+n], p[:n]) {
			if b.cached[i] == nil {
				b.cached[i] = (*block)(bytes.Clone(old[:]))
			}
			copy(b.cached[i][at:], p)
		}
		p, off = p[n:], off+n
	}
}

func (b *blocks) flip(off int64) {
	var one [1]byte
	b.read(one[:], off)
	b.write([]byte{^one[0]}, off)
	b.flush()
}

func (b *blocks) flush() {
	maps.Copy(b.flushed, b.cached)
	clear(b.cached)
}

func (b *blocks) dropCache() { clear(b.cached) }
