// Package firstobject makes the ModelDistribution of `shoal distribute` and `shoal migrate` from the command line. It sends
// no request, and checks the names itself, because a printed object has no API server.
package firstobject

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/modelhub"
)

// Options are the flags of the command. Namespace and Version are required.
type Options struct {
	Namespace, Name          string
	ModelName, Version       string
	Clusters                 []string
	Labels                   map[string]string
	Secret, DeletionPolicy   string
	Files                    source.Globs
	Preload, Upload, Replace bool
	AllowIncomplete          bool
	// InCluster lets the cluster read a bucket or an image, as Secret does.
	InCluster bool
	Store     Store
}

// New returns the object for a source of shoal push. If the cluster cannot read that source, the object's source is
// an upload (registries.IsUpload).
func New(name string, opts Options) (*v1alpha1.ModelDistribution, error) {
	hub, err := findHub(name, opts.Files)
	if err != nil {
		return nil, err
	}
	suggested := nameOf(name)
	if hub != nil {
		suggested = path.Base(hub.Model) + "-" + hub.Quantization
	}
	md, byCluster := named(suggested, opts), opts.Secret != "" || opts.InCluster
	switch {
	case hub != nil && hub.Part == "" && !opts.Upload:
		md.Spec.ModelSource = hubSource(hub, opts)
	case byCluster && hub != nil:
		return nil, errors.New("with --secret or --in-cluster, name the whole model, and choose its files with --include")
	case byCluster && IsInStore(name):
		if md.Spec.ModelSource, err = storeSource(name, opts); err != nil {
			return nil, err
		}
	case byCluster:
		return nil, errors.New("the cluster cannot read the files of this machine: remove --secret and --in-cluster to upload them")
	default:
		md.Spec.ModelSource.Image = &v1alpha1.ImageSource{Reference: registries.BuiltInLocation(md).Reference()}
	}
	return md, check(md)
}

// ForSource returns the object for a source that the cluster reads. Its default name is derived from suggested.
func ForSource(source v1alpha1.ModelSource, suggested string, opts Options) (*v1alpha1.ModelDistribution, error) {
	md := named(suggested, opts)
	md.Spec.ModelSource = source
	return md, check(md)
}

// named returns the object without its source.
func named(suggested string, opts Options) *v1alpha1.ModelDistribution {
	modelName := cmp.Or(opts.ModelName, simplify(suggested, maxDerivedName))
	name := modelName + "-" + opts.Version
	return &v1alpha1.ModelDistribution{
		ObjectMeta: metav1.ObjectMeta{Namespace: opts.Namespace, Name: cmp.Or(opts.Name, simplify(name, len(name))), Labels: opts.Labels},
		Spec: v1alpha1.ModelDistributionSpec{
			ModelName: v1alpha1.ModelName(modelName), ModelVersion: v1alpha1.ModelVersion(opts.Version),
			Targets:    v1alpha1.Targets{Clusters: clusters(opts)},
			ReplaceTag: opts.Replace, DeletionPolicy: v1alpha1.DeletionPolicy(opts.DeletionPolicy),
		},
	}
}

// findHub returns the model that name has on a model hub, or nil. A folder can be called hf.co.
func findHub(name string, files source.Globs) (*modelhub.Location, error) {
	if _, err := os.Lstat(name); err == nil || !modelhub.IsURL(name) {
		return nil, nil //nolint:nilnil // it is another kind of source
	}
	hub, err := modelhub.FromURL(name, modelhub.Config{Files: files})
	if err != nil {
		return nil, err
	}
	defer hub.Close()
	return new(hub.Location()), nil
}

func hubSource(hub *modelhub.Location, opts Options) v1alpha1.ModelSource {
	at := v1alpha1.HuggingFaceSource{
		Model: v1alpha1.ModelHubName(hub.Model), Revision: v1alpha1.Revision(hub.Revision),
		Endpoint: v1alpha1.Endpoint(hub.Endpoint), Secret: v1alpha1.SecretName(opts.Secret),
	}
	s := v1alpha1.ModelSource{
		Include: convert[v1alpha1.Glob](opts.Files.Include), Exclude: convert[v1alpha1.Glob](opts.Files.Exclude),
		Quantization: hub.Quantization, AllowIncomplete: opts.AllowIncomplete,
	}
	if opts.Files.OneCopy {
		s.Weights = v1alpha1.WeightsOne
	}
	if hub.OnModelScope {
		s.ModelScope = new(v1alpha1.ModelScopeSource(at))
	} else {
		s.HuggingFace = &at
	}
	return s
}

