package bucket

import (
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
)

// This file recognizes objects whose bytes are not those of the file that users see: links, and
// compressed objects. The sources of all stores call it, and the listing refuses them. Following or
// unpacking them would change the digests of existing images (ADR 14).

// NotFileError says what an object is, and how to get the file.
type NotFileError string

// NotFileError implements error.
func (e NotFileError) Error() string { return string(e) }

// ErrLink is the Error for a link.
const ErrLink NotFileError = "it is a symbolic link (upload a copy of its target, " +
	"or mount the bucket and pack that folder)"

// compressions has the endings of the names under which users expect the compressed bytes.
var compressions = map[string][]string{
	"gzip": {".gz", ".tgz"}, "br": {".br"}, "zstd": {".zst"}, "compress": {".z"}, "deflate": nil,
}

// CheckObject returns an Error or nil. encodings is the object's Content-Encoding.
func CheckObject(key, encodings string, metadata map[string]string) error {
	ending := strings.ToLower(path.Ext(key))
	if ending == ".rclonelink" {
		return ErrLink
	}
	for name, value := range metadata {
		if marksLink(strings.ToLower(name), value) {
			return ErrLink
		}
	}
	for encoding := range strings.SplitSeq(strings.ToLower(encodings), ",") {
		encoding = strings.TrimPrefix(strings.TrimSpace(encoding), "x-")
		if endings, known := compressions[encoding]; known && !slices.Contains(endings, ending) {
			return NotFileError("it has Content-Encoding " + encoding + " (upload it without compression)")
		}
	}
	return nil
}

// CheckHeader is Check for the answer to HEAD, which has metadata such as X-Amz-Meta-Mode.
func CheckHeader(key string, header http.Header) error {
	metadata := map[string]string{}
	for field := range header {
		if _, name, ok := strings.Cut(field, "-Meta-"); ok {
			metadata[name] = header.Get(field)
		}
	}
	encodings := slices.Concat(header["Content-Encoding"], header["X-Goog-Stored-Content-Encoding"])
	return CheckObject(key, strings.Join(encodings, ","), metadata)
}

// marksLink knows the marks of every store, because copies between stores keep the metadata.
func marksLink(name, value string) bool {
	switch name {
	case "gcsfuse_symlink_target", "--symlink-target": // gcsfuse; GeeseFS
		return true
	case "goog-reserved-file-is-symlink", "is_symlink": // gcsfuse and gcloud; AzCopy and BlobFuse
		return strings.EqualFold(value, "true")
	case "mode", "file-permissions": // st_mode: decimal from s3fs and ossfs, octal from FSx
		const link, permissions = 0o120000, 0o7777
		decimal, _ := strconv.ParseUint(value, 10, 32)
		octal, _ := strconv.ParseUint(value, 8, 32)
		return decimal&^permissions == link && value[0] != '0' || octal&^permissions == link
	}
	return false
}
