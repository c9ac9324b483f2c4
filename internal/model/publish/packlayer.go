package publish

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/upload"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// packLayer makes sure that the registry has layer i, and returns its description. It tries the
// cheapest way first:
//
//  1. The repository has a layer with the same checksums: nothing is read or sent.
//  2. An interrupted Pack has uploaded it: nothing is read or sent.
//  3. A Lender has the layer: it is mounted, if necessary after it was read there and checked.
//  4. The repository has a layer with the same paths and sizes: the files are read and compared.
//  5. The expected image has lost only metadata: the files are read and hashed.
//  6. The layer is read and sent: from the copy nearby, or else from the source.
func (p *packer) packLayer(ctx context.Context, i int) (model.Layer, error) {
	if old, ok, err := p.inRepository.findSame(ctx, p.groups[i]); err != nil || ok {
		return p.reuseLayer(i, old, err)
	}
	state, err := p.state.openLayerState(p.groups[i])
	if err != nil {
		return model.Layer{}, err
	}
	if state.saved.Done != nil || state.saved.Position != nil {
		p.believed.Store(true)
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
	if lent, ok := p.lenders.findIntact(ctx, p.groups[i]); ok {
		layer, err := p.borrowLayer(ctx, i, lent, state)
		if err == nil || ctx.Err() != nil {
			return layer, err
		}
		// The error names another user's repository, so only the log gets it.
		p.log.Warn("a layer cannot be borrowed", "repository", lent.Repository.Name(), "error", err)
		p.dest.warn(layerName(p.layers[i]) + " is read from the source: its copy in the registry is wrong or unreadable")
		state.clear()
	}
	if similar := p.inRepository.findSimilar(p.groups[i]); len(similar) > 0 && state.saved.Position == nil {
		if old, ok, err := p.findByPieces(ctx, i, similar); err != nil || ok {
			return p.reuseLayer(i, old, err)
		}
	}
	if state.saved.Position == nil && p.hasExpectedLayer(ctx, i) {
		if layer, ok, err := p.describeExpectedLayer(ctx, i, state); err != nil || ok {
			return layer, err
		}
	}
	if p.nearby != nil {
		layer, err := p.uploadLayer(ctx, i, nearbyCopy{p.groups[i], p.nearby}, state)
		if _, ofRegistry := errors.AsType[*registry.Error](err); err == nil || ofRegistry || ctx.Err() != nil {
			return layer, err
		}
		p.log.Warn("a layer is read from the source, because its copy nearby fails", "layer", layerName(p.layers[i]), "error", err)
		if state, err = p.state.openLayerState(p.groups[i]); err != nil {
			return model.Layer{}, err
		}
	}
	return p.uploadLayer(ctx, i, p.source, state)
}

// missingBytes returns the size of the layers that the repository is not known to have.
func (p *packer) missingBytes(ctx context.Context) (size int64, err error) {
	if p.tagLooksSame {
		return 0, nil // either it has all of them, or the result is a *TagError
	}
	for i, files := range p.groups {
		_, there, err := p.inRepository.findSame(ctx, files)
		if err != nil {
			return 0, err
		}
		if there || p.hasExpectedLayer(ctx, i) {
			continue
		}
		if _, isLent := p.lenders.findIntact(ctx, files); !isLent {
			size += p.layers[i].Size
		}
	}
	return size, nil
}

// reuseLayer counts layer i as reused, unless err is set. old is the layer in the repository.
func (p *packer) reuseLayer(i int, old model.Layer, err error) (model.Layer, error) {
	if err != nil {
		return model.Layer{}, err
	}
	p.reused[i] = true
	p.believed.Store(true)
	p.reportProgress(i, old.Size, true)
	return old, nil
}

// uploadLayer uploads layer i and its hash layer, from the position that is saved in state.
func (p *packer) uploadLayer(ctx context.Context, i int, from Source, state *layerState) (model.Layer, error) {
	u := &layerUpload{packer: p, from: from, index: i, state: state}
	blob := upload.Blob{
		Size: p.layers[i].Size, Forget: state.forgetUpload,
		Open:     u.openStream,
		Progress: func(done int64) { p.reportProgress(i, done, false) },
	}
	if saved := state.saved; saved.Position != nil {
		blob.Saved, blob.Location = u.markAt(saved.Position), saved.Location
	}
	resumed, err := p.dest.uploader.Send(ctx, blob)
	if err != nil {
		if registry.Classify(err) == registry.BlobTooLarge {
			err = fmt.Errorf("the layer of %s has %d bytes: %w", layerName(p.layers[i]), blob.Size, err)
		}
		return model.Layer{}, err
	}
	p.sent.Add(blob.Size - resumed)
	return p.finishLayer(ctx, i, u.finished, u.hashes, state)
}

// finishLayer uploads the hash layer of layer i, which the registry has.
func (p *packer) finishLayer(
	ctx context.Context, i int, layer model.Layer, hashes model.HashLayer, state *layerState,
) (model.Layer, error) {
	p.reused[i] = false
	setSourceChecksums(layer, p.groups[i])
	raw, _ := hashes.MarshalBinary() // never fails
	if err := p.dest.pushDocument(ctx, model.Document{Desc: layer.HashesDescriptor(), Raw: raw}); err != nil {
		return model.Layer{}, err
	}
	p.state.noteSaved(state.saveDone(layer))
	p.keepChecksums(layer)
	p.reportProgress(i, layer.Size, false)
	return layer, nil
}

// setSourceChecksums notes the source's checksums of a layer's files, except those that it has anyway.
// If files is nil, it removes them.
func setSourceChecksums(l model.Layer, files []model.File) {
	for k := range l.Files {
		l.Files[k].SourceChecksum = ""
		if files != nil && !files[k].CheckOnly && !strings.HasPrefix(files[k].Checksum, "sha256:") {
			l.Files[k].SourceChecksum = files[k].Checksum
		}
	}
}

// layerUpload implements upload.Stream for a layer. The uploader has one stream open at a time.
type layerUpload struct {
	*packer
	from   Source
	index  int
	state  *layerState
	stream *layerStream

	finished model.Layer // set by Finish, like hashes
	hashes   model.HashLayer
}

func (u *layerUpload) openStream(
	_ context.Context, caller readahead.Caller,
) (upload.Stream, error) {
	u.stream = u.streamLayer(u.from, u.index, caller)
	return u, nil
}

func (u *layerUpload) markAt(p *position) *upload.Mark {
	return &upload.Mark{
		At: p.At,
		Open: func(_ context.Context, caller readahead.Caller) (upload.Stream, error) {
			u.stream = u.streamLayer(u.from, u.index, caller)
			if err := u.stream.resumeAt(p); err != nil {
				return nil, &upload.DamagedError{Err: err}
			}
			return u, nil
		},
		Save: func(location string) error {
			u.packer.state.noteSaved(u.state.saveProgress(location, p))
			return nil
		},
	}
}

func (u *layerUpload) Fill(ctx context.Context, buf []byte) (int, error) {
	n, err := u.stream.fillBuffer(ctx, buf)
	if _, wrong := errors.AsType[*ChecksumError](err); wrong {
		err = &upload.DamagedError{Err: err}
	}
	return n, err
}

func (u *layerUpload) Mark() (*upload.Mark, error) {
	p, err := u.stream.savePosition()
	if p == nil || err != nil {
		return nil, err
	}
	return u.markAt(p), nil
}

func (u *layerUpload) Finish() (digest.Digest, error) {
	u.finished, u.hashes = u.stream.describeLayer()
	return u.finished.Digest, nil
}

func (u *layerUpload) Close() { u.stream.close() }
