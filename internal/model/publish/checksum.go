package publish

import (
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"hash/crc64"
	"io"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/xethash"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// ChecksumError means that the content of a file does not match the checksum that the source reported. The file was
// damaged in transit or in the source.
type ChecksumError struct {
	// Source names the source, if it has a name. Path is the file.
	Source, Path string
	// Scheme is the kind of checksum. Want is the source's checksum, Got that of the content.
	Scheme, Want, Got string
}

// Error implements error.
func (e *ChecksumError) Error() string {
	from := ""
	if e.Source != "" {
		from = " of " + e.Source
	}
	return fmt.Sprintf("file %q%s: its %s is %s, the source promised %s: pack it again, and if this comes back, the file is damaged at its source", e.Path, from, e.Scheme, e.Got, e.Want)
}

// contentHash hashes the content of a file while it is read, and compares it with the source's
// checksum. It always computes the sha256, because the file table needs it.
type contentHash struct {
	sha256 hash.Hash
	other  hash.Hash // nil if the source's checksum is a sha256, or of an unknown kind
	scheme string
	want   string
	size   int64
}

// newContentHash returns a contentHash for a file of size bytes. checksum is as in model.File.
func newContentHash(checksum string, size int64) *contentHash {
	c := &contentHash{sha256: sha256.New(), size: size}
	c.scheme, c.want, _ = strings.Cut(checksum, ":")
	switch c.scheme {
	case "crc64-ecma":
		c.other = crc64.New(crc64.MakeTable(crc64.ECMA))
	case "crc64-nvme":
		c.other = crc64.New(crc64.MakeTable(0x9a6c9329ac4bc9b5)) // the reversed polynomial of the NVM Express specification
	case "crc32":
		c.other = crc32.NewIEEE()
	case "crc32c":
		c.other = crc32.New(crc32.MakeTable(crc32.Castagnoli))
	case "md5":
		c.other = md5.New()
	case "sha1":
		c.other = sha1.New()
	case "xet":
		c.other = new(xethash.Hash)
	case "git-blob":
		c.other = clientcache.NewBlobHash(c.want, size)
	}
	return c
}

func (c *contentHash) Write(p []byte) (int, error) {
	if c.other == nil {
		return c.sha256.Write(p)
	}
	return len(p), writeSideBySide(p, c.sha256, c.other)
}

// verifyChecksum returns the sha256 of the content. If the source's checksum does not match, the error is a
// *ChecksumError without Source and Path.
func (c *contentHash) verifyChecksum() (digest.Digest, error) {
	sum := digest.NewDigest(digest.SHA256, c.sha256)
	got := ""
	switch h := c.other.(type) {
	case hash.Hash64:
		got = fmt.Sprint(h.Sum64())
	case nil:
		if c.scheme != "sha256" {
			return sum, nil
		}
		got = sum.Encoded()
	default:
		got = hex.EncodeToString(h.Sum(nil))
	}
	if !strings.EqualFold(got, c.want) && !c.namesSHA256(sum) {
		return sum, &ChecksumError{Scheme: c.scheme, Want: c.want, Got: got}
	}
	return sum, nil
}

// namesSHA256 reports whether the checksum stands for a sha256, although its kind is another. CSGHub gives
// git's hash of a large file's pointer where Hugging Face has that of a small file, and the sha256 as
// X-Xet-Hash (OpenCSGs/csghub-server, HeadSDKDownload).
func (c *contentHash) namesSHA256(sum digest.Digest) bool {
	isOfPointer := c.scheme == "git-blob" && c.want == clientcache.PointerHash(c.want, sum.Encoded(), c.size)
	return isOfPointer || c.want == sum.Encoded()
}

// VerifyFile reads the content of f, and returns its sha256. The error may be a *ChecksumError without Source.
func VerifyFile(f model.File, content io.Reader) (digest.Digest, error) {
	h := newContentHash(f.Checksum, f.Size)
	if _, err := io.CopyN(h, content, f.Size); err != nil {
		return "", err
	}
	sum, err := h.verifyChecksum()
	if wrong, ok := errors.AsType[*ChecksumError](err); ok {
		wrong.Path = f.Path
	}
	return sum, err
}

// sameContent reports whether a file of the source is certainly the same as a file in an image.
func sameContent(f model.File, m model.TarFile) bool {
	if f.Path != m.Path || f.Size != m.Size || f.Executable != m.Executable || f.Checksum == "" || f.CheckOnly {
		return false
	}
	return f.Checksum == m.SHA256.String() || f.Checksum == m.SourceChecksum
}
