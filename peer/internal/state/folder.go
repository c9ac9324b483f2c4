// Package state is what a node remembers across a restart, besides its store. Package peer and its parts call
// it. Earlier and later releases read the same files, so their names and JSON keys never change.
package state

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/disk/format"
	"github.com/shoal-project/shoal/internal/oci/digests"
	"github.com/shoal-project/shoal/internal/selection"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Folder is the folder with the state that the node needs after a restart if the tracker or the registries are
// unreachable: the desired set, the volumes of Pods, and the images of references. The files are treated as untrusted
// input. If Dir is empty, nothing is saved.
type Folder struct {
	Dir string
	// ChecksSignatures means that the node has a signature policy.
	ChecksSignatures bool
	// Write replaces a file. nil means disk.WriteFileNoSync, which can wait for a busy disk.
	Write func(name string, content []byte, mode fs.FileMode) error
	// Wanted returns the references of the models that the node should have. It may be nil.
	Wanted func() []string
}

// Names in the folder. imageFolder and verdictFolder have a file for each reference.
const (
	desiredFile   = "desired.json"
	volumesFile   = "volumes.json"
	imageFolder   = "images"
	clusterFile   = "cluster.json" // the images of the cluster's whole desired set
	verdictFolder = "verdicts"
	usesFile      = "uses.json"
	ScrubFile     = "scrub.json"
	RemovalsFile  = "removals.json"
)

// savedFormat is the version of the folder.
var savedFormat = format.Marker{Name: format.File, Version: 2}

// CheckFormat returns an error for the folder of a newer release. It writes nothing.
func (s Folder) CheckFormat() error { return savedFormat.Check(s.Dir) }

// Claim creates the folder. It refuses the folder of a newer release.
func (s Folder) Claim() error {
	if s.Dir == "" {
		return nil
	}
	if err := os.MkdirAll(s.Dir, 0o700); err != nil {
		return err
	}
	return savedFormat.Claim(s.Dir)
}

// SaveDesired saves the node's desired set.
func (s Folder) SaveDesired(models []wire.DesiredModel) error { return s.Save(desiredFile, models) }

// Desired returns the saved desired set, or nil if there is none.
func (s Folder) Desired() ([]wire.DesiredModel, error) {
	var models []wire.DesiredModel
	err := s.Load(desiredFile, &models)
	return models, disk.IgnoreMissing(err)
}

// Volume is a model that a Pod has mounted.
type Volume struct {
	Target string        `json:"target"`
	Model  string        `json:"model,omitempty"` // "" for an inline volume
	Image  string        `json:"image"`
	Pod    string        `json:"pod"`
	Tree   digest.Digest `json:"tree"`
	// HuggingFaceName and Commit say where a cache shows the model.
	HuggingFaceName string `json:"huggingFaceName,omitempty"`
	Commit          string `json:"commit,omitempty"`
	// Selection is set for a volume with a selector. Each of its models is a Volume, too: PartOf is the target of the
	// whole, and Folder the model's name in it.
	Selection selection.Spec `json:"selection,omitzero"`
	PartOf    string         `json:"partOf,omitempty"`
	Folder    string         `json:"folder,omitempty"`
}

// SaveVolumes saves the mounted volumes.
func (s Folder) SaveVolumes(volumes []Volume) error { return s.Save(volumesFile, volumes) }

// Volumes returns the saved volumes, or nil if there are none.
func (s Folder) Volumes() ([]Volume, error) {
	var volumes []Volume
	err := s.Load(volumesFile, &volumes)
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

// maxImages is how many references are saved besides the wanted ones. A node with more forgets the
// oldest, and needs the registry for them after a restart.
const maxImages = 1000

// SaveImage saves the image that `reference` names. If there are too many references, it removes the one that was saved
// first.
func (s Folder) SaveImage(reference string, img *image.Image) error {
	if err := s.Save(imageFile(reference), img); err != nil || s.Dir == "" {
		return err
	}
	dir := filepath.Join(s.Dir, imageFolder)
	files, err := os.ReadDir(dir)
	if len(files) > maxImages && s.Wanted != nil {
		wanted := map[string]bool{}
		for _, reference := range s.Wanted() {
			wanted[filepath.Base(imageFile(reference))] = true
		}
		files = slices.DeleteFunc(files, func(file fs.DirEntry) bool { return wanted[file.Name()] })
	}
	if err != nil || len(files) <= maxImages {
		return err
	}
	var oldest fs.FileInfo
	for _, file := range files {
		if info, err := file.Info(); err == nil && (oldest == nil || info.ModTime().Before(oldest.ModTime())) {
			oldest = info
		}
	}
	return disk.Remove(filepath.Join(dir, oldest.Name())) // another task may have removed it
}

// Image returns the image that reference named when it was last resolved.
func (s Folder) Image(reference string) (*image.Image, error) {
	var img image.Image
	if err := s.Load(imageFile(reference), &img); err != nil {
		return nil, err
	}
	return &img, img.Validate()
}

// NamesOther reports whether reference is known to name an image other than the one with this manifest.
func (s Folder) NamesOther(reference string, manifest digest.Digest) bool {
	if img, err := s.Image(reference); err == nil {
		return img.Manifest() != manifest
	}
	_, named, _ := strings.Cut(reference, "@")
	known, same := false, false
	_ = s.EachFileOf(manifest, func(_ string, img *image.Image) error { // a file that cannot be read is ignored
		if img.Model != nil {
			known, same = true, same || img.Model.Digest().String() == named
		}
		return nil
	})
	return named != "" && known && !same
}

// RemoveImage removes the references that name the image with this manifest.
func (s Folder) RemoveImage(manifest digest.Digest) error {
	return s.EachFileOf(manifest, func(file string, _ *image.Image) error { return os.Remove(file) })
}

// EachFileOf calls fn with the files of references that name the image with this manifest.
func (s Folder) EachFileOf(manifest digest.Digest, fn func(file string, img *image.Image) error) error {
	files, err := filepath.Glob(filepath.Join(s.Dir, imageFolder, "*.json"))
	for _, file := range files {
		var img image.Image
		if s.Load(filepath.Join(imageFolder, filepath.Base(file)), &img) == nil && img.Validate() == nil && img.Manifest() == manifest {
			err = errors.Join(err, fn(file, &img))
		}
	}
	return err
}

func imageFile(reference string) string {
	return filepath.Join(imageFolder, wire.ImageID(reference)+".json")
}

// remove removes a file if it exists.
func (s Folder) remove(name string) error {
	if s.Dir == "" {
		return nil
	}
	return disk.Remove(filepath.Join(s.Dir, name))
}

// Load reads a JSON file. The error is fs.ErrNotExist if there is none.
func (s Folder) Load(name string, into any) error {
	if s.Dir == "" {
		return fs.ErrNotExist
	}
	return disk.ReadJSON(filepath.Join(s.Dir, name), into)
}

// Save replaces the file. It does not wait for the disk: after a power failure, the node asks the tracker and the
// registries.
func (s Folder) Save(name string, v any) error {
	if s.Dir == "" {
		return nil
	}
	raw, err := json.Marshal(v)
	if err != nil {
		return err
	}
	file := filepath.Join(s.Dir, name)
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	if s.Write != nil {
		return s.Write(file, raw, 0o600)
	}
	return disk.WriteFileNoSync(file, raw, 0o600)
}
