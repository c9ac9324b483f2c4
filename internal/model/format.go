package model

// Media types, annotations and limits of the images that Shoal writes.
const (
	// MediaTypeFileTable is the media type of the file table, a JSON list of Layer.
	MediaTypeFileTable = "application/vnd.shoal.members.v1+json"
	// MediaTypeHashLayer is the media type of a HashLayer in its binary form.
	MediaTypeHashLayer = "application/vnd.shoal.hashlayer.v1"
	// AnnotationFormat is the format of the image. It is an annotation of the index and the
	// manifests, and a label in the config. Tools that convert images keep the label.
	AnnotationFormat = "dev.shoal.format"
	// Format is the format of images without executable files.
	Format = "1"
	// formatExecutable is the format of images with executable files. A Shoal that knows only format 1
	// would compute wrong tar headers for them. This number makes it read them as ordinary images.
	formatExecutable = "1.1"
	// AnnotationFileTable is an annotation of the manifests: the digest of the file table.
	AnnotationFileTable = "dev.shoal.members"
	// AnnotationFileTableSize is the size of the file table in bytes, in decimal.
	AnnotationFileTableSize = "dev.shoal.members-size"
	// AnnotationRoot is an annotation of each layer: its BEP 52 pieces root in hexadecimal.
	AnnotationRoot = "dev.shoal.pieces-root"
	// AnnotationFilePath and AnnotationFileMetadata describe the file of a layer that has only one
	// (CNCF ModelPack spec, annotations).
	AnnotationFilePath     = "org.cncf.model.filepath"
	AnnotationFileMetadata = "org.cncf.model.file.metadata+json"

	// ModelPackSuffix is appended to the tag of an image. The result is the tag of the ModelPack manifest that lists
	// the same layers.
	ModelPackSuffix = "-modelpack"

	// These annotations, and the platform unknown/unknown, mark the manifest with the metadata as
	// an attestation (BuildKit, docs/attestations). Registries and copy tools keep attestations,
	// and runtimes do not run them.
	annotationReferenceType   = "vnd.docker.reference.type"
	annotationReferenceDigest = "vnd.docker.reference.digest"
	attestation               = "attestation-manifest"

	mediaTypeModelPackManifest = "application/vnd.cncf.model.manifest.v1+json"
	mediaTypeModelPackConfig   = "application/vnd.cncf.model.config.v1+json"
)

const (
	// MaxLayers is the highest number of layers of an image. overlayfs cannot mount many more than
	// 500.
	MaxLayers = 256
	// MaxManifest is the largest manifest, index or config, in bytes. Registries accept no larger
	// ones.
	MaxManifest = 4 << 20
	// MaxTable is the largest file table, in bytes.
	MaxTable = 64 << 20
)

// formatOf returns the lowest format that can describe the layers.
func formatOf(layers []Layer) string {
	for _, l := range layers {
		for _, f := range l.Files {
			if f.Executable {
				return formatExecutable
			}
		}
	}
	return Format
}
