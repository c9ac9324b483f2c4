package patience

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestPauses(t *testing.T) {
	type step struct {
		times int
		after time.Duration // since the process last ran
		want  bool
	}
	for name, steps := range map[string][]step{
		"short gaps":      {{100, longestGap, false}},
		"one pause":       {{1, 3 * time.Second, true}, {3, beat, true}, {10, beat, false}},
		"a pause of days": {{1, 50 * time.Hour, true}},
		"pauses without end, calm, and another one": {
			{20, 3 * time.Second, true}, {50, 3 * time.Second, false}, {4, beat, false}, {1, 3 * time.Second, true},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var p Pauses
				p.Watch()
				defer p.Stop()
				now := time.Now()
				for i, s := range steps {
					for n := range s.times {
						now = now.Add(s.after)
						if got := p.ExcuseOthers(now); got != s.want {
							t.Fatalf("step %d, call %d: %v", i, n, got)
						}
					}
				}
			})
		})
	}
}

func TestIdleProcessHasNoPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pauses
		p.Watch()
		if p.ExcuseOthers(<-time.After(time.Hour)) {
			t.Error("an hour without a call counts as a pause")
		}
		p.Stop()
		if p.ExcuseOthers(<-time.After(time.Hour)) {
			t.Error("an hour without a watch counts as a pause")
		}
	})
}

func TestParseSlack(t *testing.T) {
	for value, want := range map[string]Slack{"": {}, Endless().String(): Endless(), `{"Sharers":7}`: {Sharers: 7}} {
		if got, err := ParseSlack(value); got != want || err != nil {
			t.Errorf("%q: %v, %v", value, got, err)
		}
	}
	for _, value := range []string{"1h", `{"Node":1}`, `{"Tracker":-1}`} {
		if got, err := ParseSlack(value); err == nil {
			t.Errorf("%q: %v", value, got)
		}
	}
}

func FuzzParseSlack(f *testing.F) {
	f.Add(Endless().String())
	f.Fuzz(func(t *testing.T, value string) {
		first, _ := ParseSlack(value)
		if again, err := ParseSlack(first.String()); again != first || err != nil {
			t.Errorf("%v becomes %v, %v", first, again, err)
		}
	})
}
