// Package record keeps what a version is outside of its ModelDistribution's status: its source, the
// choice of files, the revision, the packing rules, the digest and the content (ADR 42). The hub calls it.
//
// Whoever can push to a repository can forge its records. So a record only says where to look, and
// the caller checks what it finds there.
package record

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/digests"
)

const (
	// MaxEarlier limits Record.Earlier and status.earlier.
	MaxEarlier = 8
	// maxBytes is enough for the longest patterns that the API accepts.
	maxBytes = 128 << 10
	// maxShortBytes has room for the contents of about 1000 files. Kubernetes allows 256 KiB for all
	// annotations of an object.
	maxShortBytes = 64 << 10
)

// Record is stored as JSON, in registries and in v1alpha1.RecordAnnotation.
type Record struct {
	ModelName    v1alpha1.ModelName    `json:"modelName"`
	ModelVersion v1alpha1.ModelVersion `json:"modelVersion"`
	// Source names no Secret. Only that of a RetainedImage, which no user can write, is ever opened.
	Source  v1alpha1.ModelSource    `json:"source"`
	Image   v1alpha1.PackedImage    `json:"image"`
	Earlier []v1alpha1.EarlierImage `json:"earlier,omitempty"`
	// Cluster is set for a model that Pods have named. It is the UID of the namespace kube-system.
	Cluster string `json:"cluster,omitempty"`
	// Contents may lack any image: that of release 0.5.0 has none.
	Contents Contents `json:"contents,omitempty"`
}

// ImageOf returns the image that md has, or has had and will get again. It is zero if there is none.
func ImageOf(md *v1alpha1.ModelDistribution) v1alpha1.PackedImage {
	switch s := &md.Status; {
	case s.Digest != "":
		return v1alpha1.PackedImage{Revision: s.Revision, Digest: s.Digest, PackingRules: s.PackingRules}
	case s.Recorded != nil:
		return *s.Recorded
	}
	return v1alpha1.PackedImage{}
}

// Of returns the record of md, without Cluster and Contents. It is nil until md has been packed.
func Of(md *v1alpha1.ModelDistribution) *Record {
	image := ImageOf(md)
	if image.Revision == "" {
		return nil
	}
	spec := md.Spec.DeepCopy()
	sources.SetSecretName(&spec.ModelSource, "")
	r := &Record{
		ModelName: spec.ModelName, ModelVersion: spec.ModelVersion, Source: spec.ModelSource, Image: image,
	}
	for _, e := range md.Status.Earlier {
		e.ImageUsers, e.UnusedSince = v1alpha1.ImageUsers{}, nil // a restored object counts its Pods again
		r.Earlier = append(r.Earlier, e)
	}
	return r
}

// Annotated returns the record in the annotation of md, or nil. A copy of an object with another
// version or source has none.
func Annotated(md *v1alpha1.ModelDistribution) *Record {
	r, err := Parse(md.Annotations[v1alpha1.RecordAnnotation])
	if err != nil || !r.Describes(&md.Spec) {
		return nil
	}
	return r
}

// String returns the JSON of r.Short, which Parse reads.
func (r *Record) String() string { return string(r.Short().marshal()) }

func (r *Record) marshal() []byte {
	raw, err := json.Marshal(r)
	if err != nil { // impossible: it consists of strings, numbers and lists
		panic(err)
	}
	return raw
}

// Parse reads a record. It refuses values that no hub writes, because they reach statuses and Events.
func Parse(text string) (*Record, error) {
	if len(text) > maxBytes {
		return nil, fmt.Errorf("the record has more than %d bytes", maxBytes)
	}
	var r Record
	if err := json.Unmarshal([]byte(text), &r); err != nil {
		return nil, fmt.Errorf("read a record: %w", err)
	}
	if len(r.Earlier) > MaxEarlier {
		return nil, fmt.Errorf("the record has more than %d earlier images", MaxEarlier)
	}
	for i, e := range r.Earlier {
		if err := checkImage(e.PackedImage); err != nil {
			return nil, err
		}
		if e.ReplacedAt.Unix() <= 0 {
			return nil, errors.New("the record has an earlier image without a time")
		}
		r.Earlier[i].ImageUsers, r.Earlier[i].UnusedSince = v1alpha1.ImageUsers{}, nil
	}
	if err := checkImage(r.Image); err != nil {
		return nil, err
	}
	r.Contents.dropInvalid()
	return &r, nil
}

