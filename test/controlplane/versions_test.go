package controlplane

import (
	"strings"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/builtin"
)

func says(kind, text string) func(*v1alpha1.ModelDistribution) bool {
	return func(md *v1alpha1.ModelDistribution) bool {
		_, _, message := conditionOf(md, kind)
		return strings.Contains(message, text)
	}
}

// TestVersionKeepsItsBytes: a new object does not take a tag from other content unless it is told to.
func TestVersionKeepsItsBytes(t *testing.T) {
	s := newSurroundings(t)
	released, other := modelFiles(1, 1000), modelFiles(2, 1000)
	s.put(folder, released)
	s.put("copy", released)
	s.put("other", other)
	s.start()
	recreate := func(path v1alpha1.Path, change ...func(*v1alpha1.ModelDistribution)) {
		s.server.kubectl(t, "delete", "mdist", "--all")
		md := theSample(t, "a", change...)
		md.Spec.ModelSource.OSS.Path = path
		s.server.create(t, md)
	}
	recreate(folder)
	first := s.server.until(t, "a", "Synced", isTrue(v1alpha1.ConditionSynced))

	// The same object is applied again after its source has changed.
	s.put(folder, map[string][]byte{"README.md": []byte("a typo less")})
	s.server.kubectl(t, "delete", "mdist", "--all")
	if out, _, _ := newPlanner(s).run(t, theSample(t, "a")); !strings.Contains(out, "keeps its image") {
		t.Errorf("shoal plan prints:\n%s", out)
	}
	recreate(folder)
	again := s.server.until(t, "a", "Synced", isTrue(v1alpha1.ConditionSynced)).Status
	if again.Digest != first.Status.Digest || !strings.Contains(strings.Join(again.Warnings, " "), "the source differs now") {
		t.Errorf("the image was %s: %+v", first.Status.Digest, again)
	}
	if out := s.pin("a"); !strings.Contains(out, "cannot be pinned") {
		t.Errorf("shoal pin prints for a bucket: %s", out)
	}

	recreate("copy")
	if same := s.server.until(t, "a", "Synced", isTrue(v1alpha1.ConditionSynced)); same.Status.Digest != first.Status.Digest {
		t.Errorf("the same files are %s, and were %s", same.Status.Digest, first.Status.Digest)
	}

	// Only the second registry has the tag. Deleting the refused object leaves it there.
	recreate("other", func(md *v1alpha1.ModelDistribution) {
		md.Spec.Targets.Registries[0].Namespace, md.Spec.DeletionPolicy = "empty", v1alpha1.DeletionDelete
	})
	s.server.until(t, "a", "the copy is refused", says(v1alpha1.ConditionSynced, "spec.replaceTag"))
	recreate("other")
	s.server.until(t, "a", "the packing is refused", says(v1alpha1.ConditionPackaged, "spec.replaceTag"))
	s.holds(hangzhou, "qwen/qwen3-8b", "v1", released)
	s.holds(beijing, "test/qwen3-8b", "v1", released)

	s.server.kubectl(t, "patch", "mdist", "a", "--type=merge", "-p", `{"spec":{"replaceTag":true}}`)
	s.server.until(t, "a", "Synced", isTrue(v1alpha1.ConditionSynced))
	s.holds(hangzhou, "qwen/qwen3-8b", "v1", other)
	s.holds(beijing, "test/qwen3-8b", "v1", other)
}

// TestLostImageOfOldRules: an image without recorded rules is packed again as it was, with files that
// today's rules leave out or refuse.
func TestLostImageOfOldRules(t *testing.T) {
	const released = "sha256:c3953853fe19a73d4ad492512e6f884bb16c797b4ec3a93ee8704e80fc65b35b" // what release 0.1.0 packs from these files
	files := map[string][]byte{".git/config": []byte("x"), "config.json": []byte("{}"), "model-00001-of-000002.bin": []byte("half")}
	s := newSurroundings(t)
	s.put(folder, files)
	s.put(folder, map[string][]byte{"config.json": []byte("changed")})
	s.server.create(t, theSample(t, "old"))
	s.server.kubectl(t, "patch", "mdist", "old", "--subresource=status", "--type=merge", "-p", `{"status":{"digest":"`+released+`"}}`)
	s.start()
	s.server.until(t, "old", "the change is named", says(v1alpha1.ConditionSynced, "restore its files"))
	if s.tagged(hangzhou, "qwen/qwen3-8b", "v1") {
		t.Error("other bytes have got the tag")
	}
	s.put(folder, files)
	s.server.until(t, "old", "Synced", isTrue(v1alpha1.ConditionSynced))
	s.holds(beijing, "test/qwen3-8b", "v1", files)

	// Without its record, a new object would not recognize the image.
	succeed(t, s.open(beijing, "test/qwen3-8b").Untag(within(t), builtin.RecordTag("default/v1/record")))
	succeed(t, s.open(hangzhou, "qwen/qwen3-8b").Untag(within(t), builtin.RecordTag("default/v1/record")))
	got := newPlanner(s).plan(t, 1, theSample(t, "planned"))
	for _, want := range []string{"model-00002-of-000002.bin", "spec.replaceTag"} {
		if !strings.Contains(strings.Join(got.Problems, "\n"), want) {
			t.Errorf("the plan's problems lack %q: %q", want, got.Problems)
		}
	}
	s.server.create(t, theSample(t, "new", func(md *v1alpha1.ModelDistribution) {
		md.Spec.ModelVersion, md.Spec.ModelSource.Exclude = "v2", []v1alpha1.Glob{"*.typo"}
	}))
	s.server.until(t, "new", "refused", says(v1alpha1.ConditionPackaged, "allowIncomplete"))
	s.server.kubectl(t, "patch", "mdist", "new", "--type=merge", "-p", `{"spec":{"modelSource":{"allowIncomplete":true}}}`)
	status := s.server.until(t, "new", "Synced", isTrue(v1alpha1.ConditionSynced)).Status
	if status.PackingRules != 2 || !strings.Contains(strings.Join(status.Warnings, "\n"), "*.typo") {
		t.Errorf("rules %d, warnings %q", status.PackingRules, status.Warnings)
	}
	delete(files, ".git/config")
	s.holds(beijing, "test/qwen3-8b", "v2", files)
}
