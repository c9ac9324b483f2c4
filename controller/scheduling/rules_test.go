package scheduling

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// zonalDisk answers with a claim, which is bound if the disk has a zone.
type zonalDisk struct {
	client.Reader
	zone  string
	reads int
}

func (d *zonalDisk) Get(_ context.Context, _ client.ObjectKey, o client.Object, _ ...client.GetOption) error {
	d.reads++
	switch o := o.(type) {
	case *corev1.PersistentVolumeClaim:
		o.Spec.VolumeName = d.zone
	case *corev1.PersistentVolume:
		inZone := corev1.NodeSelectorRequirement{Key: "zone", Operator: corev1.NodeSelectorOpIn, Values: []string{d.zone}}
		terms := []corev1.NodeSelectorTerm{{MatchExpressions: []corev1.NodeSelectorRequirement{inZone}}}
		o.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: terms}}
	}
	return nil
}

func TestBoundClaimIsReadOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var bound boundClaims
		var disk zonalDisk
		var pod corev1.Pod
		claim := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "scratch"}
		pod.Spec.Volumes = []corev1.Volume{{VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: claim}}}
		require(&pod, "default")
		pass := func(what, zone string, reads int) {
			t.Helper()
			time.Sleep(minUpdateInterval)
			disk = zonalDisk{zone: zone}
			waiting := pod.DeepCopy()
			_, err := bound.restrictToVolumes(t.Context(), &disk, waiting, &modelVolumes{})
			rules := fmt.Sprint(waiting.Spec.Affinity)
			if err != nil || disk.reads != reads || !strings.Contains(rules, zone) {
				t.Errorf("%s: %d reads, want %d, and %q in %s: %v", what, disk.reads, reads, zone, rules, err)
			}
		}
		pass("not bound", "", 1)
		pass("bound", "north", 2)
		pass("known", "north", 0)
		pod.CreationTimestamp = metav1.Now()
		pass("a new Pod with a new claim", "south", 2)
		time.Sleep(resourceCheckInterval)
		pass("only the claim is new", "west", 2)
	})
}
