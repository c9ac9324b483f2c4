package publish

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/digests"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
)

const (
	// maxLateBytes limits the blobs of one call of CopySignatures.
	maxLateBytes = 4 * sigformat.MaxBytes
	// maxLateManifest limits the manifest of a referrer. Nodes read no larger one.
	maxLateManifest = 64 << 10
	// maxLateFailures is the number of failures after which CopySignatures gives up.
	maxLateFailures = 10
	// roomForOthers is the number of referrers from which on a target gets only signatures. Otherwise nightly scan
	// reports would take it past the limit of nodes.
	roomForOthers = sigformat.MaxListed / 2
	// endReservationTime is how long a failed CopySignatures tries to end its reservation.
	endReservationTime = 5 * time.Second
)

// CopySignatures copies the signatures of the image d that from has and to lacks: its referrers, and the signatures
// under cosign's tag. It returns their number, after it has read them back. It keeps what only to has, and writes
// nothing if nothing is new. Both repositories should have the image.
//
// Referrers that are no signatures are copied only while to has fewer than 50 referrers. These are left to Copy: those
// of more than 16 MiB, manifests of more than 64 KiB, and referrers of referrers.
//
// More than 1024 referrers are an error. So is a signature that is broken, has more than 16 MiB, or would be the 101st
// entry of its list. The others are still copied, until 10 have failed. Further errors are those of Copy.
func CopySignatures(ctx context.Context, from, to *registry.Repository, d digest.Digest) (copied int, err error) {
	if err := digests.Check(d); err != nil {
		return 0, fmt.Errorf("copy signatures: %w", err)
	}
	small := NewUploads(UploadConfig{Most: parallelOr(0), NoBBR: true})
	c, err := newCopier(CopyConfig{From: from, To: to, Uploads: small}) // it saves no state
	if err != nil {
		return 0, err
	}
	s := &lateSignatures{copier: c, subject: ocispec.Descriptor{Digest: d}}
	if copied, err = s.copyAll(ctx); err != nil {
		err = fmt.Errorf("copy the signatures of %s from %s to %s: %w", d, from.Name(), to.Name(), err)
	}
	return copied, err
}

// lateSignatures is one call of CopySignatures.
type lateSignatures struct {
	*copier
	subject ocispec.Descriptor

	referrers, layers []ocispec.Descriptor // what was sent; the layers are those under cosign's tag
	bytes             int64                // of all blobs that were tried
	blobCount         int
}

var errListFull = fmt.Errorf("the target would list more than %d signatures or referrers, which nodes refuse: "+
	"delete those that nobody needs, in both registries", sigformat.MaxListed)

func (s *lateSignatures) copyAll(ctx context.Context) (copied int, err error) {
	failed := errors.Join(s.copyTagged(ctx), s.copyReferrers(ctx))
	if copied = len(s.referrers) + len(s.layers); copied == 0 {
		return 0, failed
	}
	if err := s.checkArrived(ctx); err != nil {
		return 0, errors.Join(failed, err)
	}
	return copied, failed
}

// readTagged returns what is under cosign's tag. If the login is refused, another request of the copy fails.
func (s *lateSignatures) readTagged(ctx context.Context, repo *registry.Repository) (signatureList, error) {
	list, err := readSignatureTag(ctx, repo, sigformat.Tag(s.subject.Digest))
	if registry.MayLackTag(err) {
		return signatureList{}, nil
	}
	return list, err
}

// copyTagged sends the manifest under cosign's tag, if it has signatures that the target lacks.
func (s *lateSignatures) copyTagged(ctx context.Context) error {
	ours, err := s.readTagged(ctx, s.from)
	if err != nil || len(ours.layers) == 0 {
		return err
	}
	theirs, err := s.readTagged(ctx, s.to)
	missing := sigformat.Missing(theirs.layers, ours.layers)
	if err != nil || len(missing) == 0 {
		return err
	}
	if max(len(ours.layers), len(theirs.layers)+len(missing)) > sigformat.MaxListed {
		return errListFull
	}
	reader := newGraphReader(s.from, s.log)
	reader.graph.signatures[sigformat.Tag(s.subject.Digest)] = ours.Document
	sent, err := s.sendIfSmall(ctx, reader, ours.Document)
	if sent {
		s.layers = missing
	}
	return err
}

