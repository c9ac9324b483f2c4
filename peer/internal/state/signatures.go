package state

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// signatureFolder has a file for each manifest.
const signatureFolder = "signatures"

// MaxProofs limits Signatures.Proofs. A model has several if the rules of its namespaces want different signers.
const MaxProofs = 8

// Signatures are those that the node has accepted for a manifest. It saves the signatures, not its decisions, because the
// next run may have another policy. Neighbours get the same file.
type Signatures struct {
	// Proofs has a model.sig only after the files were hashed. The latest is first.
	Proofs []Proof `json:"proofs,omitempty"`
	// ByFiles means that the node has begun to hash the files for a model.sig.
	ByFiles bool `json:"byFiles,omitempty"`
}

// Proof is one signature of the image with this digest.
type Proof struct {
	Digest   digest.Digest      `json:"digest"`
	Evidence signature.Evidence `json:"evidence"`
}

func signatureFile(manifest digest.Digest) string {
	return filepath.Join(signatureFolder, manifest.Encoded()+".json")
}

// Signatures returns what was saved for a manifest, which may be nothing.
func (s Folder) Signatures(manifest digest.Digest) (Signatures, error) {
	var saved Signatures
	if err := s.Load(signatureFile(manifest), &saved); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Signatures{}, err
	}
	return saved, nil
}

// MayUnpack protects files that were hashed for a model.sig. Without its file table, the same manifest is read as an
// ordinary image. A forged one could then put other files into the folder that Pods read.
func (s Folder) MayUnpack(manifest digest.Digest) error {
	if !s.ChecksSignatures {
		return nil
	}
	saved, err := s.Signatures(manifest)
	if saved.ByFiles {
		return problem.New("the node has checked this image by its model.sig, and now it lacks its metadata").
			Advise(problem.Registry, "restore that with shoal copy")
	}
	return err
}

// OpenSignatures opens the file with the Signatures of a manifest.
func (s Folder) OpenSignatures(manifest digest.Digest) (*os.File, error) {
	return os.Open(filepath.Join(s.Dir, signatureFile(manifest)))
}

// SaveSignatures replaces the signatures of a manifest. If there are too many files, it removes those that are not needed.
func (s Folder) SaveSignatures(manifest digest.Digest, all Signatures, needed func(manifest digest.Digest) bool) error {
	if err := s.Save(signatureFile(manifest), all); err != nil || s.Dir == "" {
		return err
	}
	files, err := os.ReadDir(filepath.Join(s.Dir, signatureFolder))
	if err != nil || len(files) <= maxImages {
		return err
	}
	for _, file := range files {
		other := digest.NewDigestFromEncoded(digest.SHA256, strings.TrimSuffix(file.Name(), ".json"))
		if other != manifest && !needed(other) {
			err = errors.Join(err, s.remove(signatureFile(other)))
		}
	}
	return err
}
