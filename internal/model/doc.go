// Package model is the image format: it turns a model's files into layers and manifests of an OCI
// image, and checks an image's description when it is read.
//
//	model's files            layers (tars)           image
//	config.json  ---+
//	vocab.txt    ---+--->  one layer       --+
//	a.safetensors ------>  a layer each    --+-->  manifest, file table, hash layers
//	b.safetensors ------>                  --+
//
// [PlanLayers] divides the files into layers: a file of 16 MiB or more becomes its own layer. [DescribeImage] makes the
// manifests and the file table. [Resolve] reads and checks them. Package publish packs, copies and pulls images with
// these functions. The mirror, the swarm and the peers use the layers and their hashes. Nothing that comes from a
// registry is used before it has been checked.
//
// Format 1 is permanent. The same files and rules give the same layer digests in every version of Shoal, repository and
// region. A layer is an uncompressed tar in which each file's content begins at a multiple of 4096. The other bytes of
// the tar, its headers and padding, are called the skeleton. They follow from the files' paths and sizes alone. So a
// node stores only the files, and computes the skeleton when the tar is read. Each layer also has a BEP 52 pieces root,
// by which nodes verify it piece by piece.
//
// Format 1.1 adds executable files, whose mode is part of the skeleton. Only images with such files have it. [Rules] say
// which files are executable, and which share a layer.
package model
