package registries

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"oras.land/oras-go/v2/errdef"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

// SurveyConfig says how TakeSurvey reaches the source and the registries.
type SurveyConfig struct {
	OpenSource sources.OpenFunc
	// Secrets reads the Secrets that the ModelDistribution names.
	Secrets client.Reader
	// Reach maps hosts to other addresses, as in NewClient.
	Reach map[string]string
	// Order has the indexes of all registries, as the hub tries them for the packing. Default: PackOrder.
	Order []int
}

// Survey is what a ModelDistribution would find: the layers of its image, and the registries that already have them.
type Survey struct {
	// ConflictsWith is the result of ConflictingDistribution.
	ConflictsWith string
	// Packed means that a registry has the complete image. The source is not read then, and Layers are the image's blobs.
	Packed bool
	// Revision is the future status.revision.
	Revision string
	// SourceErr is why the source could not be listed. Layers is empty then.
	SourceErr error
	// Refusals say why the hub would not pack the source, or not write a tag. Warnings would not stop it.
	Refusals []error
	Warnings []string
	// LeftOut is the future status.leftOut, with more names.
	LeftOut string
	// SourceHost is the host of the registry if the source is an image, "" for other sources.
	SourceHost string
	// Layers are the layers that would be packed. If the source is an image, they are its blobs.
	Layers []SurveyLayer
	// Registries are in the order of the spec.
	Registries []SurveyRegistry
	// Order is SurveyConfig.Order. A registry that has the complete image comes first.
	Order []int
}

// SurveyLayer is a layer or another blob of the image.
type SurveyLayer struct {
	// Files is the number of the source's files in the layer, and Bytes their size.
	Files int
	Bytes int64
	// Size is the size of the layer in bytes, as it is sent.
	Size int64

	digest digest.Digest // "" if it is not known before the layer is packed
}

// SurveyRegistry is what one registry answered.
type SurveyRegistry struct {
	// Host is the registry, and Reference the image in it with its tag. Region may be empty.
	Host, Reference, Region string
	// Err is why the registry could not be asked. Has is empty then.
	Err error
	// Has says for each of Survey.Layers whether the registry has it, so that it would not be sent. It is empty for the
	// built-in registry, which is not asked.
	Has []bool
}

// TakeSurvey asks the source and the registries of md what a packing would read and send. It reads file lists, manifests,
// and the headers and indexes of weights. It changes nothing. all are the existing ModelDistributions.
//
// Errors are part of the result: a registry that does not answer does not hide what the others say.
func TakeSurvey(ctx context.Context, cfg SurveyConfig, md *v1alpha1.ModelDistribution, all []v1alpha1.ModelDistribution) *Survey {
	md, all = md.DeepCopy(), slices.Clone(all)
	SetDefaultRegistry(md)
	for i := range all {
		SetDefaultRegistry(&all[i])
	}
	if md.CreationTimestamp.IsZero() { // it does not exist yet, so it would be the newest
		md.CreationTimestamp = metav1.NewTime(time.Now())
	}
	s := &surveyor{cfg: cfg, md: md, client: NewClient(SecretsOf(cfg.Secrets), cfg.Reach), locations: Locations(&md.Spec)}
	defer s.client.Close()
	// The roles are those of the caller, not the hub's. They go only to the cloud's own endpoints.
	s.client.Roles = cloud.Policy{Namespaces: []string{md.Namespace}}
	s.ConflictsWith = ConflictingDistribution(md, all)
	if s.Order = slices.Clone(cfg.Order); len(s.Order) == 0 {
		s.Order = PackOrder(s.locations, sources.Region(&md.Spec.ModelSource))
	}
	s.openRegistries(ctx)
	defer s.closeRegistries()
	s.listLayers(ctx)
	s.askRegistries(ctx)
	s.checkTargets(ctx)
	return &s.Survey
}

// surveyor is the state of one call of TakeSurvey.
type surveyor struct {
	Survey
	cfg          SurveyConfig
	md           *v1alpha1.ModelDistribution
	client       *Client
	locations    []Location
	repositories []*registry.Repository // by location; nil if it could not be opened
	plan         *publish.LayerPlan     // nil if the source is an image, or a registry has the packed image
	files        []model.File           // of the model, if they are known
	image        digest.Digest          // that is copied, or ""
}

