package clusters

import (
	"encoding/json"
	"fmt"
	"maps"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
)

// newDelivery returns the revision "new" of a request for a paused replica.
func newDelivery(t testing.TB, removed bool) *delivery {
	t.Helper()
	spec, err := newRequest("hub", &shoalv1alpha1.ModelReplica{ObjectMeta: metav1.ObjectMeta{Name: "ns.m"}, Spec: shoalv1alpha1.ModelReplicaSpec{Paused: true}})
	if spec.Revision = "new"; removed {
		spec.RemovedAt = new(metav1.Now())
	}
	d, readErr := readDelivery(&shoalv1alpha1.ModelDelivery{ObjectMeta: metav1.ObjectMeta{Name: deliveryName("ns.m", "a")}, Spec: spec})
	if err != nil || readErr != nil {
		t.Fatal(err, readErr)
	}
	return d
}

func TestViewOfADelivery(t *testing.T) {
	const (
		earlier = `"replica":{"metadata":{"uid":"u","generation":1},"spec":{}}`
		done    = `"replica":{"metadata":{"uid":"u","generation":2},"spec":{"paused":true}}`
	)
	for name, tc := range map[string]struct {
		removed, asksAgain bool
		report, want       string
	}{
		"on its way":               {want: "uid= generation=0 paused=true deleted=false <nil>"},
		"a change is on its way":   {report: `{"revision":"old",` + earlier + `}`, want: "uid=u generation=2 paused=true deleted=false <nil>"},
		"carried out":              {report: `{"revision":"new",` + done + `}`, want: "uid=u generation=2 paused=true deleted=false <nil>"},
		"refused":                  {report: `{"revision":"new","problem":"no",` + earlier + `}`, want: "uid=u generation=1 paused=false deleted=false cluster a: no"},
		"changed in the cluster":   {report: `{"revision":"new",` + earlier + `}`, asksAgain: true, want: "uid=u generation=1 paused=false deleted=false <nil>"},
		"deleted in the cluster":   {report: `{"revision":"new"}`, asksAgain: true, want: "none"},
		"its removal is under way": {removed: true, report: `{"revision":"old",` + done + `}`, asksAgain: true, want: "uid=u generation=2 paused=true deleted=true <nil>"},
		"removed":                  {removed: true, report: `{"revision":"new"}`, asksAgain: true, want: "none"},
	} {
		d, r, got := newDelivery(t, tc.removed), readReport([]byte(tc.report)), "none"
		if v := d.view(r); v != nil {
			got = fmt.Sprintf("uid=%s generation=%d paused=%t deleted=%t %v", v.UID, v.Generation, v.Spec.Paused, v.DeletionTimestamp != nil, Refusal(v))
		}
		if asksAgain := !d.asksFor(d.wanted, r); got != tc.want || asksAgain != tc.asksAgain {
			t.Errorf("%s: %s, and the hub asks again: %t", name, got, asksAgain)
		}
	}
}

// The hub would repeat a request for ever if it missed the labels or the source in the answer.
func TestAnnotationsAreDeliveredOnce(t *testing.T) {
	d := newDelivery(t, false)
	d.wanted.Annotations = map[string]string{shoalv1alpha1.LabelsAnnotation: "a=b", shoalv1alpha1.SourceAnnotation: "0123"}
	replica, _ := reported(d.wanted)
	raw, _ := json.Marshal(shoalv1alpha1.ModelDeliveryStatus{Revision: "new", Replica: replica})
	if r := readReport(raw); !d.asksFor(d.wanted, r) || !maps.Equal(d.view(r).Annotations, d.wanted.Annotations) {
		t.Errorf("after %s, the hub asks again", raw)
	}
}

// Whatever part of a report arrives, a replica counts as gone only if the cluster has said so about the latest request.
func TestDamagedReportHidesNoReplica(t *testing.T) {
	raw, _ := json.Marshal(shoalv1alpha1.ModelDeliveryStatus{Revision: "new", Replica: &runtime.RawExtension{Raw: []byte(`{"spec":{"paused":true}}`)}})
	for size := range len(raw) + 1 {
		if d := newDelivery(t, true); d.view(readReport(raw[:size])) == nil {
			t.Errorf("after %s, the replica is gone", raw[:size])
		}
	}
}

func FuzzReport(f *testing.F) {
	f.Add([]byte(`{"revision":"new","problem":"","replica":{"metadata":{"uid":"u"},"spec":{"paused":true}}}`))
	f.Fuzz(func(t *testing.T, raw []byte) {
		if d, r := newDelivery(t, false), readReport(raw); d.view(r) == nil && r.Revision != "new" {
			t.Errorf("%q hides a request", raw)
		}
	})
}
