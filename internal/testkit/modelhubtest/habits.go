package modelhubtest

import (
	"crypto/md5"
	"crypto/sha1"
	"fmt"
	"net/http"

	"github.com/shoal-project/shoal/internal/model/xethash"
	"github.com/shoal-project/shoal/internal/testkit/faults"
)

// Habits are the ways in which a server with Hugging Face's API can differ from it. The zero value has none.
type Habits struct {
	// Xet lists a large file with a Xet hash, too, as Hugging Face does.
	Xet bool
	// XetV2 lists a large file with a Xet hash, and without lfs (huggingface_hub, _commit_api.py).
	XetV2 bool
	// NoLFS lists a large file like any other.
	NoLFS bool
	// OID replaces git's hash in lists.
	OID ID
	// ETag makes the hub send all files itself, with this ETag and no other hash.
	ETag ID
	// NoSizes lists all sizes as 0. PointerSizes lists the size of a large file's pointer.
	NoSizes, PointerSizes bool
	// NoRanges and NoLength apply with ETag. NoLength leaves Content-Length out.
	NoRanges, NoLength bool
	// LacksRoute is "tree" or "revision" for a server that does not know that request.
	LacksRoute string
	// NotRecursive lists no files in folders.
	NotRecursive bool
	// RefusesExpand answers 404 to the parameter expand of a revision (huggingface_hub, issue 2974).
	RefusesExpand bool
	// MasksHashes lists asterisks for the sha256 of a file that the caller may not read, as Hugging Face does.
	MasksHashes bool
	// NamedCommit is the commit that each revision is said to be.
	NamedCommit string
}

// File is what an ID is made of.
type File struct {
	Commit, Path string
	entry
}

// ID returns an oid or an ETag.
type ID func(File) string

// GitID is git's hash of a small file, and of the pointer of a large one.
func GitID(f File) string {
	if isLarge(f.Path) {
		return gitHash(f.Commit, "blob", f.pointer())
	}
	return gitHash(f.Commit, "blob", f.content)
}

// HubID is the ETag of Hugging Face: the sha256 of a large file, and git's hash of a small one.
func HubID(f File) string {
	if isLarge(f.Path) {
		return f.sha256
	}
	return GitID(f)
}

// SHA256ID is the sha256 of the content.
func SHA256ID(f File) string { return f.sha256 }

// SHA1ID is the SHA-1 of the content.
func SHA1ID(f File) string { return fmt.Sprintf("%x", sha1.Sum(f.content)) }

// MD5ID is the MD5 of the content.
func MD5ID(f File) string { return fmt.Sprintf("%x", md5.Sum(f.content)) }

// OpaqueID returns IDs that only look like hashes of the content.
func OpaqueID(digits int) ID {
	return func(f File) string { return hexSHA256([]byte(f.changed + f.Path))[:digits] }
}

// pointer returns what git has of a large file (git-lfs/docs/spec.md).
func (e entry) pointer() []byte {
	return fmt.Appendf(nil, "version https://git-lfs.github.com/spec/v1\noid sha256:%s\nsize %d\n", e.sha256, e.size)
}

// xetHash is a true one: make test-thirdparty compares it with that of hf_xet.
func (e entry) xetHash() string {
	var h xethash.Hash
	_, _ = h.Write(e.content) // never fails
	return fmt.Sprintf("%x", h.Sum(nil))
}

// treeEntry lists a file.
func (s *Server) treeEntry(commit, path string, e entry) map[string]any {
	habits, f := s.cfg.Habits, File{commit, path, e}
	item := map[string]any{"type": "file", "oid": GitID(f), "size": e.size, "path": path}
	switch {
	case !isLarge(path):
	case habits.XetV2: // the format of its pointer is not published
		item["xetHash"], item["oid"] = e.xetHash(), OpaqueID(len(commit))(f)
	case habits.PointerSizes:
		item["size"] = len(e.pointer())
	case !habits.NoLFS:
		item["lfs"] = map[string]any{"oid": e.sha256, "size": e.size, "pointerSize": len(e.pointer())}
	}
	if habits.Xet && isLarge(path) {
		item["xetHash"] = e.xetHash()
	}
	if habits.OID != nil {
		item["oid"] = habits.OID(f)
	}
	if habits.NoSizes {
		item["size"] = 0
	}
	return item
}

// sendDirectly sends a file without a redirect.
func (s *Server) sendDirectly(w *faults.Writer, r *http.Request, req request, e entry) {
	habits := s.cfg.Habits
	etag := `"` + habits.ETag(File{req.commit, req.file, e}) + `"`
	if habits.NoRanges {
		r.Header.Del("Range")
	}
	if !habits.NoLength {
		s.sendFile(w, r, req.file, e, etag)
		return
	}
	w.Counter = s.counter(req.file)
	w.Header().Set("ETag", etag)
	w.Header().Set("Transfer-Encoding", "chunked")
	if r.Method != http.MethodHead {
		_, _ = w.Write(e.content) // it fails only if the client has hung up
	}
}

// OtherServers returns habits with which huggingface_hub 2.10 or 0.36 downloads a model, by name.
// make test-thirdparty checks that.
func OtherServers() map[string]Habits {
	return map[string]Habits{
		"Xet V2":                       {XetV2: true},
		"Xet V2 without a tree":        {XetV2: true, LacksRoute: "tree"},
		"CSGHub":                       {NoLFS: true, ETag: GitID, NoRanges: true},
		"no expand":                    {RefusesExpand: true},
		"no tree":                      {LacksRoute: "tree"},
		"no tree, no redirects":        {LacksRoute: "tree", ETag: HubID},
		"no sizes, no lengths":         {NoSizes: true, NoLFS: true, ETag: HubID, NoLength: true},
		"no files in folders":          {NotRecursive: true},
		"no lfs":                       {NoLFS: true},
		"no sizes":                     {NoSizes: true, NoLFS: true},
		"sizes of pointers":            {PointerSizes: true},
		"sha256 as oid":                {NoLFS: true, OID: SHA256ID, ETag: OpaqueID(16)},
		"SHA-1 as oid":                 {NoLFS: true, OID: SHA1ID, ETag: SHA1ID},
		"MD5 as ETag":                  {NoLFS: true, OID: OpaqueID(40), ETag: MD5ID},
		"sha256 only in X-Linked-Etag": {NoLFS: true, OID: OpaqueID(40)},
		"sha256 only in lfs":           {OID: OpaqueID(40), ETag: OpaqueID(40)},
		"no hashes":                    {NoLFS: true, OID: OpaqueID(40), ETag: OpaqueID(40)},
		"IDs that look like a sha256":  {NoLFS: true, OID: OpaqueID(64), ETag: OpaqueID(64)},
		"a short commit":               {NamedCommit: "main"},
	}
}
