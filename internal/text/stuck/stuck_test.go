package stuck

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/shoal-project/shoal/internal/text/problem"
)

func TestWatch(t *testing.T) {
	wrong, away := Because(ImageDamaged, "wrong"), Because(Unreachable, "away")
	for _, c := range []struct {
		name   string
		sample func(second int64) Sample
		want   string // each change of the result in two minutes, as second:reason
	}{
		{"a steady transfer", func(s int64) Sample { return Sample{Verified: s} }, ""},
		{"progress in spite of errors", func(s int64) Sample { return Sample{Verified: s / 10, Cause: away} }, ""},
		{"a piece takes minutes", func(s int64) Sample { return Sample{Received: s * 4096} }, ""},
		{"a byte a second", func(s int64) Sample { return Sample{Received: s} }, "45:NoProgress"},
		{"the files are being unpacked", func(int64) Sample { return Sample{Patience: 90 * time.Second} }, "90:NoProgress"},
		{"another model comes first", func(s int64) Sample { return Sample{Excused: s <= 60} }, "105:NoProgress"},
		{"an error is no less one for that", func(int64) Sample { return Sample{Excused: true, Cause: away} }, "20:Unreachable"},
		{"a restart of the mirror", func(s int64) Sample {
			if s < 15 {
				return Sample{Cause: away}
			}
			return Sample{Verified: s}
		}, ""},
		{"each attempt gets the same wrong bytes, until they are repaired", func(s int64) Sample {
			switch {
			case s >= 100:
				return Sample{Verified: s}
			case s%10 == 9:
				return Sample{Cause: wrong}
			}
			return Sample{Verified: min(s%10, 5), Received: s % 10 << 20}
		}, "28:ImageDamaged 100:"},
		{"the cause changes", func(s int64) Sample {
			if s < 25 {
				return Sample{Cause: away}
			}
			return Sample{Cause: wrong}
		}, "20:Unreachable 30:ImageDamaged"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var w Watch
			var changes []string
			var last string
			for second := range int64(120) {
				if now := w.Observe(c.sample(second), time.Unix(second, 0)).Reason; now != last {
					changes, last = append(changes, fmt.Sprint(second, ":", now)), now
				}
			}
			if got := strings.Join(changes, " "); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestCauseOf(t *testing.T) {
	long := errors.New(strings.Repeat("ü\n", 2000))
	for _, c := range []struct {
		err         error
		reason, end string
	}{
		{errors.New("it failed."), MountFailed, "it failed. To do: " + Remedy(MountFailed)},
		{fmt.Errorf("x: %w", &problem.Problem{Reason: NoRoom, Needs: problem.Nodes, Err: errors.New("free 1GiB")}), NoRoom, "x: free 1GiB"},
		{&problem.Problem{Reason: ImageDamaged, Err: long}, ImageDamaged, "…. To do: " + Remedy(ImageDamaged)},
	} {
		got := CauseOf(c.err, MountFailed)
		if got.Reason != c.reason || !strings.HasSuffix(got.Message, c.end) || len(got.Message) > 700 || !utf8.ValidString(got.Message) {
			t.Errorf("got %+v, want the reason %s and the end %q", got, c.reason, c.end)
		}
	}
}