func (s *surveyor) openRegistries(ctx context.Context) {
	s.repositories = make([]*registry.Repository, len(s.locations))
	s.Registries = make([]SurveyRegistry, len(s.locations))
	s.forEachRegistry(func(i int) error {
		l := s.locations[i]
		s.Registries[i] = SurveyRegistry{Host: l.Host, Reference: l.Reference(), Region: l.Region}
		repo, err := s.client.Open(ctx, s.md.Namespace, l)
		s.repositories[i] = repo
		if errors.Is(err, ErrBuiltInOff) { // only the hub can ask it
			return nil
		}
		return err
	})
}

func (s *surveyor) closeRegistries() {
	for _, repo := range s.repositories {
		if repo != nil {
			repo.Close()
		}
	}
}

// forEachRegistry calls do for all registries in parallel, and stores the errors in Registries.
func (s *surveyor) forEachRegistry(do func(i int) error) {
	var group errgroup.Group
	for i := range s.locations {
		group.Go(func() error {
			if err := do(i); err != nil {
				s.Registries[i].Err = err
			}
			return nil
		})
	}
	_ = group.Wait() // always nil
}

// listLayers sets Layers.
func (s *surveyor) listLayers(ctx context.Context) {
	if d := digest.Digest(s.md.Status.Digest); d != "" && s.listPackedImage(ctx, d) {
		return
	}
	if s.md.Spec.ModelSource.Image != nil {
		s.SourceErr = s.listSourceImage(ctx)
	} else {
		s.SourceErr = s.listSourceFiles(ctx)
	}
}

// listPackedImage lists the image that was packed earlier, from the first registry that has it. It reports whether any
// registry has the image.
func (s *surveyor) listPackedImage(ctx context.Context, d digest.Digest) bool {
	for k, i := range s.Order {
		if s.repositories[i] == nil {
			continue
		}
		_, blobs, err := publish.ListImage(ctx, s.repositories[i], d.String(), s.locations[i].Tag)
		if err != nil {
			continue // askRegistries finds the error if the registry does not answer
		}
		s.Packed, s.Revision, s.LeftOut, s.image = true, s.md.Status.Revision, s.md.Status.LeftOut, d
		s.files = modelFiles(ctx, s.repositories[i], d)
		s.addBlobs(blobs)
		s.Order = append([]int{i}, slices.Delete(s.Order, k, k+1)...)
		return true
	}
	return false
}

func (s *surveyor) listSourceImage(ctx context.Context) error {
	from, tagOrDigest, err := ImageLocation(s.md.Spec.ModelSource.Image)
	if err != nil {
		return err
	}
	repo, err := s.client.Open(ctx, s.md.Namespace, from)
	if err != nil {
		return err
	}
	defer repo.Close()
	root, blobs, err := publish.ListImage(ctx, repo, tagOrDigest, string(s.md.Spec.ModelVersion))
	if err != nil {
		return err
	}
	artifact, err := publish.OpenImageSource(ctx, repo, root.String())
	if err != nil {
		return err
	}
	if artifact != nil {
		if err := s.checkArtifact(ctx, artifact); err != nil {
			return err
		}
	} else {
		s.image, s.files = root, modelFiles(ctx, repo, root)
	}
	s.Revision, s.SourceHost = root.String(), from.Host
	s.addBlobs(blobs)
	return nil
}

func (s *surveyor) addBlobs(blobs []ocispec.Descriptor) {
	for _, b := range blobs {
		s.Layers = append(s.Layers, SurveyLayer{Files: 1, Bytes: b.Size, Size: b.Size, digest: b.Digest})
	}
}

