package csi

import (
	"errors"
	"strings"
	"testing"
	"time"
)

// TestProgressShowsTrouble: a few bytes do not hide why the rest does not arrive.
func TestProgressShowsTrouble(t *testing.T) {
	now := Progress{Bytes: 60 << 20, Total: 100 << 20, Trouble: errors.New("no room in the store")}
	for want, arrived := range map[string]int64{"60 %, 563 B/s, but": 56300, "60 %, but nothing arrives": 0} {
		got := now.WithRate(Progress{Bytes: now.Bytes - arrived}, 100*time.Second).String("m")
		if !strings.Contains(got, want) || !strings.HasSuffix(got, "no room in the store") || strings.Contains(got, "left") {
			t.Errorf("%q, want %q and the reason", got, want)
		}
	}
}
