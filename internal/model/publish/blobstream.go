package publish

import (
	"context"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"path/filepath"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/upload"
	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// blobStream implements upload.Stream for a blob of another repository.
type blobStream struct {
	from  *registry.Repository
	blobs blobOpener // reads from
	desc  ocispec.Descriptor
	state *blobState
	meter *flowmeter.Meter // may be nil
	at    int64
	sum   hash.Hash
	body  io.ReadCloser
}

// markAt returns the mark for a position of the blob. sum is the state of its hash, nil at byte 0.
func (s blobStream) markAt(at int64, sum []byte) *upload.Mark {
	open := func(ctx context.Context, caller readahead.Caller) (upload.Stream, error) {
		next := &blobStream{
			from: s.from, blobs: s.blobs, desc: s.desc, state: s.state, meter: s.meter,
			at: at, sum: s.desc.Digest.Algorithm().Hash(),
		}
		if at < 0 || at > s.desc.Size || at > 0 && unmarshalHash(next.sum, sum) != nil {
			return nil, &upload.DamagedError{Err: errors.New("the saved position does not fit the blob")}
		}
		s.meter.Begin(flowmeter.Reading)
		defer s.meter.End(flowmeter.Reading)
		var err error
		next.body, err = s.blobs.openFrom(ctx, s.desc, at, caller)
		return next, err
	}
	return &upload.Mark{At: at, Open: open, Save: s.state.saver(at, sum)}
}

func (s *blobStream) Fill(_ context.Context, buf []byte) (int, error) {
	s.meter.Begin(flowmeter.Reading)
	n, err := io.ReadFull(s.body, buf[:min(int64(len(buf)), s.desc.Size-s.at)])
	s.meter.End(flowmeter.Reading)
	s.meter.CountBytes(flowmeter.Reading, n)
	s.meter.Begin(flowmeter.Hashing)
	s.sum.Write(buf[:n])
	s.meter.End(flowmeter.Hashing)
	s.at += int64(n)
	return n, err
}

func (s *blobStream) Mark() (*upload.Mark, error) {
	sum, err := marshalHash(s.sum)
	return s.markAt(s.at, sum), err
}

func (s *blobStream) Finish() (digest.Digest, error) {
	got := digest.NewDigest(s.desc.Digest.Algorithm(), s.sum)
	if got != s.desc.Digest {
		return "", &upload.DamagedError{Err: fmt.Errorf("the %d bytes that %s serves are %s: it is damaged there; %s",
			s.at, s.from.Name(), got, s.from.RepairAdvice(s.desc.Digest))}
	}
	return got, nil
}

func (s *blobStream) Close() { s.body.Close() }

// blobState is the saved progress of a blob's upload.
type blobState struct {
	folder *stateFolder
	file   string // "" if nothing is saved
	saved  savedBlob
}

// savedBlob is what blobState saves. A damaged file does no harm: the digest of the whole blob is
// checked before the upload is committed, and if it is wrong, the blob is sent again.
type savedBlob struct {
	Version int `json:"version"`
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
	s := &blobState{folder: folder, file: filepath.Join(folder.dir, d.Algorithm().String()+"-"+d.Encoded()+".json")}
	if err := disk.ReadJSON(s.file, &s.saved); err != nil {
		s.saved = savedBlob{}
	}
	return s
}

// saver returns the upload.Mark.Save for a position, or nil if nothing is saved.
func (s *blobState) saver(at int64, sum []byte) func(location string) error {
	if s.file == "" {
		return nil
	}
	return func(location string) error {
		saved := savedBlob{Version: stateVersion, Location: location, At: at, Sum: sum}
		s.folder.noteSaved(disk.WriteJSONNoSync(s.file, saved, 0o644))
		return nil
	}
}

// forgetUpload deletes the saved progress.
func (s *blobState) forgetUpload() {
	if s.file != "" {
		os.Remove(s.file)
	}
}
