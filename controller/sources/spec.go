package sources

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// OpenFunc opens a source, as Opener.Open does.
type OpenFunc func(ctx context.Context, s *v1alpha1.ModelSource, scope Scope) (publish.Source, error)

// Error means that a packing failed because of its source: another registry would not help.
type Error struct{ Err error }

// Error implements error.
func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// LoginAdvice ends the condition's message if Pods have named a model without the Secret that it may need.
const LoginAdvice = ". For a login, add secret=NAME to the annotation: the Pod's variables do not count"

// LoginMayHelp reports whether a source has refused something that another login may get.
func LoginMayHelp(err error) bool {
	type knowing interface {
		error
		LoginMayHelp() bool
	}
	if known, ok := errors.AsType[knowing](err); ok {
		return known.LoginMayHelp()
	}
	return registry.Classify(err) == registry.Denied
}

// Region returns the region of a source, "" if the spec names none.
func Region(s *v1alpha1.ModelSource) string {
	switch {
	case s.OSS != nil:
		return string(s.OSS.Region)
	case s.S3 != nil:
		return string(s.S3.Region)
	}
	return ""
}

// SecretName returns the name of the Secret with the credentials of a source, "" if the spec names none.
func SecretName(s *v1alpha1.ModelSource) string {
	switch {
	case s.OSS != nil:
		return string(s.OSS.Secret)
	case s.ModelScope != nil:
		return string(s.ModelScope.Secret)
	case s.HuggingFace != nil:
		return string(s.HuggingFace.Secret)
	case s.S3 != nil:
		return string(s.S3.Secret)
	case s.GCS != nil:
		return string(s.GCS.Secret)
	case s.AzureBlob != nil:
		return string(s.AzureBlob.Secret)
	case s.Image != nil:
		return string(s.Image.Secret)
	}
	return ""
}

// SetSecretName makes a source name a Secret, or none if name is "".
func SetSecretName(s *v1alpha1.ModelSource, name string) {
	switch secret := v1alpha1.SecretName(name); {
	case s.OSS != nil:
		s.OSS.Secret = secret
	case s.ModelScope != nil:
		s.ModelScope.Secret = secret
	case s.HuggingFace != nil:
		s.HuggingFace.Secret = secret
	case s.S3 != nil:
		s.S3.Secret = secret
	case s.GCS != nil:
		s.GCS.Secret = secret
	case s.AzureBlob != nil:
		s.AzureBlob.Secret = secret
	case s.Image != nil:
		s.Image.Secret, s.Registry = secret, nil //nolint:staticcheck // the earlier name repeats the Secret
	}
}

// Identity returns a text that is equal for two sources that have the same files. Endpoints and credentials are not
// part of it, except the endpoints of S3, GCS and Azure, which identify the object store.
func Identity(s *v1alpha1.ModelSource) string {
	files := fmt.Sprint(s.Include, s.Exclude)
	if s.Weights == v1alpha1.WeightsOne {
		files += " weights=one"
	}
	if s.Quantization != "" {
		files += " quantization=" + strings.ToUpper(s.Quantization)
	}
	switch {
	case s.OSS != nil:
		return fmt.Sprintf("oss %s %s %s %s", s.OSS.Region, s.OSS.Bucket, trimSlashes(s.OSS.Path), files)
	case s.ModelScope != nil:
		return fmt.Sprintf("modelscope %s %s %s", s.ModelScope.Model, s.ModelScope.Revision, files)
	case s.HuggingFace != nil:
		return fmt.Sprintf("huggingface %s %s %s", s.HuggingFace.Model, s.HuggingFace.Revision, files)
	case s.S3 != nil:
		return fmt.Sprintf("s3 %s %s %s %s %s", s.S3.Endpoint, s.S3.Region, s.S3.Bucket, trimSlashes(s.S3.Path), files)
	case s.GCS != nil:
		return fmt.Sprintf("gcs %s %s %s %s", s.GCS.Endpoint, s.GCS.Bucket, trimSlashes(s.GCS.Path), files)
	case s.AzureBlob != nil:
		at := s.AzureBlob
		return fmt.Sprintf("azure %s %s %s %s %s", at.Endpoint, at.Account, at.Container, trimSlashes(at.Path), files)
	case s.Image != nil:
		return "registry " + s.Image.Reference
	case s.PVC != nil:
		return fmt.Sprintf("pvc %s %s %s", s.PVC.ClaimName, trimSlashes(s.PVC.Path), files)
	}
	return ""
}

func trimSlashes(path v1alpha1.Path) string { return strings.Trim(string(path), "/") }

// Revision returns what status.revision shows: the commit of a model on a model hub, and otherwise the digest of a list
// of the files with their sizes and checksums. If a file has no checksum, its revision, such as its modification time,
// is used instead.
func Revision(source publish.Source, files []model.File) string {
	if hub, ok := source.(interface{ Revision() string }); ok && hub.Revision() != "" {
		return hub.Revision()
	}
	lines := make([]string, 0, len(files))
	for _, f := range files {
		if f.CheckOnly {
			f.Checksum = "" // it may have stayed although the content has changed
		}
		lines = append(lines, fmt.Sprintf("%q %d %s\n", f.Path, f.Size, cmp.Or(f.Checksum, f.Revision)))
	}
	slices.Sort(lines)
	return digest.FromString(strings.Join(lines, "")).String()
}

// Origin is Identity without the choice of files.
func Origin(s *v1alpha1.ModelSource) string {
	whole := *s
	whole.Include, whole.Exclude, whole.Weights, whole.Quantization = nil, nil, "", ""
	return Identity(&whole)
}
