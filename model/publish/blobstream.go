package publish

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"path/filepath"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/registry"
)

// blobChunk is a part of a blob, and the state of the blob's hash after it.
type blobChunk struct {
	buf   []byte
	start int64
	sum   []byte
}

// blobStream reads a blob from its first to its last byte and hashes it. Only one goroutine may use
// it.
type blobStream struct {
	from *registry.Repository
	desc ocispec.Descriptor
	at   int64
	sum  hash.Hash
	body io.ReadCloser // nil until the first read
}

// newBlobStream returns a stream that begins at byte 0.
func newBlobStream(from *registry.Repository, desc ocispec.Descriptor) *blobStream {
	return &blobStream{from: from, desc: desc, sum: desc.Digest.Algorithm().Hash()}
}

// readChunk reads the next bytes. It fills buf unless the blob ends. ok is false if nothing was
// left. The ctx of the first call also applies to the later ones.
func (s *blobStream) readChunk(ctx context.Context, buf []byte) (blobChunk, bool, error) {
	if s.at == s.desc.Size {
		return blobChunk{}, false, nil
	}
	if s.body == nil {
		var err error
		if s.body, err = s.from.OpenRange(ctx, s.desc, s.at, s.desc.Size-s.at); err != nil {
			return blobChunk{}, false, err
		}
	}
	c := blobChunk{buf: buf[:min(int64(len(buf)), s.desc.Size-s.at)], start: s.at}
	if _, err := io.ReadFull(s.body, c.buf); err != nil {
		return c, false, err
	}
	s.sum.Write(c.buf)
	s.at += int64(len(c.buf))
	var err error
	c.sum, err = marshalHash(s.sum)
	return c, true, err
}

// resumeAt moves a new stream to a saved position.
func (s *blobStream) resumeAt(saved savedBlob) error {
	if saved.At < 0 || saved.At > s.desc.Size {
		return errors.New("the position does not fit the blob")
	}
	s.at = saved.At
	return unmarshalHash(s.sum, saved.Sum)
}

// verifyDigest compares the digest, after all bytes were read.
func (s *blobStream) verifyDigest() error {
	if got := digest.NewDigest(s.desc.Digest.Algorithm(), s.sum); got != s.desc.Digest {
		return fmt.Errorf("the %d bytes that %s serves are %s: it is damaged there, push the image again", s.at, s.from.Name(), got)
	}
	return nil
}

// close ends the request.
func (s *blobStream) close() {
	if s.body != nil {
		s.body.Close()
	}
}

// blobState is the saved progress of a blob's upload.
type blobState struct {
	file  string // "" if nothing is saved
	saved savedBlob
}

// savedBlob is what blobState saves. A damaged file does no harm: the digest of the whole blob is
// checked before the upload is committed, and if it is wrong, the blob is sent again.
type savedBlob struct {
	// Location identifies the upload, which continues at byte At.
	Location string `json:"location"`
	At       int64  `json:"at"`
	// Sum is the state of the blob's hash at byte At.
	Sum []byte `json:"sum"`
}

// openBlobState reads the saved progress of the upload of d, if there is any.
func openBlobState(folder *stateFolder, d digest.Digest) *blobState {
	if folder.dir == "" {
		return &blobState{}
	}
	s := &blobState{file: filepath.Join(folder.dir, d.Algorithm().String()+"-"+d.Encoded()+".json")}
	raw, err := os.ReadFile(s.file)
	if err != nil || json.Unmarshal(raw, &s.saved) != nil {
		s.saved = savedBlob{}
	}
	return s
}

// saveProgress records that the registry has the blob up to saved.At.
func (s *blobState) saveProgress(saved savedBlob) error {
	if s.file == "" {
		return nil
	}
	raw, err := json.Marshal(saved)
	if err != nil {
		return err
	}
	return disk.WriteFileNoSync(s.file, raw, 0o644)
}

// forgetUpload deletes the saved progress.
func (s *blobState) forgetUpload() {
	if s.file != "" {
		os.Remove(s.file)
	}
}
