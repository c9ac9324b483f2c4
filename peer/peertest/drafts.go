package peertest

import (
	"bytes"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/content"

	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// DraftHost is the host in the references of PushDraft. A node has to read it from the region's registry.
const DraftHost = "test." + draft.ServerName

// PushDraft pushes the draft of these files, and returns its reference.
func (r *Region) PushDraft(files map[string][]byte) string {
	r.T.Helper()
	repo := r.Open("draft")
	r.push(repo, ocispec.MediaTypeEmptyJSON, ocispec.DescriptorEmptyJSON.Data)
	var list []draft.File
	for path, data := range files {
		layer := r.push(repo, ocispec.MediaTypeImageLayer, data)
		list = append(list, draft.File{Path: path, Size: layer.Size, SHA256: layer.Digest})
	}
	raw := draft.Manifest(list)
	desc := content.NewDescriptorFromBytes(ocispec.MediaTypeImageManifest, raw)
	if err := repo.PushReference(wait.Context(r.T), desc, bytes.NewReader(raw), "draft"); err != nil {
		r.T.Fatal(err)
	}
	return DraftHost + "/" + Repository + "@" + desc.Digest.String()
}
