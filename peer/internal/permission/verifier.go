package permission

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/concurrent"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/recent"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/state"
)

// This file decides for package peer whether an image satisfies a rule of the signature policy. It
// trusts only the rule, the image's digest and the node's own disk.
//
// A signature that has passed is saved. So later mounts need no network, also after a restart, and
// the files of a model.sig are hashed only once. See docs/adr/0032-nodes-verify-signatures.md.

const (
	// rememberFor is how long a result stays in memory. Wrong files are then hashed again: they may have been damaged.
	rememberFor = time.Hour
	maxResults  = 4096
)

// Verifier checks the images of one node. It is safe for concurrent use.
type Verifier struct {
	store *store.Store
	saved state.Folder
	log   *slog.Logger

	ofSaved    *recent.Map[question, error]
	wrongFiles *recent.Map[listedFiles, error]
	hashing    concurrent.Locks[digest.Digest] // by manifest, so that files are hashed once

	mu      sync.Mutex                         // also held while saved signatures are judged or changed
	unsaved map[digest.Digest]state.Signatures // by manifest; what the disk has refused
}

// question asks whether a rule accepts a saved signature of a manifest.
type question struct {
	rule     *signature.Rule
	manifest digest.Digest
	image    digest.Digest // "" for any image with this manifest
	ordinary bool          // a model.sig does not count
}

// NewVerifier returns a Verifier for the models of a store.
func NewVerifier(s *store.Store, saved state.Folder, log *slog.Logger) *Verifier {
	return &Verifier{
		store: s, saved: saved, log: log,
		unsaved:    map[digest.Digest]state.Signatures{},
		ofSaved:    recent.New[question, error](rememberFor, maxResults),
		wrongFiles: recent.New[listedFiles, error](rememberFor, maxResults),
	}
}

// SignatureRequest is an image that has to satisfy a rule.
type SignatureRequest struct {
	Rule  *signature.Rule
	Image *image.Image
	// AskRegistry returns the image's signatures, and the model.sig of files if that is not nil.
	AskRegistry func(ctx context.Context, files *model.Image) (signature.Evidence, error)
	// AskNeighbours calls accept with their signatures, until it returns nil.
	AskNeighbours func(ctx context.Context, accept func(signature.Evidence) error) error
}

func (r SignatureRequest) question() question {
	return question{r.Rule, r.Image.Manifest(), r.Image.Digest(), r.Image.Model == nil}
}

// gather reads model.sig only if it is needed, because the mirror may first have to fetch a large layer for it.
func (r SignatureRequest) gather(ctx context.Context) (signature.Evidence, error) {
	evidence, err := r.AskRegistry(ctx, nil)
	if !hasModelSig(r.Image.Model) {
		return evidence, err
	}
	if _, err := r.Rule.Check(r.Image.Digest(), evidence); err == nil {
		return evidence, nil
	}
	return r.AskRegistry(ctx, r.Image.Model)
}

// errUnknown means that no signature is saved.
var errUnknown = &signature.Refusal{Why: "it was mounted without a verified signature; a new Pod is checked again"}

// Check is called before the download. If only a model.sig has passed, the caller has to call Files.Check after the
// download. The error is a *signature.Refusal, unless ctx has ended or no registry answers.
func (v *Verifier) Check(ctx context.Context, r SignatureRequest) (*SignedFiles, error) {
	ofSaved := v.checkSaved(r.question())
	if ofSaved == nil {
		return nil, nil //nolint:nilnil // nothing is left to check
	}
	var verdict signature.Verdict
	accept := func(e signature.Evidence) (err error) {
		verdict, err = r.Rule.Check(r.Image.Digest(), e)
		if err != nil || verdict.Files == nil {
			return err
		}
		return v.checkTable(r.Image, verdict.Files)
	}
	evidence, err := r.gather(ctx)
	switch refusal, refused := errors.AsType[*signature.Refusal](err); {
	case err == nil:
		err = accept(evidence)
	case ctx.Err() != nil:
		err = ctx.Err()
	case refused:
		err = refusal
	case !registry.Unavailable(err): // not wrapped: the registry has not refused the image itself
		err = &signature.Refusal{Why: fmt.Sprintf("its signatures cannot be read: %.300s", registry.Reason(err))}
	case r.AskNeighbours(ctx, accept) == nil:
		err = nil
	case !errors.Is(ofSaved, errUnknown):
		err = &signature.Refusal{Why: ofSaved.Error() + ", and its registry does not answer"}
	}
	switch {
	case err != nil:
		return nil, err
	case verdict.Files != nil:
		return &SignedFiles{v, r, verdict}, nil
	}
	v.keep(r, verdict)
	return nil, nil //nolint:nilnil // nothing is left to check
}

