package conditions

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/events"
)

func TestLongEventKeepsWhoActs(t *testing.T) {
	recorder := events.NewFakeRecorder(1)
	long := "set the Helm value peer.dir " + strings.Repeat("x", 2000)
	RecordPodEvent(recorder, &corev1.Pod{}, PodEvent{Type: "Warning", Reason: "NoRoom", Message: long})
	got := strings.TrimPrefix(<-recorder.Events, "Warning NoRoom ")
	if len(got) > MaxMessageBytes || !strings.HasSuffix(got, "… (Who must act: the cluster's administrator, for Helm.)") {
		t.Errorf("%d bytes: %s", len(got), got)
	}
}
