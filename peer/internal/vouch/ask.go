package vouch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/state"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Asker asks the neighbours about one image. It is safe for concurrent use.
type Asker struct {
	Neighbours Neighbours
	Reference  string
	// Digest is the digest in Reference. If it is "", no neighbour is asked.
	Digest digest.Digest

	last atomic.Pointer[string] // the address of the neighbour that answered last
}

// askNeighbour requests a path below the image from one neighbour after another, until accept returns nil for an
// answer. The neighbour that answered last is asked first.
func (a *Asker) askNeighbour(ctx context.Context, path string, limit int64, accept func([]byte) error) error {
	n, id := a.Neighbours, wire.ImageID(a.Reference)
	if n.Find == nil || a.Digest == "" {
		return ErrNoNeighbour
	}
	ask := func(addr string) error {
		raw, err := n.Get(ctx, addr, id+path, limit)
		if err == nil {
			err = accept(raw)
		}
		if err != nil {
			return fmt.Errorf("neighbour %s: %w", addr, err)
		}
		a.last.Store(&addr)
		return nil
	}
	if last := a.last.Load(); last != nil && ask(*last) == nil {
		return nil
	}
	found := n.Find(ctx, n.Key(id))
	if len(found) == 0 {
		return ErrNoNeighbour
	}
	found = slices.Clone(found[:min(len(found), nearNeighbours)])
	rand.Shuffle(len(found), func(i, j int) { found[i], found[j] = found[j], found[i] })
	var errs []error
	for _, addr := range found[:min(len(found), askNeighbours)] {
		err := ask(addr)
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// Image returns the image from a neighbour that vouches for it. Its file table may have `room` bytes.
func (a *Asker) Image(ctx context.Context, room int64) (img *image.Image, err error) {
	err = a.askNeighbour(ctx, "", maxVoucher, func(raw []byte) (err error) {
		img, err = parseVoucher(ctx, raw, a.Digest, room)
		return err
	})
	return img, err
}

// parseVoucher returns the image with the digest d from a neighbour's answer. It trusts nothing in it.
func parseVoucher(ctx context.Context, raw []byte, d digest.Digest, room int64) (*image.Image, error) {
	var answer state.Voucher
	if err := json.Unmarshal(raw, &answer); err != nil {
		return nil, err
	}
	if answer.Metadata == nil {
		return nil, errors.New("the answer has no metadata")
	}
	return answer.Metadata.Image(ctx, d, room)
}

// Hashes returns the hash layer of one of the image's layers, verified against the layer's root.
func (a *Asker) Hashes(ctx context.Context, l model.Layer) (hashes model.HashLayer, err error) {
	err = a.askNeighbour(ctx, "/hashes/"+l.Digest.String(), l.HashesDescriptor().Size, func(raw []byte) (err error) {
		hashes, err = model.ParseHashLayer(raw, l.Root, l.Size)
		return err
	})
	return hashes, err
}

// Signatures calls accept with the signatures that neighbours have for the image, until it returns nil.
func (a *Asker) Signatures(ctx context.Context, accept func(signature.Evidence) error) error {
	return a.askNeighbour(ctx, "/signatures", 2*signature.MaxEvidence, func(raw []byte) error {
		var answer state.Signatures
		if err := stream.UnmarshalJSON(raw, &answer, stream.ValuesInManifest); err != nil {
			return err
		}
		for _, proof := range answer.Proofs[:min(len(answer.Proofs), state.MaxProofs)] {
			if accept(proof.Evidence) == nil {
				return nil
			}
		}
		return errors.New("it has no signature that the rule accepts")
	})
}
