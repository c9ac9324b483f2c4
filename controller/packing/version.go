package packing

import (
	"cmp"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/model"
)

// NewTask returns the task of packing md into a registry, without StateDir. If md was packed before,
// the task is to make the same image again: from the recorded revision, and by the recorded rules.
func NewTask(md *v1alpha1.ModelDistribution, to registries.Location) Task {
	t := Task{
		Namespace: md.Namespace, Source: md.Spec.ModelSource.DeepCopy(), To: to,
		Rules:   cmp.Or(model.Rules(md.Status.PackingRules), model.CurrentRules),
		KeepTag: !registries.MayMoveTag(md, to), MaxBytes: md.Spec.MaxBytes, annotated: record.Annotated(md),
	}
	if md.Status.Digest != "" {
		t.Expect, t.Rules = digest.Digest(md.Status.Digest), cmp.Or(model.Rules(md.Status.PackingRules), model.Rules1)
		record.Pin(t.Source, md.Status.Revision)
	}
	return t
}