// copyReferrers sends the referrers that the target does not list one by one, the likely signatures first.
func (s *lateSignatures) copyReferrers(ctx context.Context) error {
	ours, err := s.from.ListReferrers(ctx, s.subject, maxGraph)
	if err != nil || len(ours) == 0 {
		return err
	}
	theirs, err := s.to.ListReferrers(ctx, s.subject, maxGraph)
	if err != nil && !registry.Refused(err) { // it may still take them under the fallback tag
		return err
	}
	likely := slices.DeleteFunc(slices.Clone(ours), func(d ocispec.Descriptor) bool { return !sigformat.MaySign(d) })
	var errs []error
	for _, desc := range sigformat.Missing(theirs, slices.Concat(likely, ours)) { // it drops duplicates
		err := s.copyReferrer(ctx, desc, len(theirs)+len(s.referrers))
		if err == nil {
			continue
		}
		if errs = append(errs, err); len(errs) == maxLateFailures || errors.Is(err, errListFull) || ctx.Err() != nil {
			break
		}
	}
	return errors.Join(errs...)
}

// copyReferrer sends a referrer if there is room for it. listed is the number of the target's referrers.
func (s *lateSignatures) copyReferrer(ctx context.Context, desc ocispec.Descriptor, listed int) error {
	crowded := listed >= roomForOthers
	if desc.Size > maxLateManifest || crowded && !sigformat.MaySign(desc) {
		return nil
	}
	reader := newGraphReader(s.from, s.log)
	m, ok, err := reader.readReferrer(ctx, s.subject, desc, maxLateManifest)
	if !ok || crowded && !isSignature(m) {
		return err
	}
	if listed >= sigformat.MaxListed {
		return errListFull
	}
	sent, err := s.sendIfSmall(ctx, reader, m)
	if sent {
		s.referrers = append(s.referrers, desc)
	}
	return err
}

func isSignature(doc model.Document) bool {
	var m ocispec.Manifest
	return json.Unmarshal(doc.Raw, &m) == nil && slices.ContainsFunc(m.Layers, sigformat.IsLayer) &&
		!sigformat.IsAttestation(m.Annotations)
}

// sendIfSmall sends a manifest and its blobs, unless it is an index, or exceeds a limit.
func (s *lateSignatures) sendIfSmall(ctx context.Context, reader *graphReader, m model.Document) (bool, error) {
	blobs, err := successors(ctx, m)
	if err != nil {
		return false, fmt.Errorf("manifest %s: %w", m.Desc.Digest, err)
	}
	var size int64
	for _, blob := range blobs {
		if model.IsManifest(blob.MediaType) {
			return false, nil
		}
		size += min(max(blob.Size, 0), maxLateBytes) // a manifest can claim any size
	}
	if size > sigformat.MaxBytes || s.bytes+size > maxLateBytes || s.blobCount+len(blobs) > 2*maxGraph {
		if isSignature(m) {
			return false, fmt.Errorf("%s has more than %d MiB, or all have more than %d MiB or %d blobs: "+
				"delete those that nobody needs", m.Desc.Digest, sigformat.MaxBytes>>20, maxLateBytes>>20, 2*maxGraph)
		}
		return false, nil
	}
	for _, blob := range blobs {
		if err := reader.addBlob(blob); err != nil {
			return false, err
		}
	}
	s.bytes, s.blobCount = s.bytes+size, s.blobCount+len(blobs)
	reader.graph.manifests = []model.Document{m}
	err = s.sendGraph(ctx, &reader.graph)
	return err == nil, err
}

func (s *lateSignatures) sendGraph(ctx context.Context, graph *imageGraph) error {
	reservation := sigformat.ListTag(s.subject.Digest) + ".copy"
	s.planBlobs(graph.blobs)
	err := s.dest.writeImage(ctx, imageParts{
		tag: reservation, count: len(s.blobs), missingBytes: s.missingBytes,
		send: func(ctx context.Context, i int) ([]ocispec.Descriptor, error) {
			return s.blobs[i : i+1], s.copyBlob(ctx, i)
		},
		finish: func(ctx context.Context) error {
			_, err := s.pushManifests(ctx, graph, make([]bool, len(graph.manifests)), "", func(err error) error { return err })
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
	tagged, err := s.readTagged(ctx, s.to)
	arrived := err == nil && len(sigformat.Missing(tagged.layers, s.layers)) == 0
	if arrived && len(s.referrers) > 0 {
		arrived, err = s.awaitReferrers(ctx, s.subject.Digest, s.referrers)
	}
	if err == nil && !arrived {
		return errors.New("the registry has taken them, but does not list them all: " +
			"somebody may have signed at the same time, so try again")
	}
	return err
}
