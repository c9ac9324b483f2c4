package ranges

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoal-project/shoal/internal/text/stuck"
)

// slowLink sends 2 KiB a second, and takes any piece.
type slowLink struct{}

func (l slowLink) Range(context.Context, int64, int64) (io.ReadCloser, error) {
	return io.NopCloser(l), nil
}

func (slowLink) Read(p []byte) (int, error) {
	time.Sleep(time.Second)
	return min(len(p), 2<<10), nil
}

func (slowLink) Have(int) bool                  { return false }
func (slowLink) Write(int, []byte, int64) error { return nil }
func (slowLink) Finish(int) error               { return nil }

func TestSlowRangeIsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var watch stuck.Watch
		var sample stuck.Sample
		watch.Observe(sample, time.Now())
		r := Reader{
			Size: 2 * BufferSize, PieceLength: 2 * BufferSize, To: slowLink{},
			Wait: func(context.Context, int) error { return nil },
			Received: func(n int) {
				if cause := watch.Observe(sample, time.Now()); cause.Reason != "" {
					t.Errorf("after %d bytes: %s", sample.Received, cause.Reason)
				}
				sample.Received += int64(n)
				watch.Observe(sample, time.Now())
			},
		}
		if _, err := r.Read(t.Context(), slowLink{}, Run{0, 1}); err != nil || sample.Received != r.Size {
			t.Errorf("%d bytes: %v", sample.Received, err)
		}
	})
}
