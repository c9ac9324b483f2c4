package controlplane

import (
	"strings"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// TestLoginsAreNotPacked: plan and the hub refuse a source with logins, and their advice works.
func TestLoginsAreNotPacked(t *testing.T) {
	s := newSurroundings(t)
	files := modelFiles(1, 1000)
	s.put(folder, files)
	s.put(folder, map[string][]byte{"token": []byte("hf_dummy"), ".aws/credentials": []byte("dummy")})
	s.start()
	md := theSample(t, "a", func(md *v1alpha1.ModelDistribution) { md.Spec.ModelSource.AllowIncomplete = true })
	const advice = "--exclude '.aws/credentials' --exclude 'token'"
	if got := newPlanner(s).plan(t, 1, md); !strings.Contains(strings.Join(got.Problems, "\n"), advice) {
		t.Errorf("the plan's problems are %q", got.Problems)
	}
	s.server.create(t, md)
	s.server.until(t, "a", "refused", says(v1alpha1.ConditionPackaged, advice))
	if sent := s.members[hangzhou].Received() + s.members[beijing].Received(); sent > 0 {
		t.Errorf("%d bytes were sent", sent)
	}
	s.server.kubectl(t, "patch", "mdist", "a", "--type=merge", "-p", `{"spec":{"modelSource":{"exclude":[".aws/credentials","token"]}}}`)
	s.server.until(t, "a", "Synced", isTrue(v1alpha1.ConditionSynced))
	s.holds(beijing, "test/qwen3-8b", "v1", files)
}
