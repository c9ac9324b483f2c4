package packing

import (
	"cmp"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/model"
)

// NewTask returns the task of packing md into a registry, without StateDir. If md was packed before,
// the task is to make the same image again: from the recorded revision, and by the recorded rules.
func NewTask(md *v1alpha1.ModelDistribution, to registries.Location) Task {
	t := Task{
		Namespace: md.Namespace, Source: md.Spec.ModelSource.DeepCopy(), To: to,
		Rules: model.CurrentRules, KeepTag: !registries.MayMoveTag(md, to), MaxBytes: md.Spec.MaxBytes,
	}
	if md.Status.Digest != "" {
		t.Expect, t.Rules = digest.Digest(md.Status.Digest), cmp.Or(model.Rules(md.Status.PackingRules), model.Rules1)
		pinRevision(t.Source, md.Status.Revision)
	}
	return t
}

// pinRevision replaces a branch or a tag, which may have moved, by what it named before.
func pinRevision(s *v1alpha1.ModelSource, revision string) {
	switch isCommit := commitPattern.MatchString(revision); {
	case s.HuggingFace != nil && isCommit:
		s.HuggingFace.Revision = v1alpha1.Revision(revision)
	case s.ModelScope != nil && isCommit:
		s.ModelScope.Revision = v1alpha1.Revision(revision)
	case s.Image != nil && revision != "" && !strings.Contains(s.Image.Reference, "@"):
		s.Image.Reference += "@" + revision
	}
}
