package mirror

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/registry"

	"github.com/shoal-project/shoal/tracker/wire"
)

// desiredImages are the images that the models of each cluster need. The cluster's nodes may read them with the
// mirror's credentials.
type desiredImages struct {
	file   string     // stores the references, without credentials, for a restart while the tracker is down
	saving sync.Mutex // held while the file is written

	mu        sync.RWMutex
	version   int                                      // changes when the images change
	byCluster map[string]map[Repository][]desiredImage // the repositories have no account
	asked     time.Time                                // when awaitDesired last asked the tracker and got an answer

	// See imagecontent.go.
	taggedBefore map[Repository][]digest.Digest
	contents     map[Repository]map[digest.Digest]bool
}

// desiredImage is one desired image of a repository.
type desiredImage struct {
	reference string // a tag or a digest
	account   account
}

// accountOf returns the account that reads a cluster's model, and stores the model's login.
func (m *Mirror) accountOf(model wire.DesiredModel, now time.Time) account {
	switch l := model.Login; {
	case l == nil:
		return ownAccount
	case l.Username != "":
		return m.logins.accountFor(clusterPrefix+model.Cluster, *l, now)
	case l.ACRInstance != "":
		return account(acrPrefix + l.ACRInstance)
	case l.ECRRole:
		return ecrAccount
	}
	return ownAccount
}

// setDesiredImages replaces the desired images. If the set is partial, clusters that are missing from it keep theirs.
func (m *Mirror) setDesiredImages(set wire.DesiredReply, now time.Time) error {
	byCluster := map[string]map[Repository][]desiredImage{}
	for cluster := range set.Registries {
		byCluster[cluster] = map[Repository][]desiredImage{}
	}
	for _, model := range set.Models {
		ref, err := registry.ParseReference(model.Reference)
		if err != nil {
			continue // pinDesired reports it
		}
		if byCluster[model.Cluster] == nil {
			byCluster[model.Cluster] = map[Repository][]desiredImage{}
		}
		repo := Repository{Upstream: ref.Registry, Name: ref.Repository}
		byCluster[model.Cluster][repo] = append(byCluster[model.Cluster][repo], desiredImage{ref.ReferenceOrDefault(), m.accountOf(model, now)})
	}
	if m.desired.replace(byCluster, set.Partial) {
		return m.desired.save()
	}
	return nil
}

// replace replaces the images, and reports whether they have changed. The caller must not change byCluster afterwards.
func (d *desiredImages) replace(byCluster map[string]map[Repository][]desiredImage, partial bool) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if partial {
		for cluster, before := range d.byCluster {
			if byCluster[cluster] == nil {
				byCluster[cluster] = before
			}
		}
	}
	if maps.EqualFunc(d.byCluster, byCluster, func(a, b map[Repository][]desiredImage) bool { return maps.EqualFunc(a, b, slices.Equal) }) {
		return false
	}
	d.byCluster = byCluster
	d.version++
	return true
}

// usesAccount reports whether any desired image is read with account a.
func (d *desiredImages) usesAccount(a account) bool {
	d.mu.RLock()
	defer d.mu.RUnlock()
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
func (d *desiredImages) imagesOf(cluster *string, repo Repository) (desired []desiredImage, version int) {
	repo = repo.as("")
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

// state returns the version of the images, and when awaitDesired last asked the tracker.
func (d *desiredImages) state() (version int, asked time.Time) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.version, d.asked
}

// savedImage is a desired image on disk. Account is its nameOnDisk.
type savedImage struct {
	Repository
	Reference string  `json:"reference"`
	Account   account `json:"as,omitempty"`
}

// save writes the images to disk, without credentials. Requests do not wait for the disk.
func (d *desiredImages) save() error {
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
				name, _ := image.account.nameOnDisk()
				out[cluster] = append(out[cluster], savedImage{repo, image.reference, account(name)})
			}
		}
	}
	return saveJSON(d.file, out)
}

// load reads the images that were desired when the mirror last ran. Their credentials come with the tracker's first
// answer. Until then, the mirror cannot log in to registries that need credentials, and uses their saved answers.
func (d *desiredImages) load() error {
	d.byCluster = map[string]map[Repository][]desiredImage{}
	var saved map[string][]savedImage
	if err := loadJSON(d.file, &saved); err != nil {
		return fmt.Errorf("images that were desired: %w", err)
	}
	for cluster, desired := range saved {
		d.byCluster[cluster] = map[Repository][]desiredImage{}
		for _, image := range desired {
			d.byCluster[cluster][image.Repository] = append(d.byCluster[cluster][image.Repository], desiredImage{image.Reference, image.Account})
		}
	}
	return nil
}
