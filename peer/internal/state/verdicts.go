package state

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"sync"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Verdict is the last word on whether this cluster may have an image. The zero value means that there is none.
type Verdict string

// The verdicts, as they are saved.
const (
	Confirmed Verdict = "confirmed" // a registry gave the manifest, and has all layers
	Vouched   Verdict = "vouched"   // no registry answered, and a neighbour gave the metadata
	Refused   Verdict = "refused"   // a registry refused the image or one of its layers
)

// ImageVerdict is the verdict on one image. A refusal has no Manifest.
type ImageVerdict struct {
	Reference string        `json:"reference"`
	Verdict   Verdict       `json:"verdict"`
	Manifest  digest.Digest `json:"manifest,omitempty"`
}

// Voucher is the file of a verdict, and what a node sends to its neighbours. A refusal and a draft have no Metadata.
type Voucher struct {
	ImageVerdict
	Metadata *image.Metadata `json:"metadata,omitempty"`
}

// Verdicts is what the node knows about who may have an image while no mirror answers: which images are in its cluster's
// desired set, and the verdict on those that it has asked for. Images are named by wire.ImageID.
type Verdicts struct {
	saved Folder

	mu      sync.Mutex // also held while files are written, so that they agree with the maps
	desired map[string]bool
	byImage map[string]ImageVerdict
}

// LoadVerdicts reads the verdicts of the last run. If a file cannot be read, the node does not vouch for its image until
// a registry has answered again.
func LoadVerdicts(saved Folder) (*Verdicts, error) {
	v := &Verdicts{saved: saved, desired: map[string]bool{}, byImage: map[string]ImageVerdict{}}
	if saved.Dir == "" {
		return v, nil
	}
	var errs []error
	if err := saved.Load(clusterFile, &v.desired); !errors.Is(err, fs.ErrNotExist) {
		errs = append(errs, err)
	}
	files, err := os.ReadDir(filepath.Join(saved.Dir, verdictFolder))
	if !errors.Is(err, fs.ErrNotExist) {
		errs = append(errs, err)
	}
	for _, file := range files {
		var one ImageVerdict
		name := filepath.Join(verdictFolder, file.Name())
		if err := saved.Load(name, &one); err != nil || name != verdictFile(wire.ImageID(one.Reference)) {
			errs = append(errs, err, saved.remove(name))
			continue
		}
		v.byImage[wire.ImageID(one.Reference)] = one
	}
	return v, errors.Join(errs...)
}

func verdictFile(id string) string { return filepath.Join(verdictFolder, id+".json") }

// OpenVoucher opens the file with the Voucher of an image. id is a wire.ImageID.
func (s Folder) OpenVoucher(id string) (*os.File, error) {
	return os.Open(filepath.Join(s.Dir, verdictFile(id)))
}

// SetDesired replaces the images of the desired set, and reports whether they have changed. They apply even if they
// cannot be saved.
func (v *Verdicts) SetDesired(ids []string) (changed bool, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	desired := map[string]bool{}
	for _, id := range ids {
		desired[id] = true
	}
	if maps.Equal(desired, v.desired) {
		return false, nil
	}
	v.desired = desired
	return true, v.saveOrRemove(clusterFile, v.saved.Save(clusterFile, desired))
}

// saveOrRemove removes a file that could not be replaced, as on a full disk. Otherwise its outdated content would count
// after a restart. saveErr is the error of the attempt.
func (v *Verdicts) saveOrRemove(name string, saveErr error) error {
	if saveErr == nil {
		return nil
	}
	return errors.Join(saveErr, v.saved.remove(name))
}

// On returns the verdict on a reference.
func (v *Verdicts) On(reference string) ImageVerdict {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.byImage[wire.ImageID(reference)]
}

// Record replaces the verdict on an image. It applies even if it cannot be saved.
func (v *Verdicts) Record(next Voucher) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	id := wire.ImageID(next.Reference)
	if v.byImage[id] == next.ImageVerdict {
		return nil
	}
	var errs []error
	for other := range v.byImage {
		if len(v.byImage) >= maxImages && !v.desired[other] {
			errs = append(errs, v.forget(other))
		}
	}
	v.byImage[id] = next.ImageVerdict
	return errors.Join(append(errs, v.saveOrRemove(verdictFile(id), v.saved.Save(verdictFile(id), next)))...)
}

// ForgetManifest forgets the verdicts on an image that the node has removed.
func (v *Verdicts) ForgetManifest(manifest digest.Digest) (err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for id, one := range v.byImage {
		if one.Manifest == manifest {
			err = errors.Join(err, v.forget(id))
		}
	}
	return err
}

// ForgetRefusal forgets the verdict on a reference if it is a refusal.
func (v *Verdicts) ForgetRefusal(reference string) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if id := wire.ImageID(reference); v.byImage[id].Verdict == Refused {
		return v.forget(id)
	}
	return nil
}

// forget removes a verdict. v.mu is held.
func (v *Verdicts) forget(id string) error {
	delete(v.byImage, id)
	return v.saved.remove(verdictFile(id))
}

// Allowed returns the images that every node of the cluster may have: they are in the desired set, and the last word on
// them is no refusal. Drafts are not among them.
func (v *Verdicts) Allowed() map[string]ImageVerdict {
	return v.desiredWith(func(one ImageVerdict) bool {
		return !draft.Is(one.Reference) && (one.Verdict == Confirmed || one.Verdict == Vouched)
	})
}

// Drafts returns the confirmed drafts of the desired set.
func (v *Verdicts) Drafts() map[string]ImageVerdict {
	return v.desiredWith(func(one ImageVerdict) bool { return draft.Is(one.Reference) && one.Verdict == Confirmed })
}

// HasDraft reports whether one of Drafts has this manifest. Several models can have one draft, so the names
// under which the node has fetched it do not tell whether the cluster still needs it.
func (v *Verdicts) HasDraft(manifest digest.Digest) bool {
	for _, one := range v.Drafts() {
		if one.Manifest == manifest {
			return true
		}
	}
	return false
}

func (v *Verdicts) desiredWith(matches func(ImageVerdict) bool) map[string]ImageVerdict {
	v.mu.Lock()
	defer v.mu.Unlock()
	all := map[string]ImageVerdict{}
	for id, one := range v.byImage {
		if v.desired[id] && matches(one) {
			all[id] = one
		}
	}
	return all
}
