package model

import (
	"slices"
	"strings"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// Docker's counterparts of an OCI index and an OCI manifest.
const (
	MediaTypeDockerList     = "application/vnd.docker.distribution.manifest.list.v2+json"
	MediaTypeDockerManifest = "application/vnd.docker.distribution.manifest.v2+json"
)

// ManifestTypes returns the media types that registries serve as manifests, and not as blobs.
func ManifestTypes() []string {
	return []string{
		ocispec.MediaTypeImageIndex, ocispec.MediaTypeImageManifest,
		MediaTypeDockerList, MediaTypeDockerManifest,
		"application/vnd.oci.artifact.manifest.v1+json",
	}
}

// IsManifest reports whether mediaType is one of ManifestTypes. oras-go decides in the same way.
func IsManifest(mediaType string) bool { return slices.Contains(ManifestTypes(), mediaType) }

// IsIndex reports whether mediaType is an OCI index or a Docker manifest list.
func IsIndex(mediaType string) bool {
	return mediaType == ocispec.MediaTypeImageIndex || mediaType == MediaTypeDockerList
}

// IsImageConfig reports whether mediaType is the config of an image that container runtimes can
// run.
func IsImageConfig(mediaType string) bool {
	return mediaType == ocispec.MediaTypeImageConfig || mediaType == "application/vnd.docker.container.image.v1+json"
}

// IsForeignLayer reports whether mediaType is a layer that registries do not have, because its
// licence forbids copying it. OCI calls such layers non-distributable, Docker calls them foreign,
// for example "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip".
func IsForeignLayer(mediaType string) bool {
	return strings.Contains(mediaType, "nondistributable") || strings.Contains(mediaType, ".foreign.")
}
