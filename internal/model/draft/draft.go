// Package draft has what the hub, mirrors and nodes agree on about drafts (ADR 53).
//
// A draft is a manifest that describes a model before it is packed. It has one raw layer for each file, named
// by the sha256 that the source lists. The hub serves it, and reads each layer from the source on request.
package draft

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// ServerName is the name by which a mirror asks the controller's port for drafts, in the TLS handshake.
const ServerName = "drafts.shoal.internal"

// ID returns the id of the drafts of a commit. repository identifies the endpoint, too.
//
// Each id has its own host, because a mirror makes each unknown host send a layer before nodes may use it.
// So a source that only lists the checksum of another model's file gets nothing.
func ID(repository, commit string) string {
	return digest.FromString(repository + " " + commit).Encoded()[:32]
}

// Reference returns the name of a draft. It is the same in all namespaces, so that they share its bytes.
func Reference(id string, d digest.Digest) string {
	return id + "." + ServerName + "/files@" + d.String()
}

// IDOf returns the id in the host of a draft. ok is false for other hosts.
func IDOf(host string) (id string, ok bool) { return strings.CutSuffix(host, "."+ServerName) }

// Is reports whether an image reference or a host is that of a draft.
func Is(reference string) bool {
	host, _, _ := strings.Cut(reference, "/")
	_, ok := IDOf(host)
	return ok
}

// DigestIn returns the digest in the reference of a draft.
func DigestIn(reference string) digest.Digest {
	_, d, _ := strings.Cut(reference, "@")
	return digest.Digest(d)
}

// ArtifactType marks the manifest.
const ArtifactType = "application/vnd.shoal.draft.v1"

// MaxFiles is the highest number of layers that nodes accept.
const MaxFiles = 1024

// File is a file of a model.
type File struct {
	Path   string
	Size   int64
	SHA256 digest.Digest
}

// Manifest returns the draft of these files. It depends on nothing else, so a node can tell from a
// model image which draft had the same files.
func Manifest(files []File) []byte {
	m := ocispec.Manifest{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest,
		ArtifactType: ArtifactType, Config: ocispec.DescriptorEmptyJSON,
	}
	byPath := func(a, b File) int { return cmp.Compare(a.Path, b.Path) }
	for _, f := range slices.SortedFunc(slices.Values(files), byPath) {
		m.Layers = append(m.Layers, ocispec.Descriptor{
			MediaType: "application/vnd.cncf.model.weight.v1.raw", Digest: f.SHA256, Size: f.Size,
			Annotations: map[string]string{"org.cncf.model.filepath": f.Path},
		})
	}
	raw, _ := json.Marshal(m) // strings and numbers cannot fail
	return raw
}
