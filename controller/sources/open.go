// Package sources opens the source that a ModelDistribution names: a bucket, a model on a model hub, or a volume. The
// hub and its packing Jobs read the files of a model through it, and shoal plan lists them.
//
// Package packing opens images itself, because it copies most of them instead of packing their files.
package sources

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/azure"
	"github.com/shoal-project/shoal/internal/source/bucket"
	"github.com/shoal-project/shoal/internal/source/gcs"
	"github.com/shoal-project/shoal/internal/source/modelhub"
	"github.com/shoal-project/shoal/internal/source/oss"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/source/s3"
)

// ReadSecret returns the data of the Secret that a source names. It is called again when credentials have expired.
type ReadSecret = func(context.Context) (map[string][]byte, error)

// Scope is what the spec of a source does not say: for whom and how it is read. With the zero
// value, a source gets no role.
type Scope struct {
	// Namespace is that of the ModelDistribution.
	Namespace string
	// Secret is needed if the source names one.
	Secret ReadSecret
	Roles  cloud.Policy
	Rules  model.Rules
	// CountRead and Paused are those of remote.Options.
	CountRead func(n int)
	Paused    remote.PauseFunc
}

// Opener opens sources.
type Opener struct {
	// Reach overrides the addresses of OSS endpoints. It maps HOST[:PORT] to http(s)://HOST[:PORT].
	Reach map[string]string
	// Volume is the folder where the source's volume is mounted. It is "" outside of a packing Job.
	Volume string
}

// Open opens a source. If the result has a Close method, the caller must call it when done.
func (o Opener) Open(ctx context.Context, s *v1alpha1.ModelSource, scope Scope) (publish.Source, error) {
	switch {
	case s.OSS != nil:
		return o.openOSS(ctx, s, scope)
	case s.S3 != nil:
		return openS3(ctx, s, scope)
	case s.GCS != nil:
		return openGCS(ctx, s, scope)
	case s.AzureBlob != nil:
		return openAzure(ctx, s, scope)
	case s.HuggingFace != nil, s.ModelScope != nil:
		return openModelHub(ctx, s, scope)
	case s.PVC != nil:
		return openVolume(s, scope.chosenFiles(s), o.Volume)
	}
	return nil, errors.New("spec.modelSource names a source that this version of Shoal does not support: use another one")
}

// openModelHub opens a model on Hugging Face or ModelScope. Their fields in the spec are the same.
func openModelHub(ctx context.Context, s *v1alpha1.ModelSource, scope Scope) (publish.Source, error) {
	at, open, keys := s.HuggingFace, modelhub.HuggingFace, modelhub.HuggingFaceSecretKeys()
	if at == nil {
		at, open, keys = (*v1alpha1.HuggingFaceSource)(s.ModelScope), modelhub.ModelScope, modelhub.ModelScopeSecretKeys()
	}
	token, err := readToken(ctx, at.Secret, scope.Secret, keys)
	if err != nil {
		return nil, err
	}
	hub, err := open(modelhub.Config{
		Model: string(at.Model), Revision: string(at.Revision), Endpoint: string(at.Endpoint), Token: token,
		Files: scope.chosenFiles(s), FromSpec: true,
		// Few tries are enough, because the hub repeats the whole packing later. A model hub that limits the rate of
		// requests can ask for a pause of up to a minute, or until its window ends.
		Options: scope.remoteOptions(time.Minute),
	})
	if err != nil {
		return nil, err // not hub, which would be a nil pointer in a non-nil interface
	}
	return hub, nil
}

// readToken returns the value of the first of the keys that a Secret has, or "" if the source names none.
func readToken(ctx context.Context, name v1alpha1.SecretName, secret ReadSecret, keys []string) (string, error) {
	if name == "" {
		return "", nil
	}
	data, err := secret(ctx)
	if err != nil {
		return "", err
	}
	for _, key := range keys {
		if token := string(data[key]); strings.TrimSpace(token) != "" {
			return token, nil
		}
	}
	return "", fmt.Errorf("the Secret %s has no access token: add one with the key %s or %s", name, keys[0], keys[1])
}

