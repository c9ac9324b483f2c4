package conditions

import (
	"strings"
	"testing"
	"unicode/utf8"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/events"

	"github.com/shoal-project/shoal/internal/text/problem"
)

func TestLongEventKeepsWhoActs(t *testing.T) {
	recorder := events.NewFakeRecorder(1)
	long := strings.Repeat("x", 2000) + ": set peer.dir"
	RecordPodEvent(recorder, &corev1.Pod{}, PodEvent{Type: "Warning", Reason: "NoRoom", Message: long, Needs: problem.Helm})
	got := strings.TrimPrefix(<-recorder.Events, "Warning NoRoom ")
	if len(got) > MaxMessageBytes || !strings.HasSuffix(got, "… set peer.dir (Who must act: the cluster's administrator, for Helm.)") {
		t.Errorf("%d bytes: %s", len(got), got)
	}
}

func TestTruncate(t *testing.T) {
	const command = "shoal sign m -n prod -- --key cosign.key"
	for _, filler := range []string{"a ", "ä", "模型 "} {
		for n := range 1500 {
			text := "the cause: " + strings.Repeat(filler, n) + " run " + command
			for _, limit := range []int{60, 200, MaxMessageBytes} {
				got := Truncate(text, limit)
				keepsCommand := strings.HasSuffix(got, command) || limit < keptEnd
				if len(got) > limit || !utf8.ValidString(got) || !strings.HasPrefix(got, "the cause: ") ||
					!keepsCommand || (got == text) != (len(text) <= limit) {
					t.Fatalf("%d bytes, cut to %d: %s", len(text), limit, got)
				}
			}
		}
	}
}
