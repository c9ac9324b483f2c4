package clientcache

import (
	"crypto/sha1"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
)

// Checksum has the hashes of one file, in hex.
type Checksum struct {
	// SHA256 is that of the content.
	SHA256 string `json:"sha256"`
	// GitBlob is git's hash of the content, if the source has listed one. Hugging Face lists none for a
	// file in its storage for large files (LFS).
	GitBlob string `json:"gitBlob,omitempty"`
}

// NewBlobHash returns the hash by which git names a file of size bytes. like is any commit or other hash
// of the same repository: its length tells whether that uses SHA-1 or SHA-256.
func NewBlobHash(like string, size int64) hash.Hash {
	h := sha1.New()
	if len(like) == 2*sha256.Size {
		h = sha256.New()
	}
	fmt.Fprintf(h, "blob %d\x00", size) // git hashes this header before the content
	return h
}

// Listing is the list of a commit's files in the format of huggingface_hub (_tree_cache.py). Without it, that
// client asks the hub about a commit even when it is offline. The endpoint of a Pod reads its checksums.
type Listing struct {
	Files   map[string]Listed `json:"files"`
	Version int               `json:"format_version"`
}

// Listed is a file in a Listing. Both hashes are "" if the node has not known them.
type Listed struct {
	Size int64 `json:"size"`
	// BlobID is git's hash. For a file with a SHA256, git has only its Pointer.
	BlobID  string `json:"blob_id"`
	SHA256  string `json:"lfs_sha256,omitempty"`
	LFSSize *int64 `json:"lfs_size,omitempty"`
}

// Pointer returns the text that stands for a large file in git, by the specification of Git LFS.
func (f Listed) Pointer() string {
	return fmt.Sprintf("version https://git-lfs.github.com/spec/v1\noid sha256:%s\nsize %d\n", f.SHA256, f.Size)
}

// PointerHash returns git's hash of the Pointer of a file. like is as for NewBlobHash. sum is the file's sha256 in hex.
func PointerHash(like, sum string, size int64) string {
	pointer := Listed{SHA256: sum, Size: size}.Pointer()
	h := NewBlobHash(like, int64(len(pointer)))
	h.Write([]byte(pointer))
	return fmt.Sprintf("%x", h.Sum(nil))
}

// ParseListing reads the file at Hub.Listing.
func ParseListing(text []byte) (Listing, error) {
	var l Listing
	if err := json.Unmarshal(text, &l); err != nil {
		return Listing{}, err
	}
	if l.Version != 1 {
		return Listing{}, errors.New("its format is unknown")
	}
	return l, nil
}

// listing returns the text of a Listing. ModelScope has a sha256 for every file.
func (c Cache) listing(hub Hub, files []File) string {
	l := Listing{Files: map[string]Listed{}, Version: 1}
	for _, f := range files {
		entry := Listed{Size: f.Size}
		switch sum := c.Checksums[f.Path]; {
		case f.IsDir:
			continue
		case sum.GitBlob != "" && hub == HuggingFace:
			entry.BlobID = sum.GitBlob
		case sum.SHA256 != "":
			entry.SHA256, entry.LFSSize = sum.SHA256, &f.Size
			entry.BlobID = PointerHash(c.Commit, sum.SHA256, f.Size)
		}
		l.Files[f.Path] = entry
	}
	raw, _ := json.Marshal(l) // strings and numbers cannot fail
	return string(raw)
}
