package clusters

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/opencontainers/go-digest"
	"k8s.io/apimachinery/pkg/util/validation"
	"oras.land/oras-go/v2/registry"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/prefetch"
)

// Announcement tells a cluster which layers of a model its registry already has. A ModelReplica cannot do that, because it
// needs the digest of the image.
//
// The announcement is a further key in the model's pull Secret, which has no owner yet. WriteLogin replaces it. If that does
// not happen, the cluster deletes the Secret, so that the hub has nothing to remember.
type Announcement struct {
	// Replica is the name that the ModelReplica will have.
	Replica string `json:"replica"`
	// Repository is host/repository.
	Repository string           `json:"repository"`
	Layers     []prefetch.Layer `json:"layers"`
	// Table is a file table in the repository that describes large ones of Layers, or "". Nodes need it.
	Table digest.Digest `json:"table,omitempty"`
	// ClaimName is set if Pods wait for the model. They are in the first of Namespaces.
	ClaimName string `json:"claimName,omitempty"`
	// These are the fields of ModelReplicaSpec.
	Namespaces  []v1alpha1.NamespaceName `json:"namespaces,omitempty"`
	Preload     *v1alpha1.PreloadConfig  `json:"preloadConfig,omitempty"`
	Bytes       int64                    `json:"bytes"`
	PullSecret  string                   `json:"pullSecret,omitempty"`
	ACRInstance string                   `json:"acrInstance,omitempty"`
	ECRRole     bool                     `json:"ecrRole,omitempty"`
	// Expires is when the cluster deletes the Secret.
	Expires time.Time `json:"expires"`
}

// AnnouncementKey is the key of an Announcement in a Secret.
const AnnouncementKey = "announcement.json"

// maxRepository and maxAnnouncedLayers limit an Announcement. A hub lists about 400 layers.
const maxRepository, maxAnnouncedLayers = 512, 1000

// ParseAnnouncement reads the value of AnnouncementKey. The API server checks nothing in it.
func ParseAnnouncement(raw []byte) (a Announcement, err error) {
	if err := json.Unmarshal(raw, &a); err != nil {
		return a, fmt.Errorf("%s: %w", AnnouncementKey, err)
	}
	if ref, err := registry.ParseReference(a.Repository); err != nil || ref.Reference != "" || len(a.Repository) > maxRepository || len(ref.Registry) > validation.DNS1123SubdomainMaxLength {
		return a, fmt.Errorf("%s: %.100q is not host/repository", AnnouncementKey, a.Repository)
	}
	if len(a.Layers) > maxAnnouncedLayers {
		return a, fmt.Errorf("%s has %d layers: the limit is %d", AnnouncementKey, len(a.Layers), maxAnnouncedLayers)
	}
	if a.Table != "" && (a.Table.Validate() != nil || len(validation.IsDNS1123Subdomain(a.Replica)) > 0) {
		return a, fmt.Errorf("%s: want a digest and the name of a ModelReplica, not %.100q and %.100q", AnnouncementKey, a.Table, a.Replica)
	}
	return a, nil
}

// Announce writes an Announcement to a cluster, with the docker configuration config, which may be nil. It does nothing if
// the cluster has the ModelReplica, which may use the Secret, or if it is behind an engine. Errors are like those of
// ApplyReplica.
func (i *Inventory) Announce(ctx context.Context, cluster, secret string, a Announcement, config []byte) error {
	return i.sendDirectly(ctx, cluster, func(ctx context.Context, w *writer) error { return w.announce(ctx, secret, a, config) })
}

func (w *writer) announce(ctx context.Context, secret string, a Announcement, config []byte) error {
	if existing, err := w.readOwnReplica(ctx, a.Replica); err != nil || existing.UID != "" {
		return err
	}
	raw, err := json.Marshal(a)
	if err != nil {
		return err
	}
	if config == nil {
		config = []byte(`{"auths":{}}`)
	}
	return w.applySecret(ctx, secret, config, raw)
}
