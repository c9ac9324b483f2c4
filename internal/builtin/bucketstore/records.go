package bucketstore

import (
	"context"
	"encoding/json"
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"
)

// A store can omit a key from every list, so no list proves that something is unused. Records do
// (ADR 41). An item is recorded before it is written, and forgotten after it is deleted. So a
// record may name too much, but never too little.

// blobRecord says who uses a blob. It counts only within its epoch.
type blobRecord struct {
	Epoch string `json:"epoch"`
	// Links are the folders of the links that were created in this epoch.
	Links []string `json:"links,omitempty"`
	// Complete means that there are no other links, because the blob was created in this epoch.
	Complete bool `json:"complete,omitempty"`
}

// readBlobRecord returns the zero value unless the blob has a valid record of this epoch.
func (b *Bucket) readBlobRecord(ctx context.Context, d digest.Digest) (blobRecord, error) {
	raw, err := b.GetContent(ctx, inBlob(d, recordFile))
	if err != nil {
		return blobRecord{}, unlessMissing(err)
	}
	var r blobRecord
	if json.Unmarshal(raw, &r) != nil || r.Epoch != b.epoch {
		return blobRecord{}, nil
	}
	return r, nil
}

func (b *Bucket) writeBlobRecord(ctx context.Context, d digest.Digest, r blobRecord) error {
	raw, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return b.Driver.PutContent(ctx, inBlob(d, recordFile), raw)
}

// record has to succeed before a file is written.
func (b *Bucket) record(ctx context.Context, name string) error {
	switch it := parseItem(name); it.kind {
	case blobKind, layerKind:
		return b.recordInBlob(ctx, it)
	case manifestKind:
		if err := b.Remember(ctx, it.repository, Contents{Manifests: []digest.Digest{it.digest}}); err != nil {
			return err
		}
		return b.recordInBlob(ctx, it)
	case tagKind:
		return b.Remember(ctx, it.repository, Contents{Tags: []string{it.tag}})
	case uploadKind:
		return b.Driver.PutContent(ctx, it.folder+"/"+recordFile, []byte(b.epoch))
	}
	return nil
}

// recordInBlob records a blob, or a link to it.
func (b *Bucket) recordInBlob(ctx context.Context, it item) error {
	unlock, err := b.blobLocks.Lock(ctx, it.digest)
	if err != nil {
		return err
	}
	defer unlock()
	r, err := b.readBlobRecord(ctx, it.digest)
	if err != nil {
		return err
	}
	isFirst := r.Epoch == ""
	addsLink := it.kind != blobKind && !slices.Contains(r.Links, it.folder)
	if !isFirst && !addsLink {
		return nil
	}
	if isFirst {
		r.Epoch = b.epoch
		if r.Complete, err = b.lacks(ctx, inBlob(it.digest, dataFile)); err != nil {
			return err
		}
	}
	if addsLink {
		isNew, err := b.lacks(ctx, it.file)
		if err != nil {
			return err
		}
		if isNew {
			r.Links = append(r.Links, it.folder)
		} else { // even a new blob has older links if it replaces a lost one
			r.Complete = false
		}
	}
	return b.writeBlobRecord(ctx, it.digest, r)
}

// Evidence is what the records say about a blob, link or upload.
type Evidence int

const (
	// Unrecorded means that a writer without records may have used it.
	Unrecorded Evidence = iota
	// Linked means that a repository has a link to the blob.
	Linked
	// Recorded means that a blob has no link. For a link or an upload, it means that Contents has
	// all tags that can need it.
	Recorded
)

// Evidence reads the records about the blob, link or upload in a folder. It uses no list. The
// caller keeps all writers out until it has acted on the result.
func (b *Bucket) Evidence(ctx context.Context, folder string) (Evidence, error) {
	it := parseItem(folder)
	var isRecorded bool
	switch it.kind {
	case blobKind:
		r, err := b.readBlobRecord(ctx, it.digest)
		if err != nil {
			return Unrecorded, err
		}
		for _, link := range r.Links {
			if isGone, err := b.lacks(ctx, link+"/link"); !isGone {
				return Linked, err
			}
		}
		isRecorded = r.Complete
	case layerKind, manifestKind:
		r, err := b.readBlobRecord(ctx, it.digest)
		if err != nil {
			return Unrecorded, err
		}
		isRecorded = slices.Contains(r.Links, it.folder)
	case uploadKind:
		epoch, err := b.GetContent(ctx, it.folder+"/"+recordFile)
		if unlessMissing(err) != nil {
			return Unrecorded, err
		}
		isRecorded = string(epoch) == b.epoch
	default:
		return Unrecorded, nil
	}
	if isRecorded {
		return Recorded, nil
	}
	if isGone, err := b.lacks(ctx, it.file); !isGone {
		return Unrecorded, err
	}
	return Recorded, nil // nothing can need what a deletion has left in the folder
}

// RecordedLinks returns the folders of the links to a blob that were created in this epoch. They
// need not exist any more.
func (b *Bucket) RecordedLinks(ctx context.Context, d digest.Digest) ([]string, error) {
	r, err := b.readBlobRecord(ctx, d)
	return r.Links, err
}

// Unlink deletes links, in any order, and removes them from the records of their blobs. links has
// the digests by the links' folders. The caller keeps all writers out.
func (b *Bucket) Unlink(ctx context.Context, links map[string]digest.Digest) error {
	var files []string
	for folder := range links {
		files = append(files, folder+"/link")
	}
	if err := b.DeleteFiles(ctx, files...); err != nil {
		return err
	}
	for _, folder := range slices.Sorted(maps.Keys(links)) {
		r, err := b.readBlobRecord(ctx, links[folder])
		if err != nil {
			return err
		}
		if goesWithBlob := len(r.Links) <= 1; goesWithBlob {
			continue
		}
		r.Links = without(r.Links, []string{folder})
		if err := b.writeBlobRecord(ctx, links[folder], r); err != nil {
			return err
		}
	}
	return nil
}
