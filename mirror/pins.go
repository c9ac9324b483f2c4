package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"
	"oras.land/oras-go/v2/registry"

	"github.com/shoal-project/shoal/mirror/internal/cachedisk"
	"github.com/shoal-project/shoal/mirror/internal/manifests"
	"github.com/shoal-project/shoal/mirror/upstreams"
	"github.com/shoal-project/shoal/tracker/wire"
)

const (
	// readImageTime is the timeout for reading the manifests of one model. The model's registry may be untrusted, and
	// other models have to wait for the read.
	readImageTime = 30 * time.Second
	// readAtOnce is how many images are read at the same time, so that a registry that does not answer does not delay
	// the others.
	readAtOnce = 16
	// readAgain is how many known images one pass reads again. Reading thousands from a distant
	// registry would delay a new model by many seconds.
	readAgain = 256
)

// pinDesired pins the blobs of the desired models in the store, and unpins all others. Pinned blobs are evicted
// last. A model that cannot be read keeps its pins. So do the models of clusters that are missing from a
// partial set.
func (m *Mirror) pinDesired(ctx context.Context, set wire.DesiredReply) error {
	pinned := m.store.Pins() // by owner
	began := time.Now()
	images := m.readImages(ctx, set.Models)
	wanted := map[string]map[digest.Digest]bool{} // by owner
	var errs []error
	for i, model := range set.Models {
		owner := pinOwner(model)
		if err := images[i].err; err != nil {
			// Nodes read a refused image from elsewhere, with other credentials.
			if !upstreams.Refused(err) && !images[i].at.Before(began) {
				errs = append(errs, fmt.Errorf("model %s: %w", model.Name, err))
			}
			delete(pinned, owner)
			continue
		}
		for d := range images[i].blobs {
			errs = append(errs, m.unlessDiskFails(m.store.Pin(d, owner)))
		}
		wanted[owner] = images[i].blobs
	}
	m.reports.replace(set, images)
	// Blobs are unpinned last, because one may have moved from one model to another.
	for owner, blobs := range pinned {
		cluster, _, _ := strings.Cut(owner, "/")
		if _, inSet := set.Registries[cluster]; set.Partial && !inSet {
			continue
		}
		for _, d := range blobs {
			if !wanted[owner][d] {
				errs = append(errs, m.unlessDiskFails(m.store.Unpin(d, owner)))
			}
		}
	}
	m.metrics.pinned.Set(float64(len(m.blobs.DesiredBlobs())))
	return errors.Join(errs...)
}

// unlessDiskFails returns nil for a failure of the disk, which watchDisk reports. Pins count even if they are not saved.
func (m *Mirror) unlessDiskFails(err error) error {
	if cachedisk.IsFailure(m.health.Note(err)) {
		return nil
	}
	return err
}

// pinOwner returns the owner of a model's pins. Names of clusters have no slash.
func pinOwner(m wire.DesiredModel) string { return m.Cluster + "/" + m.Name }

// imageBlobs is the result of reading a desired image's manifests.
type imageBlobs struct {
	blobs map[digest.Digest]bool // nil if the mirror does not serve the image's registry
	err   error
	at    time.Time // zero if it was not read yet
	// found answers the model's Lookup. It is "" unless the registry itself has just answered.
	found digest.Digest
	// table is the file table, or "", and repo is where it is read.
	table digest.Digest
	repo  Repository
}

// desiredImage has the fields of a model on which its imageBlobs depend.
type desiredImage struct {
	owner, reference string
	digest, lookup   string
	source           string
	login            wire.Login
}

func desiredImageOf(m wire.DesiredModel) desiredImage {
	image := desiredImage{owner: pinOwner(m), reference: m.Reference, digest: m.Digest, lookup: m.Lookup, source: m.Source}
	if m.Login != nil {
		image.login = *m.Login
	}
	return image
}

// knownImages has the results of the last pass.
func (m *Mirror) knownImages() map[desiredImage]imageBlobs {
	if known := m.images.Load(); known != nil {
		return *known
	}
	return nil
}

// passInterval returns how often pinDesired has to run, so that each image is read once a minute.
func (m *Mirror) passInterval() time.Duration {
	return max(time.Second, wire.MaxWait/time.Duration(1+len(m.knownImages())/readAgain))
}

// readImages reads the new images, and those that were read longest ago.
func (m *Mirror) readImages(ctx context.Context, models []wire.DesiredModel) []imageBlobs {
	out, order := make([]imageBlobs, len(models)), make([]int, len(models))
	known, count := m.knownImages(), readAgain
	for i, model := range models {
		out[i], order[i] = known[desiredImageOf(model)], i
		if out[i].at.IsZero() {
			count++
		}
	}
	slices.SortStableFunc(order, func(a, b int) int { return out[a].at.Compare(out[b].at) })
	var group errgroup.Group
	group.SetLimit(readAtOnce)
	for _, i := range order[:min(count, len(order))] {
		group.Go(func() error {
			var read imageBlobs
			read.err = m.readImage(ctx, models[i], &read)
			read.at = time.Now()
			out[i] = read
			return nil
		})
	}
	_ = group.Wait() // the errors are in out
	known = make(map[desiredImage]imageBlobs, len(models))
	for i, model := range models {
		known[desiredImageOf(model)] = out[i]
	}
	m.images.Store(&known)
	return out
}

// readImage finds the blobs of a model's image, and of the signatures that nodes have asked for. It finds none
// if the mirror does not serve its registry.
func (m *Mirror) readImage(ctx context.Context, model wire.DesiredModel, read *imageBlobs) error {
	ref, err := registry.ParseReference(model.Reference)
	if err != nil {
		return err
	}
	repo := Repository{Upstream: ref.Registry, Name: ref.Repository}.As(m.access.AccountOf(model, time.Now()))
	if _, err := m.upstreams.Find(repo.Upstream); err != nil {
		return nil //nolint:nilerr // there is nothing to pin, and the report says so
	}
	ctx, cancel := context.WithTimeout(ctx, readImageTime)
	defer cancel()
	var since time.Time
	if model.Lookup != "" { // the tag may have moved a second ago
		since = time.Now()
	}
	manifest, isStale, err := m.manifests.ManifestSince(ctx, repo, cmp.Or(model.Digest, ref.ReferenceOrDefault()), since)
	if err != nil {
		return err
	}
	if model.Lookup != "" && !isStale {
		read.found = manifest.Digest
	}
	read.repo, read.blobs = repo, map[digest.Digest]bool{}
	for _, d := range m.manifests.StoredSignatures(repo, manifest.Digest).Blobs {
		read.blobs[d] = true
	}
	return m.addBlobs(ctx, manifest, read, manifests.MaxDepth)
}

func (m *Mirror) addBlobs(ctx context.Context, manifest Manifest, read *imageBlobs, depth int) error {
	listed, err := manifests.Parse(manifest)
	if err != nil {
		return err
	}
	if len(listed.Manifests) > 0 && depth == 1 {
		return fmt.Errorf("manifest %s: it lies below too many indexes", manifest.Digest)
	}
	for _, desc := range listed.Manifests {
		child, err := m.manifests.ListedManifest(ctx, read.repo, desc.Digest)
		if err == nil {
			err = m.addBlobs(ctx, child, read, depth-1)
		}
		if err != nil {
			return err
		}
	}
	for _, blob := range listed.Blobs() {
		read.blobs[blob.Digest] = true
	}
	if table := listed.FileTable(); table != "" {
		read.table, read.blobs[table] = table, true
	}
	return nil
}
