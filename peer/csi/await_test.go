package csi

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/shoal-project/shoal/internal/text/problem"
	"github.com/shoal-project/shoal/internal/text/stuck"
)

// callAsKubelet makes one call with the kubelet's deadline.
func callAsKubelet(t *testing.T, d *Driver, req *csi.NodePublishVolumeRequest) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	began := time.Now()
	_, err := d.NodePublishVolume(ctx, req)
	return time.Since(began), err
}

// TestGapAfterTheModel repeats calls with the kubelet's pauses, and checks how long after its arrival a model is mounted.
func TestGapAfterTheModel(t *testing.T) {
	const minute, second = time.Minute, time.Second
	for name, c := range map[string]struct {
		refused, longest time.Duration // a refusal comes first; downloads of each length up to `longest` are tried
		gap              time.Duration
	}{
		"up to 12 minutes":          {0, 12 * minute, 8 * second},
		"up to 19 minutes":          {0, 19 * minute, 64 * second},
		"longer":                    {0, 30 * minute, 122 * second},
		"after a refusal of 5 min.": {5 * minute, 4 * minute, 8 * second},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, d := newFake(t)
			f.refusal = errors.New("no room")
			for f.takes = second; f.takes <= c.longest; f.takes += 3 * second {
				f.fixedAt = time.Now().Add(c.refused)
				for pause := second / 2; ; pause = min(2*pause, 122*second) {
					if _, err := callAsKubelet(t, d, requestFor(d)); err == nil {
						break
					}
					time.Sleep(pause)
				}
				for target := range f.mounted {
					if gap := time.Since(f.since[target]) - f.takes; gap > c.gap || gap < 0 {
						t.Fatalf("%s: a download of %v is mounted %v later", name, f.takes, gap)
					}
				}
				clear(f.mounted)
				clear(f.volumes)
			}
		})
	}
}

// A refusal is answered at once when it is new. After that, calls keep trying, unless only another call can help.
func TestRepeatedRefusal(t *testing.T) {
	for _, c := range []struct {
		reason string
		inline bool
		want   time.Duration
	}{
		{stuck.NoRoom, false, 110 * time.Second},
		{stuck.NoRoom, true, 110 * time.Second},
		{stuck.ImageRefused, false, 110 * time.Second},
		{stuck.ImageRefused, true, 0},
		{stuck.ImageDamaged, false, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			f, d := newFake(t)
			req := requestFor(d)
			if c.inline {
				req.VolumeContext = map[string]string{attributeImage: "reg/m:1", attributeEphemeral: "true"}
			}
			for i, call := range []struct {
				reason string
				want   time.Duration
			}{{c.reason, 0}, {c.reason, c.want}, {stuck.DiskFails, 0}} {
				f.refusal = &problem.Problem{Reason: call.reason, Err: errors.New("why")}
				took, err := callAsKubelet(t, d, req)
				if took != call.want || status.Code(err) != codes.FailedPrecondition || len(f.volumes) > 0 {
					t.Errorf("%+v, call %d: %v after %v, with the volumes %v", c, i, err, took, f.volumes)
				}
			}
		})
	}
}