// CheckMounted returns a *signature.Refusal unless the rule accepts a saved signature of a manifest. It is for volumes
// whose registry cannot be asked any more.
func (v *Verifier) CheckMounted(rule *signature.Rule, manifest digest.Digest) error {
	return v.checkSaved(question{rule: rule, manifest: manifest})
}

func (v *Verifier) checkSaved(q question) error {
	if result, _, fresh := v.ofSaved.Get(q, time.Now()); fresh {
		return result
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	saved, err := v.signatures(q.manifest)
	if err != nil {
		v.log.Warn("cannot read the saved signatures of a model", "digest", q.manifest, "error", err)
	}
	result := q.answer(saved.Proofs)
	v.ofSaved.Put(q, result, time.Now())
	return result
}

func (q question) answer(proofs []state.Proof) error {
	var refusal error = errUnknown
	for _, proof := range proofs {
		if q.image != "" && proof.Digest != q.image {
			continue
		}
		switch verdict, err := q.rule.Check(proof.Digest, proof.Evidence); {
		case err != nil:
			refusal = err
		case verdict.Files == nil || !q.ordinary:
			return nil
		}
	}
	return refusal
}

// keep saves a signature that has passed all checks.
func (v *Verifier) keep(r SignatureRequest, verdict signature.Verdict) {
	v.log.Info("the signature of a model is verified", "digest", r.Image.Digest(), "signer", verdict.Signer)
	proof := state.Proof{Digest: r.Image.Digest(), Evidence: verdict.Evidence}
	err := v.update(r.Image.Manifest(), func(s *state.Signatures) {
		s.ByFiles = s.ByFiles || verdict.Files != nil
		others := slices.DeleteFunc(s.Proofs, func(other state.Proof) bool { return reflect.DeepEqual(other, proof) })
		s.Proofs = append([]state.Proof{proof}, others[:min(len(others), state.MaxProofs-1)]...)
	})
	if err != nil {
		v.log.Warn("cannot save the signature of a model: until that works, it is lost by a restart", "error", err)
	}
	v.ofSaved.Put(r.question(), nil, time.Now())
}

func (v *Verifier) update(manifest digest.Digest, change func(*state.Signatures)) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	defer v.ofSaved.Clear()
	saved, _ := v.signatures(manifest) // a broken file is replaced
	change(&saved)
	return v.save(manifest, saved)
}

// signatures returns those of a manifest. v.mu is held.
func (v *Verifier) signatures(manifest digest.Digest) (state.Signatures, error) {
	if all, ok := v.unsaved[manifest]; ok {
		return all, nil
	}
	return v.saved.Signatures(manifest)
}

// save writes signatures, or else keeps them for SaveAgain. v.mu is held.
func (v *Verifier) save(manifest digest.Digest, all state.Signatures) error {
	delete(v.unsaved, manifest)
	err := v.saved.SaveSignatures(manifest, all, v.isInUse)
	if err != nil {
		v.unsaved[manifest] = all
	}
	return err
}

// SaveAgain writes the signatures that the disk has refused, and forgets those of absent models.
func (v *Verifier) SaveAgain() {
	if !v.mu.TryLock() {
		return // new volumes must not wait for the write of a task
	}
	defer v.mu.Unlock()
	for manifest, all := range maps.Clone(v.unsaved) {
		if v.save(manifest, all) != nil && !v.isInUse(manifest) {
			delete(v.unsaved, manifest)
		}
	}
}

// isInUse reports whether the node has a model, or fetches it.
func (v *Verifier) isInUse(manifest digest.Digest) bool {
	for _, pinned := range v.store.Pins() {
		if slices.Contains(pinned, manifest) {
			return true
		}
	}
	_, err := os.Stat(v.store.ModelDir(manifest))
	return err == nil
}
