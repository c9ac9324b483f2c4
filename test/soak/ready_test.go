package main

import (
	"testing"
	"time"
)

func TestReadyClock(t *testing.T) {
	one, other := map[string]string{"a": "1"}, map[string]string{"a": "2"}
	type look struct {
		state string
		wrong map[string]string
	}
	for name, c := range map[string]struct {
		between look // a minute after the first look, and a minute before the last
		want    time.Duration
	}{
		"stays wrong":       {look{"Ready", one}, 2 * time.Minute},
		"no report":         {look{"", one}, 2 * time.Minute},
		"withdrawn":         {look{"Fetching", one}, 0},
		"repaired":          {look{"Ready", nil}, 0},
		"damaged once more": {look{"Ready", other}, 0},
	} {
		clock, began := readyClock{}, time.Now()
		clock.observe(began, "n", "m", "Ready", one)
		clock.observe(began.Add(time.Minute), "n", "m", c.between.state, c.between.wrong)
		clock.observe(began.Add(time.Minute), "another", "m", "Ready", nil)
		if _, got := clock.observe(began.Add(2*time.Minute), "n", "m", "Ready", one); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
