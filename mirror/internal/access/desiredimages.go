package access

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/registry"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/mirror/internal/background"
	"github.com/shoal-project/shoal/mirror/upstreams"
	"github.com/shoal-project/shoal/tracker/wire"
)

// desiredImages are the images that the models of each cluster need. The cluster's nodes may read them with the
// mirror's credentials.
type desiredImages struct {
	file   string     // stores the references, without credentials, for a restart while the tracker is down
	saving sync.Mutex // keeps an older set from being saved last

	mu        sync.RWMutex
	version   int                                                // changes when the images change
	byCluster map[string]map[upstreams.Repository][]desiredImage // the repositories have no account

	unfinished map[unfinishedModel]*tableBlobs // replaced, never changed

	// See imagecontent.go.
	taggedBefore map[upstreams.Repository][]digest.Digest
	contents     map[upstreams.Repository]map[digest.Digest]bool
}

// desiredImage is one desired image of a repository.
type desiredImage struct {
	reference string // a tag or a digest
	account   upstreams.Account
}

// AccountOf returns the account that reads a cluster's model, and stores the model's login.
func (c *Checker) AccountOf(model wire.DesiredModel, now time.Time) upstreams.Account {
	switch l := model.Login; {
	case l == nil:
		return upstreams.OwnAccount
	case l.Username != "":
		return c.cfg.Logins.AccountFor(upstreams.ClusterPrefix+model.Cluster, *l, now)
	case l.ACRInstance != "":
		return upstreams.Account(upstreams.ACRPrefix + l.ACRInstance)
	case l.ECRRole:
		return upstreams.ECRAccount
	}
	return upstreams.OwnAccount
}

// SetDesiredImages replaces the desired images. If the set is partial, clusters that are missing from it keep theirs.
func (c *Checker) SetDesiredImages(set wire.DesiredReply, now time.Time) error {
	defer c.setUnfinished(set.Unfinished, now) // last, so that the layers of a model that was just finished stay readable
	byCluster := map[string]map[upstreams.Repository][]desiredImage{}
	for cluster := range set.Registries {
		byCluster[cluster] = map[upstreams.Repository][]desiredImage{}
	}
	for _, model := range withContainerImages(set.Models) {
		ref, err := registry.ParseReference(model.Reference)
		if err != nil {
			continue // the report to the tracker names it
		}
		if byCluster[model.Cluster] == nil {
			byCluster[model.Cluster] = map[upstreams.Repository][]desiredImage{}
		}
		repo := upstreams.Repository{Upstream: ref.Registry, Name: ref.Repository}
		// The tag stays readable, because a node may not have heard of the digest yet.
		for _, reference := range []string{model.Digest, ref.ReferenceOrDefault()} {
			if reference != "" {
				byCluster[model.Cluster][repo] = append(byCluster[model.Cluster][repo], desiredImage{reference, c.AccountOf(model, now)})
			}
		}
	}
	if c.desired.replace(byCluster, set.Partial) {
		return c.desired.save(c.cfg.Writer)
	}
	return nil
}

// withContainerImages appends an entry for each container image of the models. The first entry of a
// repository gives its account, so models come first, and images without a login last.
func withContainerImages(models []wire.DesiredModel) []wire.DesiredModel {
	var withLogin, others []wire.DesiredModel
	for _, m := range models {
		for _, reference := range m.Images {
			image := wire.DesiredModel{Cluster: m.Cluster, Reference: reference}
			if login, ok := m.ImageLogins[reference]; ok {
				image.Login = &login
				withLogin = append(withLogin, image)
			} else {
				others = append(others, image)
			}
		}
	}
	return slices.Concat(models, withLogin, others)
}

// replace replaces the images, and reports whether they have changed. The caller must not change byCluster afterwards.
func (d *desiredImages) replace(byCluster map[string]map[upstreams.Repository][]desiredImage, partial bool) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if partial {
		for cluster, before := range d.byCluster {
			if byCluster[cluster] == nil {
				byCluster[cluster] = before
			}
		}
	}
	if maps.EqualFunc(d.byCluster, byCluster, func(a, b map[upstreams.Repository][]desiredImage) bool { return maps.EqualFunc(a, b, slices.Equal) }) {
		return false
	}
	d.byCluster = byCluster
	d.version++
	return true
}

// UsesAccount reports whether any desired image is read with account a.
func (c *Checker) UsesAccount(a upstreams.Account) bool {
	d := &c.desired
	d.mu.RLock()
	defer d.mu.RUnlock()
	for m := range d.unfinished {
		if m.account == a {
			return true
		}
	}
	for _, images := range d.byCluster {
		for _, desired := range images {
			if slices.ContainsFunc(desired, func(image desiredImage) bool { return image.account == a }) {
				return true
			}
		}
	}
	return false
}

// imagesOf returns the desired images in a repository: those of a cluster, or of all clusters if cluster is nil.
func (d *desiredImages) imagesOf(cluster *string, repo upstreams.Repository) (desired []desiredImage, version int) {
	repo = repo.As("")
	d.mu.RLock()
	defer d.mu.RUnlock()
	if cluster != nil {
		return d.byCluster[*cluster][repo], d.version
	}
	for _, name := range slices.Sorted(maps.Keys(d.byCluster)) {
		desired = append(desired, d.byCluster[name][repo]...)
	}
	return desired, d.version
}

// Version returns a number that changes when the desired images change.
func (c *Checker) Version() int {
	c.desired.mu.RLock()
	defer c.desired.mu.RUnlock()
	return c.desired.version
}

// savedImage is a desired image on disk. Account is its NameOnDisk.
type savedImage struct {
	upstreams.Repository
	Reference string            `json:"reference"`
	Account   upstreams.Account `json:"as,omitempty"`
}

// save writes the images to disk, without credentials. Requests do not wait for the disk.
func (d *desiredImages) save(writer *background.Files) error {
	d.saving.Lock()
	defer d.saving.Unlock()
	d.mu.RLock()
	byCluster := d.byCluster
	d.mu.RUnlock()
	out := map[string][]savedImage{}
	for cluster, images := range byCluster {
		out[cluster] = []savedImage{}
		for repo, desired := range images {
			for _, image := range desired {
				name, _ := image.account.NameOnDisk()
				out[cluster] = append(out[cluster], savedImage{repo, image.reference, upstreams.Account(name)})
			}
		}
	}
	return writer.WriteJSON(d.file, out)
}

// Load reads the images that were desired when the mirror last ran. Their credentials come with the tracker's first
// answer. Until then, the mirror cannot log in to registries that need credentials, and uses their saved answers.
func (c *Checker) Load() error {
	d := &c.desired
	d.byCluster = map[string]map[upstreams.Repository][]desiredImage{}
	var saved map[string][]savedImage
	if err := disk.IgnoreMissing(disk.ReadJSON(d.file, &saved)); err != nil {
		return fmt.Errorf("images that were desired: %w", err)
	}
	for cluster, desired := range saved {
		d.byCluster[cluster] = map[upstreams.Repository][]desiredImage{}
		for _, image := range desired {
			d.byCluster[cluster][image.Repository] = append(d.byCluster[cluster][image.Repository], desiredImage{image.Reference, image.Account})
		}
	}
	return nil
}