func (o Opener) openOSS(ctx context.Context, s *v1alpha1.ModelSource, scope Scope) (publish.Source, error) {
	endpoint, insecure := string(s.OSS.Endpoint), strings.HasPrefix(string(s.OSS.Endpoint), "http://")
	if endpoint == "" {
		endpoint = "oss-" + string(s.OSS.Region) + ".aliyuncs.com"
	}
	if address := o.Reach[endpoint]; address != "" {
		endpoint, insecure = address, true
	}
	return oss.New(oss.Config{ //nolint:contextcheck // the SDK asks for credentials without one
		Endpoint: endpoint, Region: string(s.OSS.Region), Insecure: insecure, CNAME: s.OSS.CNAME,
		Role:        scope.role(cloud.NewAlibaba()),
		Credentials: credentialsFrom(ctx, s.OSS.Secret, scope.Secret, oss.FromSecret),
		Config:      scope.bucketConfig(s, s.OSS.Bucket, s.OSS.Path),
	})
}

func openS3(ctx context.Context, s *v1alpha1.ModelSource, scope Scope) (publish.Source, error) {
	return s3.New(s3.Config{
		Endpoint: string(s.S3.Endpoint), Region: string(s.S3.Region), PathStyle: s.S3.PathStyle,
		Role:        scope.role(new(cloud.AWS)),
		Credentials: credentialsFrom(ctx, s.S3.Secret, scope.Secret, s3.FromSecret),
		Config:      scope.bucketConfig(s, s.S3.Bucket, s.S3.Path),
	})
}

func openGCS(ctx context.Context, s *v1alpha1.ModelSource, scope Scope) (publish.Source, error) {
	return gcs.New(gcs.Config{
		Endpoint: string(s.GCS.Endpoint),
		Role:     scope.role(new(cloud.Google)),
		Key:      credentialsFrom(ctx, s.GCS.Secret, scope.Secret, gcs.FromSecret),
		Config:   scope.bucketConfig(s, v1alpha1.Bucket(s.GCS.Bucket), s.GCS.Path),
	})
}

func openAzure(ctx context.Context, s *v1alpha1.ModelSource, scope Scope) (publish.Source, error) {
	at := s.AzureBlob
	return azure.New(azure.Config{
		Account: at.Account, Endpoint: string(at.Endpoint),
		Role:   scope.role(new(cloud.Azure)),
		Login:  credentialsFrom(ctx, at.Secret, scope.Secret, azure.FromSecret),
		Config: scope.bucketConfig(s, v1alpha1.Bucket(at.Container), at.Path),
	})
}

func (scope Scope) bucketConfig(s *v1alpha1.ModelSource, name v1alpha1.Bucket, path v1alpha1.Path) bucket.Config {
	return bucket.Config{
		Bucket: string(name), Path: string(path), Files: scope.chosenFiles(s),
		Options: scope.remoteOptions(5 * time.Second),
	}
}

func (scope Scope) remoteOptions(longestPause time.Duration) remote.Options {
	return remote.Options{
		Retry:     retry.Policy{Tries: 5, Base: 500 * time.Millisecond, Max: longestPause},
		CountRead: scope.CountRead, Paused: scope.Paused,
	}
}

// chosenFiles returns what chooses the files of a source, with the rules of its packing.
func (scope Scope) chosenFiles(s *v1alpha1.ModelSource) source.Globs {
	files := source.Globs{
		Rules: scope.Rules, OneCopy: s.Weights == v1alpha1.WeightsOne, Quantization: s.Quantization,
	}
	for _, g := range s.Include {
		files.Include = append(files.Include, string(g))
	}
	for _, g := range s.Exclude {
		files.Exclude = append(files.Exclude, string(g))
	}
	return files
}

// role returns the role for a bucket without a Secret.
func (scope Scope) role(chain cloud.Chain) *cloud.Role {
	return scope.Roles.Role(chain, scope.Namespace)
}

// credentialsFrom returns a function that reads the credentials of a bucket from a Secret. It returns nil if the source
// names no Secret.
func credentialsFrom[C any](ctx context.Context, name v1alpha1.SecretName, secret ReadSecret, parse func(map[string][]byte) (C, error)) func() (C, error) {
	if name == "" {
		return nil
	}
	return func() (found C, err error) {
		data, err := secret(ctx)
		if err != nil {
			return found, err
		}
		found, err = parse(data)
		if err != nil {
			err = fmt.Errorf("the Secret %s: %w", name, err)
		}
		return found, err
	}
}
