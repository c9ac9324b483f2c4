package registries

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// maxLeftOutBytes has room for a few hundred names.
const maxLeftOutBytes = 16 << 10

// checkFiles checks the files of the source as a packing does. The error is one of the source.
func (s *surveyor) checkFiles(ctx context.Context, source publish.Source, files []model.File) error {
	s.files, s.Warnings = files, publish.ListingWarnings(ctx, source)
	s.LeftOut = publish.DescribeLeftOut(source, maxLeftOutBytes)
	switch {
	case s.md.Status.Digest != "":
		return nil
	case s.md.Spec.ModelSource.AllowIncomplete:
		return s.noteRefusal(publish.CheckLogins(ctx, source, files))
	}
	warnings, err := publish.Check(ctx, source, files)
	s.Warnings = slices.Concat(s.Warnings, warnings)
	return s.noteRefusal(err)
}

// checkArtifact checks what can be known of an artifact's files without downloading it, and closes it.
func (s *surveyor) checkArtifact(ctx context.Context, artifact *publish.ImageSource) error {
	defer artifact.Close()
	if s.md.Status.Digest != "" {
		return nil
	}
	if dropped := artifact.Dropped(); len(dropped) > 0 && !s.md.Spec.ModelSource.AllowIncomplete {
		return s.noteRefusal(&publish.IncompleteError{Problems: dropped})
	}
	return s.noteRefusal(artifact.CheckNamedFiles(ctx))
}

// noteRefusal adds the result of a check to Refusals, or returns it if the check could not be made.
func (s *surveyor) noteRefusal(err error) error {
	if publish.IsRefusal(err) {
		s.Refusals = append(s.Refusals, WithAdvice(err))
		return nil
	}
	return err
}

// checkTargets looks for layers that are too large for a registry, and for tags with other content.
func (s *surveyor) checkTargets(ctx context.Context) {
	var largest int64
	for _, l := range s.Layers {
		largest = max(largest, l.Size)
	}
	known := s.ConflictsWith == "" && (s.image != "" || s.files != nil)
	for i, l := range s.locations {
		if text := registry.SizeWarning(l.Host, "the largest file", largest); text != "" {
			s.Warnings = append(s.Warnings, text)
		}
		if !known || s.Registries[i].Err != nil || s.repositories[i] == nil || MayMoveTag(s.md, l) {
			continue
		}
		_, err := publish.CheckTag(ctx, s.repositories[i], l.Tag, s.image, s.files)
		if err == nil {
			continue
		}
		store := record.Store{Repo: s.repositories[i], Namespace: s.md.Namespace, Version: l.Tag}
		if r, _ := store.Current(ctx, &s.md.Spec); r != nil { // otherwise err says enough
			s.Warnings = append(s.Warnings, l.Reference()+" keeps its image from the revision "+r.Image.Revision+
				", although the source differs now: for the present files, use another modelVersion")
		} else {
			s.Refusals = append(s.Refusals, WithAdvice(err))
		}
	}
}

// modelFiles returns the files of a model image, and none for other images.
func modelFiles(ctx context.Context, repo *registry.Repository, d digest.Digest) []model.File {
	image, err := model.Resolve(ctx, repo, d.String())
	if err != nil {
		return nil
	}
	return publish.FilesOf(image.Layers)
}