// revisionPattern also matches a branch, because ModelScope does not always tell the commit.
var revisionPattern = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9._/:-]{0,127}$`)

func checkImage(image v1alpha1.PackedImage) error {
	if !revisionPattern.MatchString(image.Revision) {
		return fmt.Errorf("the record has the revision %.100q", image.Revision)
	}
	if image.Digest != "" && !digests.IsSHA256(digest.Digest(image.Digest)) {
		return fmt.Errorf("the record has the digest %.100q", image.Digest)
	}
	return model.Rules(image.PackingRules).Check()
}

// Describes reports whether r is about a spec. The spec may name the recorded commit instead of its
// branch. r may be nil.
func (r *Record) Describes(spec *v1alpha1.ModelDistributionSpec) bool {
	if r == nil || r.ModelName != spec.ModelName || r.ModelVersion != spec.ModelVersion {
		return false
	}
	source := r.Source.DeepCopy()
	if pinned := PinOf(&spec.ModelSource); pinned != "" {
		if pinned != r.Image.Revision {
			return false
		}
		Pin(source, pinned)
	}
	return sources.Identity(source) == sources.Identity(&spec.ModelSource)
}

// HasEndpointOf reports whether r was packed from the endpoint that a spec names. Describes does not
// compare them, because a mirror has the same files. Another hub has only the same names.
func (r *Record) HasEndpointOf(spec *v1alpha1.ModelDistributionSpec) bool {
	recorded, named := r.Endpoint(), endpointOf(&spec.ModelSource)
	// The public, internal and accelerated endpoints of OSS all lead to the one bucket of a name.
	isOneBucket := r.Source.OSS != nil && strings.HasSuffix(recorded, ossDomain) && strings.HasSuffix(named, ossDomain)
	return recorded == named || isOneBucket
}

const ossDomain = ".aliyuncs.com"

// Endpoint returns the address of r's model hub or OSS, with its scheme. It is "" for other sources.
func (r *Record) Endpoint() string { return endpointOf(&r.Source) }

func endpointOf(s *v1alpha1.ModelSource) string {
	var endpoint v1alpha1.Endpoint
	switch {
	case s.HuggingFace != nil:
		endpoint = cmp.Or(s.HuggingFace.Endpoint, "huggingface.co")
	case s.ModelScope != nil:
		endpoint = cmp.Or(s.ModelScope.Endpoint, "modelscope.cn")
	case s.OSS != nil:
		endpoint = cmp.Or(s.OSS.Endpoint, "oss-"+v1alpha1.Endpoint(s.OSS.Region)+ossDomain)
	}
	return modeluse.CleanEndpoint(string(endpoint))
}

var commitPattern = regexp.MustCompile(`^([0-9a-f]{40}|[0-9a-f]{64})$`)

// IsCommit reports whether a revision is a whole commit of a model hub.
func IsCommit(revision string) bool { return commitPattern.MatchString(revision) }

// Pin replaces a branch or a tag, which may have moved, by the revision that it named before. It
// reports false if the source cannot name that revision, as with a bucket.
func Pin(s *v1alpha1.ModelSource, revision string) bool {
	switch {
	case s.HuggingFace != nil && IsCommit(revision):
		s.HuggingFace.Revision = v1alpha1.Revision(revision)
	case s.ModelScope != nil && IsCommit(revision):
		s.ModelScope.Revision = v1alpha1.Revision(revision)
	case s.Image != nil && digests.IsSHA256(digest.Digest(revision)):
		if PinOf(s) == "" {
			s.Image.Reference += "@" + revision
		}
	default:
		return false
	}
	return true
}

// PinOf returns the commit or digest that a source names, or "" if its files can change.
func PinOf(s *v1alpha1.ModelSource) (revision string) {
	switch {
	case s.HuggingFace != nil && IsCommit(string(s.HuggingFace.Revision)):
		revision = string(s.HuggingFace.Revision)
	case s.ModelScope != nil && IsCommit(string(s.ModelScope.Revision)):
		revision = string(s.ModelScope.Revision)
	case s.Image != nil:
		_, revision, _ = strings.Cut(s.Image.Reference, "@")
	}
	return revision
}