func (s *surveyor) listSourceFiles(ctx context.Context) error {
	spec := &s.md.Spec.ModelSource
	scope := sources.Scope{
		Namespace: s.md.Namespace, Roles: s.client.Roles,
		Secret: s.client.RefreshingSecret(s.md.Namespace, sources.SecretName(spec)),
	}
	if s.md.Status.Digest != "" {
		scope.Rules = cmp.Or(model.Rules(s.md.Status.PackingRules), model.Rules1)
	}
	source, err := s.cfg.OpenSource(ctx, spec, scope)
	if err != nil {
		return err
	}
	if closer, ok := source.(interface{ Close() }); ok {
		defer closer.Close()
	}
	files, err := publish.ListFor(ctx, source, digest.Digest(s.md.Status.Digest))
	if err != nil {
		return err
	}
	if err := s.checkFiles(ctx, source, files); err != nil {
		return err
	}
	s.plan, err = publish.PlanLayers(files)
	if err != nil {
		return err
	}
	s.Revision = sources.Revision(source, files)
	for _, l := range s.plan.Layers {
		layer := SurveyLayer{Files: len(l.Files), Size: l.Size}
		for _, f := range l.Files {
			layer.Bytes += f.Size
		}
		s.Layers = append(s.Layers, layer)
	}
	return nil
}

// askRegistries sets Registries[i].Has in two steps. First each registry is searched for earlier images with the same files:
// this finds layers whose digest is unknown. Then registries are asked for the remaining layers by digest.
func (s *surveyor) askRegistries(ctx context.Context) {
	reusable := s.findReusableLayers(ctx)
	setDigests(s.Layers, reusable)
	packedInto := s.packRegistry()
	s.forEachRegistry(func(i int) error {
		if s.Registries[i].Err != nil || s.repositories[i] == nil {
			return nil
		}
		has := make([]bool, len(s.Layers))
		for k, l := range reusable[i] {
			has[k] = l.Digest != ""
		}
		if err := s.findBlobs(ctx, i, has, layersToLookUp(s.Layers, has, i == packedInto)); err != nil {
			return err
		}
		s.Registries[i].Has = has
		return nil
	})
}

// findReusableLayers searches each registry for an earlier image with the same layers. The result has an entry for each
// registry and layer. If the registry has no such layer, the entry's Digest is empty. If the source is an image, the digests
// are already known, and the function only checks that the registries answer.
func (s *surveyor) findReusableLayers(ctx context.Context) [][]model.Layer {
	found := make([][]model.Layer, len(s.locations))
	s.forEachRegistry(func(i int) (err error) {
		switch {
		case s.repositories[i] == nil:
		case s.plan != nil:
			found[i], err = s.plan.FindReusable(ctx, s.repositories[i], s.locations[i].Tag)
		default:
			_, err = s.repositories[i].Resolve(ctx, s.locations[i].Tag)
			if errors.Is(err, errdef.ErrNotFound) {
				err = nil
			}
		}
		return err
	})
	return found
}

// packRegistry returns the index of the registry that files would be packed into, -1 if there is none or the source is an
// image.
func (s *surveyor) packRegistry() int {
	if s.plan == nil {
		return -1
	}
	k := slices.IndexFunc(s.Order, func(i int) bool { return s.Registries[i].Err == nil })
	if k < 0 {
		return -1
	}
	return s.Order[k]
}

// setDigests gives layers the digests that were found in any registry.
func setDigests(layers []SurveyLayer, reusable [][]model.Layer) {
	for _, found := range reusable {
		for k, l := range found {
			if l.Digest != "" {
				layers[k].digest = l.Digest
			}
		}
	}
}

// layersToLookUp returns the indexes of the layers that the surveyor looks up in a registry by their digest. These
// layers have a known digest, but have not been found in this registry yet.
//
// If the files are packed into the registry, it returns none. Packing learns the digest of a layer only while it sends
// the layer, so it sends the layer even if the registry has it.
//
// For example, a model has layers 0 and 1, and an earlier image in registry A has the same layer 0. The model is packed
// into B and copied to C. Then B gets both layers, and layer 0 is looked up in C.
func layersToLookUp(layers []SurveyLayer, has []bool, packedInto bool) []int {
	if packedInto {
		return nil
	}
	var indexes []int
	for k, l := range layers {
		if !has[k] && l.digest != "" {
			indexes = append(indexes, k)
		}
	}
	return indexes
}

// findBlobs asks a registry for layers by digest, and sets has for those that it has.
func (s *surveyor) findBlobs(ctx context.Context, i int, has []bool, indexes []int) error {
	return concurrent.Each(ctx, indexes, 8, func(ctx context.Context, k int) error {
		_, err := s.repositories[i].BlobSize(ctx, s.Layers[k].digest)
		if errors.Is(err, errdef.ErrNotFound) {
			return nil
		}
		has[k] = err == nil
		return err
	})
}
