package swarm

import (
	"bytes"
	"errors"
	"testing"
)

func TestVerifier(t *testing.T) {
	b := newBlob(t, 3<<20, 1)
	m := newMemory(b.torrent)
	p := newVerifier(b.torrent, m, func(int) {}, func(err error) { t.Error(err) })
	_, length := b.torrent.span(0)
	if _, err := p.write(0, b.bytes[:100], length-99); err == nil {
		t.Error("a write beyond the end of the piece succeeded")
	}
	// The blocks overlap several leaves, and arrive in reverse order.
	for at := length; at > 0; {
		n := min(at, 10_000)
		at -= n
		if _, err := p.write(0, b.bytes[at:at+n], at); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.finishPiece(0); err != nil {
		t.Fatal(err)
	}
	if _, err := p.write(1, make([]byte, length), 0); err != nil {
		t.Fatal(err)
	}
	if err := p.finishPiece(1); !errors.Is(err, errWrongPiece) || m.Have(1) {
		t.Errorf("got %v", err)
	}
	// A late block must not change a complete piece.
	if _, err := p.write(0, make([]byte, 100), 0); err != nil || !bytes.Equal(m.bytes[:100], b.bytes[:100]) {
		t.Errorf("the complete piece has changed, %v", err)
	}
	p.stop()
	if _, err := p.write(2, b.bytes[:10], 0); !errors.Is(err, errStopped) {
		t.Errorf("a write after the end: %v", err)
	}
}
