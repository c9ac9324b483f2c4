package bucketstore

import (
	"path"
	"regexp"

	"github.com/opencontainers/go-digest"
)

// Names in distribution's layout. An upload exists as long as its startFile.
const (
	imagesDir           = "/docker"
	blobsDir            = "/docker/registry/v2/blobs/"
	repositoriesDir     = "/docker/registry/v2/repositories/"
	inUploads           = "/_uploads/"
	dataFile, startFile = "data", "startedat"
)

// recordFile is in the folders of blobs and uploads. A repository has it in recordDir.
const recordFile, recordDir = "record", "_shoal"

type kind int

const (
	otherKind kind = iota
	blobKind
	layerKind    // the link of a blob in a repository
	manifestKind // the same for a manifest
	tagKind
	uploadKind
)

// item is something that distribution stores in a folder of its own.
type item struct {
	kind kind
	// The item exists as long as file, which is below folder.
	folder, file string
	repository   string // "" for a blob
	tag          string
	digest       digest.Digest // of a blob or link
}

const (
	// No part of a repository's name begins with an underscore, but a tag may be called _layers.
	inRepository = repositoriesDir + `(?P<repository>[^_/][^/]*(?:/[^_/][^/]*)*)/`
	algorithm    = `(?P<algorithm>sha\d+)/`
	encoded      = `(?P<encoded>[0-9a-f]{64,})`
)

type itemPattern struct {
	kind    kind
	file    string
	pattern *regexp.Regexp
}

func newPattern(k kind, folder, file string) itemPattern {
	return itemPattern{k, file, regexp.MustCompile(`^(?P<folder>` + folder + `)(?:/` + file + `)?$`)}
}

var itemPatterns = []itemPattern{
	newPattern(blobKind, blobsDir+algorithm+`[0-9a-f]{2}/`+encoded, dataFile),
	newPattern(layerKind, inRepository+`_layers/`+algorithm+encoded, "link"),
	newPattern(manifestKind, inRepository+`_manifests/revisions/`+algorithm+encoded, "link"),
	newPattern(tagKind, inRepository+`_manifests/tags/(?P<tag>[^/]+)`, "current/link"),
	newPattern(uploadKind, inRepository+`_uploads/[^/]+`, startFile),
}

// parseItem returns the item that has name as its folder or file. For other names it is zero.
func parseItem(name string) item {
	for _, p := range itemPatterns {
		match := p.pattern.FindStringSubmatch(name)
		if match == nil {
			continue
		}
		part := map[string]string{}
		for i, key := range p.pattern.SubexpNames() {
			part[key] = match[i]
		}
		found := item{
			kind: p.kind, folder: part["folder"], file: part["folder"] + "/" + p.file,
			repository: part["repository"], tag: part["tag"],
		}
		if part["encoded"] != "" {
			found.digest = digest.Digest(part["algorithm"] + ":" + part["encoded"])
		}
		return found
	}
	return item{}
}

// inBlob returns a file in the folder of a blob.
func inBlob(d digest.Digest, file string) string {
	return path.Join(blobsDir, string(d.Algorithm()), d.Encoded()[:2], d.Encoded(), file)
}
