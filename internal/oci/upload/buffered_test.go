package upload

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"

	"golang.org/x/time/rate"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

// bufferedTarget is a limitedTarget behind a socket's receive buffer. It takes the first bytes of a request at the link's
// rate, and nothing while it works off the last ones.
type bufferedTarget struct {
	limitedTarget
	buffer int
}

func (b bufferedTarget) SendPart(ctx context.Context, location string, p registry.Part) (registry.Upload, error) {
	own, buf := rate.NewLimiter(rate.Limit(b.perConnection), b.buffer), make([]byte, Block/4)
	for {
		n, err := p.Body.Read(buf)
		if errors.Is(err, io.EOF) {
			return registry.Upload{Location: location}, own.WaitN(ctx, b.buffer)
		}
		if err := errors.Join(err, own.WaitN(ctx, n), b.link.WaitN(ctx, n)); err != nil {
			return registry.Upload{}, err
		}
	}
}

// The link carries 16 connections, and needs 256 s for the model. A tuner that takes a burst for the rate stays at two
// uploads, and needs over 1,000 s.
func TestBurstsDoNotKeepUploadsFew(t *testing.T) {
	tier.Slow(t)
	for _, buffer := range []int{4 * mib, 5*mib + mib/2} {
		synctest.Test(t, func(t *testing.T) {
			target := bufferedTarget{limitedTarget{link: rate.NewLimiter(8*mib, Block), perConnection: mib / 2}, buffer}
			seconds := sendModel(t, target, NewTurns(NewBudget(32), 0, true), 64, zeroBlob(32*mib), new(crowd))
			if t.Logf("%.0f s with a buffer of %d bytes", seconds, buffer); seconds > 450 {
				t.Fail()
			}
		})
	}
}
