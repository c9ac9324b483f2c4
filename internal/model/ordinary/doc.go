// Package ordinary describes and unpacks images that Shoal did not pack: images built by Docker or
// BuildKit, ModelPack images (modctl), KitOps kits, images of Docker Model Runner and Ollama, and
// files pushed with oras.
//
// A peer uses this package for models that model.Resolve does not accept. publish.Pull uses it for all ordinary images.
// These images have no pieces root, so their bytes are verified by the sha256 of whole layers.
//
// Images are not trusted. Nothing is written outside the target folder, and the size, the number of
// files and the memory that unpacking takes are limited.
package ordinary
