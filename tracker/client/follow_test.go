package client

import (
	"context"
	"fmt"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoal-project/shoal/tracker/wire"
)

func TestFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		answers := []string{"a", "a", "down", "down", "none", "bad", "b"}
		errs := map[string]error{"down": io.EOF, "none": ErrNoDesired}
		began := time.Now()
		var got []string
		Follower{
			Ask: func(_ context.Context, revision string) (wire.DesiredReply, error) {
				got = append(got, fmt.Sprintf("%s ask(%s)", time.Since(began), revision))
				next := answers[0]
				if answers = answers[1:]; len(answers) == 0 {
					cancel()
				}
				return wire.DesiredReply{Revision: next}, errs[next]
			},
			Apply: func(set wire.DesiredReply, changed bool) error {
				got = append(got, fmt.Sprintf("apply(%s, %t)", set.Revision, changed))
				if set.Revision == "bad" {
					return io.EOF
				}
				return nil
			},
			Failed: func(_ error, before int) time.Duration { return time.Second << before },
		}.Run(ctx)
		want := []string{
			"0s ask()", "apply(a, true)", "0s ask(a)", "apply(a, false)", "0s ask(a)", "1s ask(a)",
			"3s ask(a)", "3s ask(a)", "apply(bad, true)", "4s ask(bad)",
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
