package controlplane

import (
	"net/url"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
)

// checkOnePodCache fails if the controller has watched or listed Pods more than once. No watch
// times out in less than five minutes.
func (s *server) checkOnePodCache(t *testing.T) {
	t.Helper()
	all, err := s.control.Requests()
	succeed(t, err)
	byVerb := map[string][]string{}
	for _, q := range all {
		if q.ObjectRef.Resource == "pods" {
			uri, _ := url.QueryUnescape(q.RequestURI)
			byVerb[q.Verb] = append(byVerb[q.Verb], uri)
		}
	}
	// A watch can begin with all objects, and then needs no list.
	if watches, lists := byVerb["watch"], byVerb["list"]; len(watches) != 1 || len(lists) > 1 {
		t.Errorf("%d watches and %d lists of Pods:\n%s", len(watches), len(lists), strings.Join(append(watches, lists...), "\n"))
	}
}

// TestOnePodCache: one watch serves all loops, also during a rollout from a deleted model to a new one.
func TestOnePodCache(t *testing.T) {
	r := newRegion(t)
	s := r.server
	const ready = shoalv1alpha1.ConditionVolumesReady
	r.put(folder, modelFiles(1, 1<<10))
	s.create(t, small(t, "old"))
	r.until(t, "old", ready, metav1.ConditionTrue, "")
	s.runPod(t, "before", "old")
	s.kubectl(t, "delete", "mdist", "old", "--wait=false")
	r.until(t, "old", ready, metav1.ConditionFalse, "which use it: default/before")
	s.create(t, small(t, "new"))
	s.runPod(t, "after", "new")
	r.until(t, "new", ready, metav1.ConditionTrue, "")
	s.checkOnePodCache(t)
}
