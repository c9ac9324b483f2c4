package hub

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	apimeta "k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/types"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func TestLaneOf(t *testing.T) {
	for name, tc := range map[string]struct {
		o      observed
		hasPod bool
		want   lane
	}{
		"a person's model":         {observed{}, false, laneOrdinary},
		"a Pod names its claim":    {observed{}, true, laneAwaited},
		"a Pod names the model":    {observed{isForPods: true}, false, laneAwaited},
		"its Pods have the draft":  {observed{isForPods: true, draft: observedDraft{state: shoalv1alpha1.DraftDelivered}}, true, laneServed},
		"no node fetches the same": {observed{isForPods: true, draft: observedDraft{state: shoalv1alpha1.DraftUnwanted}}, true, laneAwaited},
		"it is refreshed":          {observed{isForPods: true, packed: image, refresh: "1"}, false, laneServed},
	} {
		tc.o.hasWaitingPod = tc.hasPod
		if got := laneOf(&v1alpha1.ModelDistribution{}, tc.o); got != tc.want {
			t.Errorf("%s: lane %d, want %d", name, got, tc.want)
		}
	}
}

// TestOperationChangesItsLane: a Pod comes while its model is in a queue.
func TestOperationChangesItsLane(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, _ := newTestOperations(t, 1)
		start := func(uid types.UID, l lane) operationState {
			key := operationKey{uid, packOperation}
			o.setLane(key, l)
			o.ensureStarted(key, "", func(ctx context.Context, _ func(packing.Progress)) (any, error) {
				<-ctx.Done()
				return nil, ctx.Err()
			})
			synctest.Wait()
			return o.state(key)
		}
		if a, b := start("a", laneServed), start("b", laneOrdinary); !a.Active || !b.Active || b.Queue != "" {
			t.Fatalf("%+v\n%+v", a, b)
		}
		if c := start("c", laneOrdinary); c.Active || !strings.Contains(c.Queue, "for which no Pod waits") {
			t.Fatalf("%+v", c)
		}
		if c := start("c", laneAwaited); !c.Active || c.Queue != "" {
			t.Fatalf("%+v", c)
		}
	})
}

// awaitReason reconciles md until its condition Packaged has a reason, and returns the message.
func (s *site) awaitReason(md *v1alpha1.ModelDistribution, reason string) (message string) {
	s.t.Helper()
	wait.Until(s.t, func() error {
		key := client.ObjectKeyFromObject(md)
		_, err := s.Reconcile(s.t.Context(), ctrl.Request{NamespacedName: key})
		must(s.t, errors.Join(err, s.client.Get(s.t.Context(), key, md)))
		c := apimeta.FindStatusCondition(md.Status.Conditions, v1alpha1.ConditionPackaged)
		if message = c.Message; c.Reason != reason {
			return fmt.Errorf("%+v", c)
		}
		return nil
	})
	return message
}

// TestPodPassesTheQueue: models for which no Pod waits have all their slots.
func TestPodPassesTheQueue(t *testing.T) {
	s := newSite(t)
	s.commit("a")
	for range cap(s.packs.slots[laneOrdinary]) {
		s.packs.slots[laneOrdinary] <- struct{}{}
	}
	if message := s.awaitReason(s.create(s.version(modeluse.HuggingFace)), conditions.ReasonQueued); !strings.Contains(message, "2 of them at a time") {
		t.Error(message)
	}
	s.awaitReason(s.create(s.of("other", "")), conditions.ReasonDone)
}

func TestRateLimitIsNamed(t *testing.T) {
	for name, hasDraft := range map[string]bool{"the packing": false, "the draft": true} {
		t.Run(name, func(t *testing.T) {
			s, from, _ := newDraftSite(t, modeluse.HuggingFace)
			if !hasDraft {
				s.cfg.Drafts = Drafts{}
			}
			s.fault.Store(new(func(*http.Request) faults.Fault {
				return faults.Fault{Status: http.StatusTooManyRequests, Header: http.Header{"Ratelimit": {`"api";r=0;t=240`}}}
			}))
			earliest := time.Now().Add(239 * time.Second)
			message := s.awaitReason(s.create(from), conditions.ReasonSourcePauses)
			cause, until, _ := strings.Cut(message, ". Shoal waits until ")
			if end, err := time.Parse(time.RFC3339, until); err != nil || end.Before(earliest) || !strings.Contains(cause, "limits the rate") || !strings.Contains(cause, "token") {
				t.Error(message)
			}
		})
	}
}

// TestWrongFileIsReadRarely: the pauses grow to hours, but an outage before does not lengthen the first.
func TestWrongFileIsReadRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, _ := newTestOperations(t, 1)
		try := func(err error) (pause time.Duration) {
			time.Sleep(time.Until(o.state(key).Next))
			o.ensureStarted(key, "", func(context.Context, func(packing.Progress)) (any, error) { return nil, err })
			synctest.Wait()
			return time.Until(o.state(key).Next)
		}
		for range 20 {
			try(errors.New("down"))
		}
		for _, most := range []time.Duration{30 * time.Second, 2 * time.Minute, 8 * time.Minute, 32 * time.Minute, 128 * time.Minute, 512 * time.Minute, 12 * time.Hour} {
			if pause := try(&sources.Error{Err: &publish.ChecksumError{}}); pause < most/2 || pause > most {
				t.Errorf("the pause is %s, want up to %s", pause, most)
			}
		}
	})
}
