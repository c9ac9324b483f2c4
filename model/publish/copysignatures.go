package publish

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/oci/digests"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/internal/registry"
	"github.com/shoal-project/shoal/model"
)

const (
	// maxLateBytes limits the blobs of one call of CopySignatures.
	maxLateBytes = 4 * sigformat.MaxBytes
	// endReservationTime is how long a failed CopySignatures tries to end its reservation.
	endReservationTime = 5 * time.Second
)

// CopySignatures copies the signatures of the image d that from has and to lacks: its referrers, and the signatures
// under cosign's tag. It returns their number, after it has read them back. It keeps what only to has, and writes
// nothing if nothing is new. Both repositories should have the image.
//
// More than 1024 referrers are an error. So is a signature of more than 16 MiB, but the others are copied first.
// Other referrers of that size, and referrers of referrers, are left to Copy. Further errors are those of Copy.
func CopySignatures(ctx context.Context, from, to *registry.Repository, d digest.Digest) (copied int, err error) {
	if err := digests.Check(d); err != nil {
		return 0, fmt.Errorf("copy signatures: %w", err)
	}
	c, err := newCopier(CopyConfig{From: from, To: to}) // it saves no state
	if err != nil {
		return 0, err
	}
	s := &lateSignatures{copier: c, reader: newGraphReader(from, c.log), subject: ocispec.Descriptor{Digest: d}}
	if copied, err = s.copyAll(ctx); err != nil {
		err = fmt.Errorf("copy the signatures of %s from %s to %s: %w", d, from.Name(), to.Name(), err)
	}
	return copied, err
}

// lateSignatures is one call of CopySignatures.
type lateSignatures struct {
	*copier
	reader  *graphReader
	subject ocispec.Descriptor

	referrers, layers []ocispec.Descriptor // what is sent; the layers are those under cosign's tag
	bytes             int64                // of their blobs
	tooLarge          error                // names a signature that is left out
}

func (s *lateSignatures) copyAll(ctx context.Context) (copied int, err error) {
	if err := s.findTagged(ctx); err != nil {
		return 0, err
	}
	if err := s.findReferrers(ctx); err != nil {
		return 0, err
	}
	if copied = len(s.referrers) + len(s.layers); copied == 0 {
		return 0, s.tooLarge
	}
	if err := s.sendGraph(ctx); err != nil {
		return 0, err
	}
	if err := s.checkArrived(ctx); err != nil {
		return 0, err
	}
	return copied, s.tooLarge
}

// findTagged adds the manifest under cosign's tag to the graph, if it has signatures that the target lacks.
func (s *lateSignatures) findTagged(ctx context.Context) error {
	tag := sigformat.Tag(s.subject.Digest)
	ours, err := readSignatureTag(ctx, s.from, tag)
	if err != nil || len(ours.layers) == 0 {
		return err
	}
	theirs, err := readSignatureTag(ctx, s.to, tag)
	missing := sigformat.Missing(theirs.layers, ours.layers)
	if err != nil || len(missing) == 0 {
		return err
	}
	added, err := s.addIfSmall(ctx, ours.Document)
	if added {
		s.layers, s.reader.graph.signatures[tag] = missing, ours.Document
	}
	return err
}

// findReferrers adds the referrers to the graph that the target does not list.
func (s *lateSignatures) findReferrers(ctx context.Context) error {
	ours, err := s.from.ListReferrers(ctx, s.subject, maxGraph)
	if err != nil || len(ours) == 0 {
		return err
	}
	missing, err := s.unlisted(ctx, ours)
	if err != nil {
		return err
	}
	for _, desc := range missing {
		m, ok, err := s.reader.readReferrer(ctx, s.subject, desc)
		if ok {
			ok, err = s.addIfSmall(ctx, m)
		}
		if err != nil {
			return err
		}
		if ok {
			s.referrers = append(s.referrers, desc)
		}
	}
	return nil
}

// unlisted returns the referrers that the target does not list.
func (s *lateSignatures) unlisted(ctx context.Context, referrers []ocispec.Descriptor) ([]ocispec.Descriptor, error) {
	theirs, err := s.to.ListReferrers(ctx, s.subject, maxGraph)
	return sigformat.Missing(theirs, referrers), err
}

// addIfSmall adds a manifest and its blobs to the graph, unless it is an index, or exceeds a limit.
func (s *lateSignatures) addIfSmall(ctx context.Context, m model.Document) (added bool, err error) {
	blobs, err := successors(ctx, m)
	if err != nil {
		return false, fmt.Errorf("manifest %s: %w", m.Desc.Digest, err)
	}
	var size int64
	for _, blob := range blobs {
		if registry.IsManifest(blob.MediaType) {
			return false, nil
		}
		size += min(max(blob.Size, 0), maxLateBytes) // a manifest can claim any size
	}
	graph := &s.reader.graph
	if size > sigformat.MaxBytes || s.bytes+size > maxLateBytes || len(graph.blobs)+len(blobs) > 2*maxGraph {
		if slices.ContainsFunc(blobs, sigformat.IsLayer) {
			s.tooLarge = fmt.Errorf("%s has more than %d MiB, or all have more than %d MiB or %d blobs: "+
				"delete those that nobody needs", m.Desc.Digest, sigformat.MaxBytes>>20, maxLateBytes>>20, 2*maxGraph)
		}
		return false, nil
	}
	for _, blob := range blobs {
		if err := s.reader.addBlob(blob); err != nil {
			return false, err
		}
	}
	s.bytes += size
	graph.manifests = append(graph.manifests, m)
	return true, nil
}

func (s *lateSignatures) sendGraph(ctx context.Context) error {
	graph, reservation := &s.reader.graph, sigformat.ListTag(s.subject.Digest)+".copy"
	s.planBlobs(graph.blobs)
	err := s.dest.writeImage(ctx, imageParts{
		tag: reservation, count: len(s.blobs), parallel: parallelOr(0), missingBytes: s.missingBytes,
		send: func(ctx context.Context, i int) ([]ocispec.Descriptor, error) {
			return s.blobs[i : i+1], s.copyBlob(ctx, i)
		},
		finish: func(ctx context.Context) error {
			_, err := s.pushManifests(ctx, graph, make([]bool, len(graph.manifests)), "")
			return err
		},
	})
	if err != nil && s.to.Reserves() { // a reservation would keep deleted versions on the disk for a day
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endReservationTime)
		defer cancel()
		_ = s.to.EndReservation(ctx, reservation) // err says more
	}
	return err
}

// checkArrived reads the target's lists again. Registries have no way to change a tag atomically.
func (s *lateSignatures) checkArrived(ctx context.Context) error {
	unlisted, err := s.unlisted(ctx, s.referrers)
	if err != nil {
		return err
	}
	tagged, err := readSignatureTag(ctx, s.to, sigformat.Tag(s.subject.Digest))
	if err == nil && len(unlisted)+len(sigformat.Missing(tagged.layers, s.layers)) > 0 {
		return errors.New("the registry has taken them, but does not list them all: " +
			"somebody may have signed at the same time, so try again")
	}
	return err
}
