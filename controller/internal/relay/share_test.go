package relay

import (
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/transfer/pace"
)

// TestPackingKeepsItsShare: for a minute, a packing asks for ranges of 256 KiB as often as it may.
func TestPackingKeepsItsShare(t *testing.T) {
	const part, steps = 256 << 10, int(time.Minute / shareInterval)
	for name, tc := range map[string]struct{ ofDraft, want int }{ // bytes in each step, and in all
		"a fast draft":   {1 << 20, steps << 20 / shareDivisor},
		"a slow draft":   {1, 60 * leastRate},
		"no draft moves": {0, steps * part},
	} {
		var s share
		got, now := 0, time.Now()
		for range steps {
			if now = now.Add(shareInterval); tc.ofDraft > 0 {
				s.noteSent(tc.ofDraft, now)
			}
			if s.take(&pace.Part{Bytes: part}, now) {
				got += part
			}
		}
		if got < tc.want*9/10 || got > tc.want+part {
			t.Errorf("%s: the packing got %d bytes, want %d", name, got, tc.want)
		}
		if !s.take(&pace.Part{Bytes: part}, now.Add(busyFor)) {
			t.Errorf("%s: the packing still waits after the draft", name)
		}
	}
}

func TestOldestFileGoesFirst(t *testing.T) {
	var s share
	now := time.Now()
	inOrder := []*pace.Part{{Opened: now, Offset: 4}, {Opened: now, Offset: 8}, {Opened: now.Add(time.Second)}}
	var leaves []func()
	for _, p := range inOrder {
		leaves = append(leaves, s.join(p))
	}
	s.noteSent(1, now)
	for first, leave := range leaves {
		for i := len(inOrder) - 1; i >= first; i-- {
			if got := s.take(inOrder[i], now); got != (i == first) {
				t.Errorf("part %d may go: %t, while part %d is the first", i, got, first)
			}
		}
		leave()
	}
}
