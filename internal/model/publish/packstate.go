package publish

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"hash"
	"os"
	"path/filepath"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/model"
)

// packState is the folder with the saved progress of a pack. For each layer it has a JSON file with the position of the
// upload, and an append-only file with the piece hashes so far. If either file is damaged, the layer is sent again.
type packState struct{ *stateFolder }

// layerState is the saved progress of a layer.
type layerState struct {
	file string // without its extension; "" if nothing is saved

	sum    hash.Hash // of the piece hashes in the file
	hashes int       // number of piece hashes in the file

	saved savedLayer
}

type savedLayer struct {
	Version int `json:"version"`
	// Done is the layer if its upload is complete. In that case the other fields are empty.
	Done *model.Layer `json:"done,omitempty"`
	// Location identifies the upload, which continues at Position.
	Location string    `json:"location,omitempty"`
	Position *position `json:"position,omitempty"`
	// HashesSum is the sha256 of the piece hashes up to Position.
	HashesSum digest.Digest `json:"hashesSum,omitempty"`
}

// openLayerState reads the saved progress of the layer made of files, if there is any. If a file
// has neither a revision nor a checksum, nothing is saved, because a changed file could not be
// noticed.
func (p *packState) openLayerState(files []model.File) (*layerState, error) {
	s := &layerState{sum: sha256.New()}
	if p.dir == "" {
		return s, nil
	}
	var key []fileIdentity
	for _, f := range files {
		revision := f.Revision
		if revision == "" {
			revision = f.Checksum
		}
		if revision == "" {
			return s, nil
		}
		key = append(key, fileIdentity{f.Path, f.Size, revision, f.Executable})
	}
	var err error
	s.file, err = p.findFile(key)
	if err != nil {
		return nil, err
	}
	if !s.readSaved() {
		s.saved = savedLayer{}
		s.sum.Reset()
		s.hashes = 0
	}
	return s, nil
}

// fileIdentity changes when the content of a file changes.
type fileIdentity struct {
	Path       string
	Size       int64
	Revision   string
	Executable bool `json:",omitempty"`
}

// findFile returns the path for the progress of a layer with these files, without its extension.
func (p *packState) findFile(key []fileIdentity) (string, error) {
	raw, err := json.Marshal(key)
	if err != nil {
		return "", err
	}
	// In release 0.0.1, the revision of an object in OSS did not name the kind of its checksum.
	first := filepath.Join(p.dir, digest.FromBytes(bytes.ReplaceAll(raw, []byte("/crc64-ecma:"), []byte("/"))).Encoded())
	if _, err := os.Stat(first + ".json"); err == nil {
		return first, nil
	}
	return filepath.Join(p.dir, digest.FromBytes(raw).Encoded()), nil
}

// readSaved reads the saved progress and reports whether it is usable.
func (s *layerState) readSaved() bool {
	if err := disk.ReadJSON(s.file+".json", &s.saved); err != nil {
		return false
	}
	if s.saved.Done != nil {
		return s.saved.Done.Validate() == nil
	}
	p := s.saved.Position
	if p == nil || s.saved.Location == "" {
		return false
	}
	hashes, err := os.ReadFile(s.file + ".hashes")
	want := p.At / model.HashLayerPiece * sha256.Size
	if err != nil || p.At < 0 || int64(len(hashes)) < want {
		return false
	}
	hashes = hashes[:want]
	s.sum.Write(hashes)
	if digest.NewDigest(digest.SHA256, s.sum) != s.saved.HashesSum {
		return false
	}
	p.hashes = make(model.HashLayer, len(hashes)/sha256.Size)
	for i := range p.hashes {
		copy(p.hashes[i][:], hashes[i*sha256.Size:])
	}
	s.hashes = len(p.hashes)
	return true
}

// forgetUpload deletes the saved progress, so that later calls of Pack do not resume the upload.
func (s *layerState) forgetUpload() {
	s.clear()
	if s.file != "" {
		os.Remove(s.file + ".json") // if it stays, the next Pack finds the upload lost or damaged
	}
}

// clear forgets the progress in memory. The next saveProgress overwrites the files.
func (s *layerState) clear() {
	s.saved = savedLayer{}
	s.sum.Reset()
	s.hashes = 0
}

// saveProgress records that the registry has the layer up to p.
func (s *layerState) saveProgress(location string, p *position) error {
	if s.file == "" {
		return nil
	}
	raw, _ := p.hashes[s.hashes:].MarshalBinary() // never fails
	f, err := os.OpenFile(s.file+".hashes", os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(raw, int64(s.hashes)*sha256.Size)
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	s.sum.Write(raw)
	s.hashes = len(p.hashes)
	return s.writeSaved(savedLayer{Location: location, Position: p, HashesSum: digest.NewDigest(digest.SHA256, s.sum)})
}

// saveDone records that the registry has the layer and its hash layer.
func (s *layerState) saveDone(l model.Layer) error {
	if s.file == "" {
		return nil
	}
	if err := disk.Remove(s.file + ".hashes"); err != nil {
		return err
	}
	return s.writeSaved(savedLayer{Done: &l})
}

func (s *layerState) writeSaved(saved savedLayer) error {
	saved.Version = stateVersion
	if err := disk.WriteJSONNoSync(s.file+".json", saved, 0o644); err != nil {
		return err
	}
	s.saved = saved
	return nil
}