func clusters(opts Options) *v1alpha1.ClusterTargets {
	c := &v1alpha1.ClusterTargets{AllClusters: len(opts.Clusters) == 0, Names: convert[v1alpha1.ClusterName](opts.Clusters)}
	if opts.Preload {
		c.PreloadConfig = &v1alpha1.PreloadConfig{}
	}
	return c
}

func convert[T ~string](texts []string) (all []T) {
	for _, text := range texts {
		all = append(all, T(text))
	}
	return all
}

// inHubCache matches the path of a model in the cache of Hugging Face's client.
var inHubCache = regexp.MustCompile(`/models--(?:[^/]*--)?([^/]+)(?:/snapshots/[^/]+)?$`)

// nameOf returns the part of a path or an address that names the model.
func nameOf(name string) string {
	if scheme, rest, isURL := strings.Cut(name, "://"); isURL {
		if scheme == "https" || scheme == "az" {
			rest, _, _ = strings.Cut(rest, "?") // a signature must not become a name
		}
		last := path.Base(rest)
		if i := strings.IndexAny(last, ":@"); scheme == "oci" && i >= 0 {
			last = last[:i]
		}
		return last
	}
	if whole, err := filepath.Abs(name); err == nil {
		name = whole
	}
	if found := inHubCache.FindStringSubmatch(filepath.ToSlash(name)); found != nil {
		return found[1]
	}
	if info, err := os.Stat(name); err == nil && !info.IsDir() {
		name = strings.TrimSuffix(name, filepath.Ext(name))
	}
	return filepath.Base(name)
}

// maxDerivedName leaves room for a version in the 63 characters of the object's name.
const maxDerivedName = 50

var separators = regexp.MustCompile(`[^a-z0-9]+`)

// simplify returns text as a name of at most limit characters, for both images and objects: Qwen3_0.6B becomes qwen3-0.6b.
func simplify(text string, limit int) string {
	text = separators.ReplaceAllStringFunc(strings.ToLower(text), func(between string) string {
		if between == "." {
			return "."
		}
		return "-"
	})
	text = strings.TrimLeft(text, ".-")
	return strings.TrimRight(text[:min(len(text), limit)], ".-")
}

// The rules of the API's fields.
var (
	validModelName = regexp.MustCompile(`^[a-z0-9]+(([.]|_|__|-+)[a-z0-9]+)*$`)
	validVersion   = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9._-]{0,117}$`)
)

// check names the flag that has to change.
func check(md *v1alpha1.ModelDistribution) error {
	spec := &md.Spec
	switch policy := spec.DeletionPolicy; {
	case spec.ModelName == "":
		return errors.New("the source has no name with Latin letters or digits: give --model-name")
	case len(spec.ModelName) > 64 || !validModelName.MatchString(string(spec.ModelName)):
		return fmt.Errorf("--model-name %q: use up to 64 lower-case letters and digits, joined by '.', '_' or '-'", spec.ModelName)
	case !validVersion.MatchString(string(spec.ModelVersion)) || strings.HasSuffix(string(spec.ModelVersion), model.ModelPackSuffix):
		return fmt.Errorf("--version %q: use a tag of letters, digits, '_', '.' and '-' that does not end in %s, such as v2",
			spec.ModelVersion, model.ModelPackSuffix)
	case len(md.Name) > 63 || len(validation.IsDNS1123Subdomain(md.Name)) > 0:
		return fmt.Errorf("%q cannot be the name of a claim: give --name with up to 63 lower-case letters, digits, '-' and '.'", md.Name)
	case len(validation.IsDNS1123Label(md.Namespace)) > 0:
		return fmt.Errorf("--namespace %q: use lower-case letters, digits and '-'", md.Namespace)
	case policy != "" && policy != v1alpha1.DeletionRetain && policy != v1alpha1.DeletionDelete:
		return fmt.Errorf("--deletion-policy %q: want Retain or Delete", policy)
	}
	if wrong := metavalidation.ValidateLabels(md.Labels, field.NewPath("--label")); len(wrong) > 0 {
		return wrong[0]
	}
	return nil
}
