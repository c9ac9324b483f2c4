// Package lending lets the namespaces of a cluster share what one of them has read from a model hub (ADR 55).
// Package packing asks it which images have a commit, and who is reading that commit now.
//
// Users can write their own objects and repositories, so these prove nothing. The catalog is in
// ConfigMaps of Shoal's namespace, which only the hub writes. It never says that somebody may read a model.
package lending

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/model"
)

const (
	namePrefix, label, dataKey = "shoal-lending-", "shoal.dev/lending", "images.json"
	// maxImages keeps a ConfigMap below its limit of 1 MiB. The images that were added first go.
	maxImages = 256
)

// Repository names a repository at one endpoint of a model hub, as a hash.
type Repository string

// Image is an image that was packed from a commit of a Repository.
type Image struct {
	Place
	Digest digest.Digest `json:"digest"`
	Commit string        `json:"commit"`
	// IsProven means that the hub has compared all of its bytes with the source's hashes.
	IsProven bool `json:"proven,omitempty"`
	// Public is nil unless the image is proven, and could be read without a login when the hub last asked.
	Public *Public `json:"public,omitempty"`
}

// Place is where a namespace has an image.
type Place struct {
	Namespace  string `json:"namespace"`
	Host       string `json:"host"`
	Repository string `json:"repository"`
	Tag        string `json:"tag"`
}

// Public is what a namespace needs to get an image while its source is down.
type Public struct {
	// Revision is the branch, tag or commit that was asked for. Seen is when it first had the image's files.
	Revision string    `json:"revision,omitempty"`
	Seen     time.Time `json:"seen"`
	// Choice identifies the options that have chosen the files.
	Choice digest.Digest `json:"choice"`
	// Probe is the largest file, which a gated model does not show.
	Probe    string      `json:"probe"`
	Rules    model.Rules `json:"rules"`
	LeftOut  string      `json:"leftOut,omitempty"`
	Verified string      `json:"verified,omitempty"`
}

// Catalog is safe for concurrent use. A nil Catalog shares nothing.
type Catalog struct {
	Client    client.Client
	APIServer client.Reader // must not be a cache
	Namespace string
	// Endpoints are those that the operator has named, besides the model hubs' own.
	Endpoints []string

	writing sync.Mutex
	turns   turns
}

// RepositoryOf returns "" unless a source is at one of the operator's endpoints. Any other server could
// claim to have a private model.
func (c *Catalog) RepositoryOf(s *v1alpha1.ModelSource) Repository {
	kind, own, hub := "huggingface", "huggingface.co", s.HuggingFace
	if s.ModelScope != nil {
		kind, own, hub = "modelscope", "modelscope.cn", (*v1alpha1.HuggingFaceSource)(s.ModelScope)
	}
	if c == nil || hub == nil {
		return ""
	}
	endpoint := modeluse.CleanEndpoint(cmp.Or(string(hub.Endpoint), own))
	isNamed := func(operators string) bool { return modeluse.CleanEndpoint(cmp.Or(operators, own)) == endpoint }
	if !isNamed(own) && !slices.ContainsFunc(c.Endpoints, isNamed) {
		return ""
	}
	return Repository(digest.FromString(fmt.Sprintf("%q %q %q", kind, endpoint, hub.Model)).Encoded()[:32])
}

// Images returns the images of a repository, the newest first. They may be gone.
func (c *Catalog) Images(ctx context.Context, of Repository) ([]Image, error) {
	_, images, err := c.read(ctx, of)
	return images, err
}

func (c *Catalog) read(ctx context.Context, of Repository) (_ *corev1.ConfigMap, images []Image, _ error) {
	stored := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{
		Namespace: c.Namespace, Name: namePrefix + string(of), Labels: map[string]string{label: "true"},
	}}
	err := c.APIServer.Get(ctx, client.ObjectKeyFromObject(stored), stored)
	if err != nil && !apierrors.IsNotFound(err) {
		return nil, nil, fmt.Errorf("read which images the cluster has: %w", err)
	}
	if json.Unmarshal([]byte(stored.Data[dataKey]), &images) != nil { // the next start of the hub adds them again
		images = nil
	}
	return stored, images, nil
}

// update changes the images of a repository. Without any, the ConfigMap goes.
func (c *Catalog) update(ctx context.Context, of Repository, change func([]Image) []Image) error {
	c.writing.Lock()
	defer c.writing.Unlock()
	stored, images, err := c.read(ctx, of)
	if err != nil {
		return err
	}
	images = change(images)
	text, err := json.Marshal(images[:min(len(images), maxImages)])
	if err != nil || string(text) == stored.Data[dataKey] {
		return err
	}
	stored.Data = map[string]string{dataKey: string(text)}
	switch exists := stored.ResourceVersion != ""; {
	case len(images) > 0 && exists:
		return c.Client.Update(ctx, stored)
	case len(images) > 0:
		return c.Client.Create(ctx, stored)
	case exists:
		return client.IgnoreNotFound(c.Client.Delete(ctx, stored))
	}
	return nil
}

// Add records an image. What the catalog knows about it already stays.
func (c *Catalog) Add(ctx context.Context, of Repository, added Image) error {
	return c.update(ctx, of, func(images []Image) []Image {
		i := slices.IndexFunc(images, func(old Image) bool {
			return old.Place == added.Place && old.Digest == added.Digest && old.Commit == added.Commit
		})
		if i < 0 {
			return slices.Insert(images, 0, added)
		}
		images[i].IsProven = images[i].IsProven || added.IsProven
		images[i].Public = cmp.Or(images[i].Public, added.Public)
		return images
	})
}

// Remove forgets the images of a place.
func (c *Catalog) Remove(ctx context.Context, of Repository, place Place) error {
	return c.update(ctx, of, func(images []Image) []Image {
		return slices.DeleteFunc(images, func(image Image) bool { return image.Place == place })
	})
}

// EndPublic records that the source has refused a request without a login.
func (c *Catalog) EndPublic(ctx context.Context, of Repository) error {
	return c.update(ctx, of, func(images []Image) []Image {
		for i := range images {
			images[i].Public = nil
		}
		return images
	})
}
