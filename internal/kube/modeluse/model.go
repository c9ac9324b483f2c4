// Package modeluse defines the Pod annotation shoal.dev/use: its syntax, the ModelDistribution that it stands for,
// and what it changes in a Pod. The controller carries it out, and shoal migrate proposes it.
//
// Nothing here sends a request. Each name, path and variable comes from text that Parse has checked.
package modeluse

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"path"
	"regexp"
	"strconv"
	"strings"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// Annotation names the models of a Pod.
const Annotation = "shoal.dev/use"

// UnusedAnnotation is on the ModelDistribution of such a model. It says when that was first found without a Pod.
const UnusedAnnotation = "shoal.dev/unused-since"

// Kind is a kind of source. Its value is the scheme of its addresses.
type Kind string

// The sources that the hub can read by itself.
const (
	HuggingFace Kind = "hf"
	ModelScope  Kind = "modelscope"
	OSS         Kind = "oss"
	S3          Kind = "s3"
	GCS         Kind = "gs"
	Azure       Kind = "az"
	Image       Kind = "oci"
)

// IsModelHub reports whether programs find such a model by its name, in the cache of a client.
func (k Kind) IsModelHub() bool { return k == HuggingFace || k == ModelScope }

// Model is one entry of the annotation.
type Model struct {
	Kind Kind
	// Name is OWNER/NAME on a model hub, BUCKET[/PATH] in a store, or the reference of an image.
	Name string
	// Revision is "" for the default branch of a model hub.
	Revision string
	// Account is the storage account in Azure.
	Account                  string
	Region, Endpoint, Secret string
	Include, Exclude         []string
	// Weights is OneCopy, AllCopies, or "" for the Pod's default.
	Weights string
	// Quantization chooses among GGUF files. It is in upper case.
	Quantization string
	// AllowIncomplete lets the hub pack files that look incomplete. It is part of the model's name, so that a Pod without it
	// never gets such files.
	AllowIncomplete bool
	// Online lets the client of a model hub send requests, and Offline forbids that. Without both, admission decides.
	Online, Offline bool
	// Variable gets the path of the files. "" means SHOAL_MODEL, or SHOAL_MODEL_2 for the second model, and so on.
	Variable string
	// Path is the folder in which a program expects the files, or "".
	Path string
	// Subfolder is the folder of the model that appears at Path, or "" for the whole model.
	Subfolder string
	// Containers get the model. None means all.
	Containers []string
}

// allowIncomplete is the option for Model.AllowIncomplete. It has the name of the API's field.
const allowIncomplete = "allowIncomplete"

const azureDomain = ".blob.core.windows.net"

// Address returns the source without its options, such as hf://Qwen/Qwen3-8B@v1.
func (m Model) Address() string {
	switch {
	case m.Kind == Azure:
		return "https://" + m.Account + azureDomain + "/" + m.Name
	case m.Revision != "":
		return string(m.Kind) + "://" + m.Name + "@" + m.Revision
	}
	return string(m.Kind) + "://" + m.Name
}

// String returns m as an entry of the annotation.
func (m Model) String() string {
	words := []string{m.Address()}
	add := func(option string, values ...string) {
		if value := strings.Join(values, ","); value != "" {
			words = append(words, option+"="+value)
		}
	}
	add("region", m.Region)
	add("endpoint", m.Endpoint)
	add("include", m.Include...)
	add("exclude", m.Exclude...)
	add("weights", m.Weights)
	add("quantization", m.Quantization)
	if m.AllowIncomplete {
		add(allowIncomplete, "true")
	}
	if m.Online || m.Offline {
		add("online", strconv.FormatBool(m.Online))
	}
	add("secret", m.Secret)
	add("env", m.Variable)
	add("path", m.Path)
	add("subfolder", m.Subfolder)
	add("container", m.Containers...)
	return strings.Join(words, " ")
}

// id is the same for entries that name the same files. Running Pods have it in their volumes, so it must never change.
func (m Model) id() string {
	m.Secret, m.Variable, m.Path, m.Subfolder = "", "", "", ""
	m.Containers, m.Online, m.Offline = nil, false, false
	if m.Weights == AllCopies {
		m.Weights = ""
	}
	return fmt.Sprintf("%.8x", sha256.Sum256([]byte(m.String())))
}

var separators = regexp.MustCompile(`[^a-z0-9]+`)

// shortName returns a name such as qwen3-8b. Revisions of a model have the same one, so they share their layers.
func (m Model) shortName() string {
	const longest = 40
	name := path.Base(m.Name)
	if i := strings.IndexAny(name, ":@"); m.Kind == Image && i >= 0 {
		name = name[:i]
	}
	name = separators.ReplaceAllString(strings.ToLower(name), "-")
	return cmp.Or(strings.Trim(name[:min(len(name), longest)], "-"), "model")
}

