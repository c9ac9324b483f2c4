package publish

import (
	"context"
	"crypto/sha256"
	"encoding"
	"errors"
	"fmt"
	"hash"
	"io"
	"runtime"
	"slices"
	"sync/atomic"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/sha256lanes"
	"github.com/shoal-project/shoal/internal/traffic/flowmeter"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// layerStream reads the files of a layer from the source and returns the bytes of its tar, in
// order. It hashes them at the same time. Only one goroutine may use it.
type layerStream struct {
	source Source
	ahead  filesAhead
	files  []model.File
	layer  model.Layer // the SHA256 of a file is set after its last byte was read
	shared *streamCounts
	meter  *flowmeter.Meter // may be nil

	at     int64 // the next byte of the layer
	file   int   // the file whose headers or content come next
	sha256 hash.Hash
	pieces *model.PieceHasher
	sums   []digest.Digest // of the files before this one; positions share it

	skeleton []byte        // what is left of the headers before this file
	content  io.ReadCloser // the open file, or nil
	sum      *contentHash
}

// streamCounts is what the layerStreams of one Pack count together.
type streamCounts struct {
	read    atomic.Int64 // bytes
	filling atomic.Int64 // streams that are reading or hashing now
}

// newLayerStream returns a stream that begins at byte 0.
func newLayerStream(source Source, layer model.Layer, files []model.File, shared *streamCounts) *layerStream {
	s := &layerStream{source: source, files: files, layer: layer, shared: shared, sha256: sha256.New(), pieces: new(model.PieceHasher)}
	s.layer.Files = append([]model.TarFile(nil), layer.Files...)
	_, s.skeleton = s.layer.SkeletonBefore(0)
	s.ahead.source = source
	return s
}

// streamLayer returns a stream of layer i. Only the model's own source is read ahead: a copy nearby has no round trips
// to hide, and its nodes send few files at once.
func (p *packer) streamLayer(from Source, i int, caller readahead.Caller) *layerStream {
	s := newLayerStream(from, p.layers[i], p.groups[i], &p.streams)
	s.meter, s.ahead.caller = p.meter, caller
	if _, isNearby := from.(nearbyCopy); !isNearby && !isSequential(from) {
		s.ahead.left, s.ahead.shared = p.groups[i], &p.uploads.bytesAhead
	}
	return s
}

// fillBuffer reads the next bytes of the layer. It fills buf unless the layer ends.
func (s *layerStream) fillBuffer(ctx context.Context, buf []byte) (int, error) {
	s.shared.filling.Add(1)
	defer s.shared.filling.Add(-1)
	n := 0
	for n < len(buf) && s.at < s.layer.Size {
		if err := ctx.Err(); err != nil {
			return n, err
		}
		got, err := s.readNext(ctx, buf[n:])
		n += got
		s.at += int64(got)
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

// readNext reads and hashes headers or content of the current file. It may return 0 bytes
// without an error.
func (s *layerStream) readNext(ctx context.Context, buf []byte) (int, error) {
	if len(s.skeleton) > 0 {
		n := copy(buf, s.skeleton)
		s.skeleton = s.skeleton[n:]
		_ = writeSideBySide(buf[:n], s.sha256, s.pieces) // hashes never fail
		return n, s.finishFile(ctx, s.at+int64(n))
	}
	m := s.layer.Files[s.file]
	if err := s.openFile(ctx, s.at-m.Offset); err != nil {
		return 0, err
	}
	s.meter.Begin(flowmeter.Reading)
	n, err := s.content.Read(buf[:min(int64(len(buf)), m.Offset+m.Size-s.at)])
	s.meter.End(flowmeter.Reading)
	s.meter.CountBytes(flowmeter.Reading, n)
	s.shared.read.Add(int64(n))
	s.meter.Begin(flowmeter.Hashing)
	hashes := s.contentHashes(runtime.GOMAXPROCS(0), sha256lanes.HasTwins())
	_ = writeSideBySide(buf[:n], hashes...) // as above
	s.meter.End(flowmeter.Hashing)
	switch {
	case err == io.EOF && s.at+int64(n) < m.Offset+m.Size:
		return n, fmt.Errorf("file %q ended after %d of %d bytes: it changed while it was packed", m.Path, s.at+int64(n)-m.Offset, m.Size)
	case err != nil && err != io.EOF:
		return n, fmt.Errorf("read %q: %w", m.Path, err)
	}
	return n, s.finishFile(ctx, s.at+int64(n))
}

// cpusOfStream is how many CPUs a layer can keep busy: three hash it, and one sends it.
const cpusOfStream = 4

// contentHashes returns the hashes for the content of the current file. Twins need far less CPU time than two hashes,
// but longer than one. So they would slow a large file down on a machine that has a CPU for each hash.
func (s *layerStream) contentHashes(cpus int, hasTwins bool) []io.Writer {
	if cpus >= cpusOfStream*int(s.shared.filling.Load()) || !hasTwins {
		return []io.Writer{s.sha256, s.pieces, s.sum}
	}
	// The pieces are hashed while the bytes are in this CPU's cache. Waking another CPU would only cost time.
	own := io.MultiWriter(twinHashes{s.sha256, s.sum.sha256}, s.pieces)
	if s.sum.other == nil {
		return []io.Writer{own}
	}
	return []io.Writer{s.sum.other, own}
}

func (s *layerStream) openFile(ctx context.Context, offset int64) error {
	if s.content != nil {
		return nil
	}
	f := s.files[s.file]
	s.meter.Begin(flowmeter.Reading)
	defer s.meter.End(flowmeter.Reading)
	content, err := s.ahead.open(ctx, f.Path, offset)
	if err != nil {
		return fmt.Errorf("open %q: %w", f.Path, err)
	}
	s.content = content
	if s.sum == nil {
		s.sum = newContentHash(f.Checksum, f.Size)
	}
	return nil
}

// finishFile closes the current file if `at` is the end of its content. Before that, it tries to
// read one more byte, so that the source notices if the file has changed. An empty file ends where
// its headers end.
func (s *layerStream) finishFile(ctx context.Context, at int64) error {
	if s.file == len(s.layer.Files) || len(s.skeleton) > 0 {
		return nil
	}
	m := &s.layer.Files[s.file]
	if at != m.Offset+m.Size {
		return nil
	}
	if err := s.openFile(ctx, m.Size); err != nil {
		return err
	}
	n, err := io.ReadFull(s.content, make([]byte, 1))
	s.shared.read.Add(int64(n))
	if n > 0 {
		return fmt.Errorf("file %q has more than the %d bytes listed: it changed while it was packed", m.Path, m.Size)
	}
	if !errors.Is(err, io.EOF) {
		return fmt.Errorf("read %q: %w", m.Path, err)
	}
	closeErr := s.content.Close()
	s.content = nil
	if closeErr != nil {
		return fmt.Errorf("close %q: %w", m.Path, closeErr)
	}
	if m.SHA256, err = s.sum.verifyChecksum(); err != nil {
		return s.explainChecksum(err, m.Path)
	}
	s.sum, s.sums = nil, append(s.sums, m.SHA256)
	s.file++
	_, s.skeleton = s.layer.SkeletonBefore(s.file)
	return nil
}

// explainChecksum adds the source and the path to a *ChecksumError.
func (s *layerStream) explainChecksum(err error, path string) error {
	wrong, ok := errors.AsType[*ChecksumError](err)
	if !ok {
		return fmt.Errorf("file %q: %w", path, err)
	}
	wrong.Path = path
	if name, ok := s.source.(fmt.Stringer); ok {
		wrong.Source = name.String()
	}
	return wrong
}

// close closes the open files.
func (s *layerStream) close() {
	s.ahead.close()
	if s.content != nil {
		s.content.Close()
	}
}

// describeLayer returns the layer with all its digests, and its hash layer. It is called after the
// last byte was read.
func (s *layerStream) describeLayer() (model.Layer, model.HashLayer) {
	hashes, root := s.pieces.Sum()
	wire, _ := hashes.MarshalBinary() // never fails
	s.layer.Root = root
	s.layer.Digest = digest.NewDigest(digest.SHA256, s.sha256)
	s.layer.Hashes = digest.FromBytes(wire)
	return s.layer, hashes
}

// position is the state of a layerStream at a multiple of model.HashLayerPiece. It can be saved.
type position struct {
	At    int64  `json:"at"`
	Layer []byte `json:"layer"` // state of the layer's sha256 at byte At
	File  int    `json:"member"`
	// Content and Checksum are the states of the hashes of the current file, if At is in its
	// content.
	Content  []byte `json:"content,omitempty"`
	Checksum []byte `json:"checksum,omitempty"`
	// Sums are the sha256 of the files that are complete.
	Sums []digest.Digest `json:"sums"`

	hashes model.HashLayer // up to At; in a separate file, because there are many
}

// savePosition returns the current position. It returns nil if the position is not a multiple of model.HashLayerPiece,
// which happens only at the end of the layer.
func (s *layerStream) savePosition() (*position, error) {
	hashes, at, ok := s.pieces.State()
	if !ok || at != s.at {
		return nil, nil
	}
	p := &position{At: at, File: s.file, Sums: slices.Clip(s.sums), hashes: slices.Clip(hashes)}
	var err error
	if p.Layer, err = marshalHash(s.sha256); err != nil {
		return nil, err
	}
	if s.sum == nil {
		return p, nil
	}
	if p.Content, err = marshalHash(s.sum.sha256); err != nil || s.sum.other == nil {
		return p, err
	}
	p.Checksum, err = marshalHash(s.sum.other)
	return p, err
}

// resumeAt moves a new stream to a saved position. If it returns an error, the stream cannot be
// used.
func (s *layerStream) resumeAt(p *position) error {
	if p.At < 0 || p.At > s.layer.Size || p.At%model.HashLayerPiece != 0 || int64(len(p.hashes)) != p.At/model.HashLayerPiece ||
		p.File < 0 || p.File > len(s.layer.Files) || len(p.Sums) != p.File {
		return errors.New("the position does not fit the layer")
	}
	if err := unmarshalHash(s.sha256, p.Layer); err != nil {
		return err
	}
	s.pieces = model.ResumePieceHasher(p.hashes, p.At)
	s.at, s.file, s.sums = p.At, p.File, slices.Clip(p.Sums)
	for i, sum := range p.Sums {
		s.layer.Files[i].SHA256 = sum
	}
	start, skeleton := s.layer.SkeletonBefore(s.file)
	if s.at < start {
		return errors.New("the position does not fit the layer")
	}
	s.skeleton = skeleton[min(s.at-start, int64(len(skeleton))):]
	if inside := s.at > start+int64(len(skeleton)); inside != (p.Content != nil) {
		return errors.New("the position does not fit the layer")
	}
	if p.Content == nil {
		return nil
	}
	f := s.files[s.file]
	s.sum = newContentHash(f.Checksum, f.Size)
	if err := unmarshalHash(s.sum.sha256, p.Content); err != nil || s.sum.other == nil {
		return err
	}
	return unmarshalHash(s.sum.other, p.Checksum)
}

func marshalHash(h hash.Hash) ([]byte, error) {
	m, ok := h.(encoding.BinaryMarshaler)
	if !ok {
		return nil, fmt.Errorf("hash %T cannot be saved", h)
	}
	return m.MarshalBinary()
}

func unmarshalHash(h hash.Hash, state []byte) error {
	m, ok := h.(encoding.BinaryUnmarshaler)
	if !ok {
		return fmt.Errorf("hash %T cannot be restored", h)
	}
	return m.UnmarshalBinary(state)
}
