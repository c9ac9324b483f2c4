package publish

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/shoal-project/shoal/model"
)

// packLayer makes sure that the registry has layer i, and returns its description. It tries the
// cheapest way first:
//
//  1. The repository has a layer with the same checksums: nothing is read or sent.
//  2. An interrupted Pack has uploaded it: nothing is read or sent.
//  3. The repository has a layer with the same paths and sizes: the files are read and compared.
//  4. The layer is read and sent.
func (p *packer) packLayer(ctx context.Context, i int) (model.Layer, error) {
	if old, ok, err := p.inRepository.findSame(ctx, p.groups[i]); err != nil || ok {
		return p.reuseLayer(i, old, err)
	}
	state, err := p.state.openLayerState(p.groups[i])
	if err != nil {
		return model.Layer{}, err
	}
	if done := state.saved.Done; done != nil {
		ok, err := hasLayer(ctx, p.target, *done)
		if err != nil {
			return model.Layer{}, err
		}
		if ok {
			p.keepChecksums(*done)
			p.reportProgress(i, done.Size, false)
			return *done, nil
		}
		state.clear()
	}
	if similar := p.inRepository.findSimilar(p.groups[i]); len(similar) > 0 && state.saved.Position == nil {
		if old, ok, err := p.findByPieces(ctx, i, similar); err != nil || ok {
			return p.reuseLayer(i, old, err)
		}
	}
	return p.uploadLayer(ctx, i, state)
}

// reuseLayer counts layer i as reused, unless err is set. old is the layer in the repository.
func (p *packer) reuseLayer(i int, old model.Layer, err error) (model.Layer, error) {
	if err != nil {
		return model.Layer{}, err
	}
	p.reused.Add(1)
	p.reportProgress(i, old.Size, true)
	return old, nil
}

// uploadLayer uploads layer i. If the registry loses the upload, the layer is sent again from the beginning.
func (p *packer) uploadLayer(ctx context.Context, i int, state *layerState) (model.Layer, error) {
	for try := 1; ; try++ {
		layer, err := p.tryUpload(ctx, i, state)
		if err == nil {
			return layer, nil
		}
		if _, wrong := errors.AsType[*ChecksumError](err); wrong {
			// The registry has received wrong bytes. If the next Pack resumed this upload, it would
			// always fail.
			return model.Layer{}, errors.Join(err, state.forgetUpload())
		}
		if !errors.Is(err, errUploadLost) || try == uploadTries {
			return model.Layer{}, err
		}
		p.log.Info("the registry lost an upload, the layer is sent again", "layer", layerName(p.layers[i]), "error", err)
		state.clear()
	}
}

// tryUpload uploads layer i, from the position that is saved in state.
func (p *packer) tryUpload(ctx context.Context, i int, state *layerState) (model.Layer, error) {
	stream := newLayerStream(p.source, p.layers[i], p.groups[i], &p.read)
	defer stream.close()
	up := &layerUpload{packer: p, index: i, state: state}
	if err := up.resumeUpload(ctx, stream); err != nil {
		return model.Layer{}, err
	}
	if up.location == "" {
		var err error
		if up.location, err = p.target.StartUpload(ctx); err != nil {
			return model.Layer{}, err
		}
	}
	if err := up.sendChunks(ctx, stream); err != nil {
		return model.Layer{}, err
	}
	layer, hashes := stream.describeLayer()
	for k, f := range p.groups[i] {
		if f.Checksum != "" && !strings.HasPrefix(f.Checksum, "sha256:") {
			layer.Files[k].SourceChecksum = f.Checksum
		}
	}
	if err := p.target.CommitUpload(ctx, up.location, layer.Digest, layer.Size); err != nil {
		return model.Layer{}, uploadError(err)
	}
	raw, err := hashes.MarshalBinary()
	if err != nil {
		return model.Layer{}, err
	}
	sent, err := pushDocument(ctx, p.target, model.Document{Desc: layer.HashesDescriptor(), Raw: raw})
	p.sent.Add(sent)
	if err != nil {
		return model.Layer{}, err
	}
	if err := state.saveDone(layer); err != nil {
		return model.Layer{}, fmt.Errorf("save the progress of the pack: %w", err)
	}
	p.keepChecksums(layer)
	p.reportProgress(i, layer.Size, false)
	return layer, nil
}

// layerUpload is the upload of one layer.
type layerUpload struct {
	*packer
	index    int
	state    *layerState
	location string
	has      int64 // how many bytes of the layer the registry has
}

// resumeUpload moves stream to the saved position, if the registry still has the upload. If the registry has more bytes
// than that, the extra bytes are read and hashed again, but not sent.
func (u *layerUpload) resumeUpload(ctx context.Context, stream *layerStream) error {
	saved := u.state.saved
	if saved.Position == nil {
		return nil
	}
	location, has, err := u.target.UploadStatus(ctx, saved.Location)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		// Start again, whatever the error is. If the registry is down, the new upload will say so.
		return fmt.Errorf("%w: %w", errUploadLost, err)
	}
	if has < saved.Position.At || has > stream.layer.Size {
		return fmt.Errorf("%w: it has %d bytes of %d", errUploadLost, has, saved.Position.At)
	}
	if err := stream.resumeAt(saved.Position); err != nil {
		return fmt.Errorf("%w: saved progress: %w", errUploadLost, err)
	}
	u.location, u.has = location, has
	u.log.Debug("an upload is resumed", "layer", layerName(u.layers[u.index]), "bytes", saved.Position.At)
	return nil
}

// chunk is a part of the layer, and the position of the stream after it.
type chunk struct {
	buf   []byte
	start int64
	next  *position // may be nil at the end of the layer
}

// sendChunks reads the rest of the layer and sends it. The next chunk is read while the previous one is being sent.
func (u *layerUpload) sendChunks(ctx context.Context, stream *layerStream) error {
	return sendWhileReading(ctx, func(ctx context.Context, buf []byte) (chunk, bool, error) {
		if stream.at == stream.layer.Size {
			return chunk{}, false, nil
		}
		// A resumed upload may begin in the middle of a chunk. In that case the first chunk is shortened, so that the
		// positions after it can be saved.
		start := stream.at
		n, err := stream.fillBuffer(ctx, buf[:uploadChunkSize-start%uploadChunkSize])
		if err != nil {
			return chunk{}, false, err
		}
		c := chunk{buf: buf[:n], start: start}
		c.next, err = stream.savePosition()
		return c, true, err
	}, u.sendChunk)
}

// sendChunk sends the bytes of a chunk that the registry lacks, and saves the progress.
func (u *layerUpload) sendChunk(ctx context.Context, c chunk) error {
	end := c.start + int64(len(c.buf))
	if u.has < end {
		skip := max(u.has-c.start, 0)
		location, err := u.target.UploadChunk(ctx, u.location, c.start+skip, c.buf[skip:])
		if err != nil {
			return uploadError(err)
		}
		u.location, u.has = location, end
		u.sent.Add(int64(len(c.buf)) - skip)
	}
	if c.next != nil && u.has == end {
		if err := u.state.saveProgress(u.location, c.next); err != nil {
			return fmt.Errorf("save the progress of the pack: %w", err)
		}
	}
	if end < u.layers[u.index].Size {
		u.reportProgress(u.index, end, false) // the end is reported after the layer was committed
	}
	return nil
}