// ClaimName returns the name of the model's ModelDistribution and claim.
func (m Model) ClaimName() string { return "use-" + m.shortName() + "-" + m.id() }

var claimName = regexp.MustCompile(`^use-[a-z0-9-]+-[0-9a-f]{16}$`)

// IsClaimName reports whether a name has the form of Model.ClaimName.
func IsClaimName(name string) bool { return claimName.MatchString(name) }

// IsGenerated reports whether md has the names of Model.ClaimName and Model.Spec. Its tag then stands for a source,
// whose files may change.
func IsGenerated(md *v1alpha1.ModelDistribution) bool {
	id, ok := strings.CutPrefix(string(md.Spec.ModelVersion), "use-")
	return ok && IsClaimName(md.Name) && md.Name == "use-"+string(md.Spec.ModelName)+"-"+id
}

// ManagedLabel marks the ModelDistributions that Shoal limits, and frees when no Pod uses them. Its value is a
// ManagedMark. shoal keep removes it.
const ManagedLabel = "shoal.dev/for-pods"

// ManagedMark returns the value of ManagedLabel. It does not fit a person's copy with another name or namespace.
func ManagedMark(namespace, name string) string {
	return fmt.Sprintf("%.8x", sha256.Sum256([]byte(namespace+"/"+name)))
}

// IsManaged reports whether md has its ManagedLabel.
func IsManaged(md *v1alpha1.ModelDistribution) bool {
	return md.Labels[ManagedLabel] == ManagedMark(md.Namespace, md.Name)
}

// Spec returns the ModelDistribution that brings m to a cluster through the built-in registry. mirror is the endpoint
// if m names none. It may be "".
func (m Model) Spec(cluster, mirror string) v1alpha1.ModelDistributionSpec {
	clusters := &v1alpha1.ClusterTargets{Names: []v1alpha1.ClusterName{v1alpha1.ClusterName(cluster)}}
	s := v1alpha1.ModelSource{
		Include: globs(m.Include), Exclude: globs(m.Exclude), Quantization: m.Quantization, AllowIncomplete: m.AllowIncomplete,
	}
	if m.Weights == OneCopy {
		s.Weights = v1alpha1.WeightsOne
	}
	endpoint, secret := v1alpha1.Endpoint(cmp.Or(m.Endpoint, mirror)), v1alpha1.SecretName(m.Secret)
	onHub := v1alpha1.HuggingFaceSource{
		Model: v1alpha1.ModelHubName(m.Name), Revision: v1alpha1.Revision(m.RevisionOrDefault()),
		Endpoint: endpoint, Secret: secret,
	}
	bucket, folder, _ := strings.Cut(m.Name, "/")
	region, inBucket := v1alpha1.Region(m.Region), v1alpha1.Path(folder)
	switch m.Kind {
	case HuggingFace:
		s.HuggingFace, clusters.HuggingFaceName = &onHub, v1alpha1.HuggingFaceName(m.Name)
	case ModelScope:
		s.ModelScope, clusters.ModelScopeName = new(v1alpha1.ModelScopeSource(onHub)), v1alpha1.ModelScopeName(m.Name)
	case OSS:
		s.OSS = &v1alpha1.OSSSource{Region: region, Bucket: v1alpha1.Bucket(bucket), Path: inBucket, Endpoint: endpoint, Secret: secret}
	case S3: // the store names its region if this one is wrong
		region = cmp.Or(region, "us-east-1")
		s.S3 = &v1alpha1.S3Source{Region: region, Bucket: v1alpha1.Bucket(bucket), Path: inBucket, Endpoint: endpoint, Secret: secret}
	case GCS:
		s.GCS = &v1alpha1.GCSSource{Bucket: bucket, Path: inBucket, Endpoint: endpoint, Secret: secret}
	case Azure:
		s.AzureBlob = &v1alpha1.AzureBlobSource{Account: m.Account, Container: bucket, Path: inBucket, Endpoint: endpoint, Secret: secret}
	case Image:
		s.Image = &v1alpha1.ImageSource{Reference: m.Name, Secret: secret}
	}
	return v1alpha1.ModelDistributionSpec{
		ModelName: v1alpha1.ModelName(m.shortName()), ModelVersion: v1alpha1.ModelVersion("use-" + m.id()), ModelSource: s,
		Targets: v1alpha1.Targets{Clusters: clusters}, DeletionPolicy: v1alpha1.DeletionDelete,
	}
}

// RevisionOrDefault returns the branch, tag or commit of a model on a model hub.
func (m Model) RevisionOrDefault() string { return cmp.Or(m.Revision, defaultBranch[m.Kind]) }

var defaultBranch = map[Kind]string{HuggingFace: "main", ModelScope: "master"}

func globs(patterns []string) (all []v1alpha1.Glob) {
	for _, p := range patterns {
		all = append(all, v1alpha1.Glob(p))
	}
	return all
}
