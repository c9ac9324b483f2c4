package main

import "testing"

func TestOnlyFlushedWritesSurvive(t *testing.T) {
	const off = blockSize - 2
	b := newBlocks()
	expect := func(want string) {
		t.Helper()
		got := make([]byte, len(want))
		if b.read(got, off); string(got) != want {
			t.Errorf("read %q, want %q", got, want)
		}
	}
	b.write([]byte("abcd"), off)
	b.flush()
	b.write([]byte("\x00XYZ"), off+1)
	expect("a\x00XYZ")
	b.dropCache()
	expect("abcd\x00")
}
