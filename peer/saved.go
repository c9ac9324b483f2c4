package peer

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/disk/format"
	"github.com/shoal-project/shoal/internal/oci/digests"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/tracker/wire"
)

// savedState is the folder with the state that the node needs after a restart if the tracker or the registries are
// unreachable: the desired set, the volumes of Pods, and the images of references. The files are treated as untrusted
// input. If dir is empty, nothing is saved.
type savedState struct{ dir string }

// Names in the folder. imageFolder and verdictFolder have a file for each reference.
const (
	desiredFile   = "desired.json"
	volumesFile   = "volumes.json"
	imageFolder   = "images"
	clusterFile   = "cluster.json" // the images of the cluster's whole desired set
	verdictFolder = "verdicts"
	scrubFile     = "scrub.json"
	removalsFile  = "removals.json"
)

// savedFormat is the version of the folder.
var savedFormat = format.Marker{Name: format.File, Version: 2}

// claim creates the folder. It refuses the folder of a newer release.
func (s savedState) claim() error {
	if s.dir == "" {
		return nil
	}
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}
	return savedFormat.Claim(s.dir)
}

func (s savedState) saveDesired(models []wire.DesiredModel) error { return s.save(desiredFile, models) }

// desired returns the saved desired set, or nil if there is none.
func (s savedState) desired() ([]wire.DesiredModel, error) {
	var models []wire.DesiredModel
	err := s.load(desiredFile, &models)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return models, err
}

// savedVolume is a model that a Pod has mounted.
type savedVolume struct {
	Target string        `json:"target"`
	Model  string        `json:"model,omitempty"` // "" for an inline volume
	Image  string        `json:"image"`
	Pod    string        `json:"pod"`
	Tree   digest.Digest `json:"tree"`
}

func (s savedState) saveVolumes(volumes []savedVolume) error { return s.save(volumesFile, volumes) }

func (s savedState) volumes() ([]savedVolume, error) {
	var volumes []savedVolume
	err := s.load(volumesFile, &volumes)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, v := range volumes {
		err = errors.Join(err, digests.Check(v.Tree))
	}
	if err != nil {
		return nil, err
	}
	return volumes, nil
}

// maxImages is how many references are saved. Nodes usually have far fewer models. A node with more forgets the oldest
// references, and needs the registry for them after a restart.
const maxImages = 1000

// saveImage saves the image that `reference` names. If there are too many references, it removes the one that was saved
// first.
func (s savedState) saveImage(reference string, img *image.Image) error {
	if err := s.save(imageFile(reference), img); err != nil || s.dir == "" {
		return err
	}
	dir := filepath.Join(s.dir, imageFolder)
	files, err := os.ReadDir(dir)
	if err != nil || len(files) <= maxImages {
		return err
	}
	var oldest fs.FileInfo
	for _, file := range files {
		if info, err := file.Info(); err == nil && (oldest == nil || info.ModTime().Before(oldest.ModTime())) {
			oldest = info
		}
	}
	if err := os.Remove(filepath.Join(dir, oldest.Name())); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil // another task has removed it
}

// image returns the image that reference named when it was last resolved.
func (s savedState) image(reference string) (*image.Image, error) {
	var img image.Image
	if err := s.load(imageFile(reference), &img); err != nil {
		return nil, err
	}
	return &img, img.Validate()
}

// namesOther reports whether reference is known to name an image other than the one with this manifest.
func (s savedState) namesOther(reference string, manifest digest.Digest) bool {
	if img, err := s.image(reference); err == nil {
		return img.Manifest() != manifest
	}
	_, named, _ := strings.Cut(reference, "@")
	known, same := false, false
	_ = s.eachFileOf(manifest, func(_ string, img *image.Image) error { // a file that cannot be read is ignored
		if img.Model != nil {
			known, same = true, same || img.Model.Digest().String() == named
		}
		return nil
	})
	return named != "" && known && !same
}

// removeImage removes the references that name the image with this manifest.
func (s savedState) removeImage(manifest digest.Digest) error {
	return s.eachFileOf(manifest, func(file string, _ *image.Image) error { return os.Remove(file) })
}

// eachFileOf calls fn with the files of references that name the image with this manifest.
func (s savedState) eachFileOf(manifest digest.Digest, fn func(file string, img *image.Image) error) error {
	files, err := filepath.Glob(filepath.Join(s.dir, imageFolder, "*.json"))
	for _, file := range files {
		var img image.Image
		if s.load(filepath.Join(imageFolder, filepath.Base(file)), &img) == nil && img.Validate() == nil && img.Manifest() == manifest {
			err = errors.Join(err, fn(file, &img))
		}
	}
	return err
}

func imageFile(reference string) string {
	return filepath.Join(imageFolder, wire.ImageID(reference)+".json")
}

// remove removes a file if it exists.
func (s savedState) remove(name string) error {
	if s.dir == "" {
		return nil
	}
	if err := os.Remove(filepath.Join(s.dir, name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (s savedState) load(name string, into any) error {
	if s.dir == "" {
		return fs.ErrNotExist
	}
	raw, err := os.ReadFile(filepath.Join(s.dir, name))
	if err != nil {
		return err
	}
	if err := json.Unmarshal(raw, into); err != nil {
		return fmt.Errorf("%s: %w", filepath.Join(s.dir, name), err)
	}
	return nil
}

// save replaces the file. It does not call fsync: after a power failure, the node asks the tracker and the registries.
func (s savedState) save(name string, v any) error {
	if s.dir == "" {
		return nil
	}
	raw, err := json.Marshal(v)
	if err != nil {
		return err
	}
	file := filepath.Join(s.dir, name)
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	return disk.WriteFileNoSync(file, raw, 0o600)
}
