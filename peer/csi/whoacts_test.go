package csi

import (
	"errors"
	"testing"

	"github.com/shoal-project/shoal/internal/text/problem"
	"github.com/shoal-project/shoal/internal/text/stuck"
)

func TestAnswerSaysWhoActs(t *testing.T) {
	why := errors.New("why")
	for name, c := range map[string]struct {
		err  error
		want problem.Needs
	}{
		"no trouble":        {nil, 0},
		"an unknown error":  {why, 0},
		"only a reason":     {&problem.Problem{Reason: stuck.DiskFails, Err: why}, problem.Nodes},
		"a tenant's remedy": {&problem.Problem{Reason: stuck.ImageRefused, Err: why, Needs: problem.Tenant}, 0},
		"its own remedy":    {&problem.Problem{Reason: stuck.ImageRefused, Err: why, Needs: problem.Helm}, problem.Helm},
	} {
		if got := whoActs(c.err); got != c.want.Note() {
			t.Errorf("%s: got %q", name, got)
		}
	}
}
