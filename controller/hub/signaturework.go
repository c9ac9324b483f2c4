package hub

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/internal/oci/signature"
)

const proveOperation = "prove"

// signatureTimeout keeps a registry that trickles from holding a slot for ever.
const signatureTimeout = 5 * time.Minute

// endReservationTime is how long the hub tries to end the reservation for its signature, even after a cancellation.
const endReservationTime = 5 * time.Second

// signatureState is the result of the operation that copies, makes and checks the signatures in one registry.
type signatureState struct {
	// question, occasion and missed are those of observedSignatures when the run began.
	question, occasion string
	missed             bool
	// since is when the current wait or failure began, and changed when the registry was last seen to get a signature.
	began, ended, since, changed time.Time
	copyErr, signErr, checkErr   error
	// answer stays as it was while the registry cannot be read.
	answer signatureAnswer
	// lacksOwn means that the hub may sign the image, and has not.
	lacksOwn bool
	// needsLeftover means that the built-in registry may have signatures that this one lacks.
	needsLeftover bool
	// noModelSig spares later runs the reading of the file table.
	noModelSig bool
}

func (s *signatureState) failed() bool { return cmp.Or(s.copyErr, s.signErr, s.checkErr) != nil }

// signatureAnswer is what the rules say about the signatures in one registry. The zero value means that it is not known.
type signatureAnswer struct {
	known bool
	// refusedBy is the first rule that is not met, and why is the cause.
	refusedBy *signature.Rule
	why       string
	// signer has met a rule. byFiles means that a rule was met only by model.sig.
	signer  string
	byFiles bool
}

// startSignatureWork starts and cancels the operations for signatures.
func (h *reconciler) startSignatureWork(md *v1alpha1.ModelDistribution, o observed) {
	s, wanted := o.signatures, o.packed != "" && o.deleting.IsZero()
	needsProof := wanted && !md.Spec.Paused && s.key != nil && !s.proven
	h.signatures.cancelUnwanted(md.UID, func(name string) bool {
		if name == proveOperation {
			return needsProof
		}
		return wanted && slices.ContainsFunc(o.locations, func(l registries.Location) bool { return l.Reference() == name })
	})
	h.proofs.cancelUnwanted(md.UID, func(string) bool { return needsProof })
	if needsProof && o.registries[s.first].signatures.lacksOwn && !s.proof.Running { // a new input must not cancel it
		h.startProving(md, o)
	}
	for i, l := range o.locations {
		if !wanted || !o.registries[i].hasImage() {
			continue
		}
		key := operationKey{md.UID, l.Reference()}
		if due := signaturesDue(o, i); !due.IsZero() && !due.After(o.now) {
			h.signatures.expire(key, o.now)
		}
		h.signatures.ensureStarted(key, s.question, func(ctx context.Context, _ func(packing.Progress)) (any, error) {
			return h.updateSignatures(ctx, md, o, i), nil
		})
	}
}

// proofsFor returns where startProving runs. An unchanged copy needs one request, and does not wait for long reads.
func (h *reconciler) proofsFor(md *v1alpha1.ModelDistribution) *operations {
	if isUnchangedCopy(md) {
		return h.signatures
	}
	return h.proofs
}

func isUnchangedCopy(md *v1alpha1.ModelDistribution) bool {
	return md.Spec.ModelSource.Image != nil && md.Status.Revision == md.Status.Digest
}

// startProving reads the source, to find out whether it gives the image. status.digest is no proof: users can change
// the endpoint after the packing, put layers into their registry for reuse, or send the report of a Job.
func (h *reconciler) startProving(md *v1alpha1.ModelDistribution, o observed) {
	prove := func(ctx context.Context, _ func(packing.Progress)) (any, error) {
		err := h.packer.CheckContent(ctx, md)
		if errors.Is(err, packing.ErrSourceDiffers) {
			return err, nil // as the result, because another try would read everything in vain
		}
		if err == nil {
			h.proven.Store(md.UID, o.packed)
		}
		return nil, err
	}
	input := packInput(&md.Spec) + o.packed.String() + md.Annotations[v1alpha1.SignedAtAnnotation]
	key := operationKey{md.UID, proveOperation}
	h.proofsFor(md).ensureStarted(key, input, h.rereadSecretsOnError(md.Namespace, prove))
}

// updateSignatures is the operation of registry i. For a paused object, it only reads.
func (h *reconciler) updateSignatures(
	ctx context.Context, md *v1alpha1.ModelDistribution, o observed, i int,
) signatureState {
	ctx, cancel := context.WithTimeout(ctx, signatureTimeout)
	defer cancel()
	s, last := o.signatures, o.registries[i].signatures
	now := last
	now.question, now.occasion, now.missed, now.began = s.question, s.occasion, s.missed, time.Now()
	now.copyErr, now.signErr, now.needsLeftover = nil, nil, false
	task := packing.CopyTask{Namespace: md.Namespace, Digest: o.packed, To: o.locations[i]}
	copied := 0
	for _, from := range signatureSources(md, o, i) {
		n, err := 0, h.checkTarget(md, task.To)
		if err == nil {
			n, err = h.packer.CopySignatures(ctx, task, from)
		}
		if isLeftover := o.builtIn.isLeftover && o.builtIn.isOwn(from); isLeftover && err == nil {
			err = h.packer.CopyAttached(ctx, task, from)
		}
		isSource := i == s.first && !o.builtIn.isOwn(from)
		if err != nil && isSource && len(s.rules) == 0 && s.key == nil && !s.missed { // users may retire a source
			h.cfg.Log.DebugContext(ctx, "cannot copy the signatures of a source", "model", replicaName(md), "error", err)
			err = nil
		}
		copied, now.copyErr = copied+n, errors.Join(now.copyErr, err)
		now.needsLeftover = now.needsLeftover || err != nil && o.builtIn.isOwn(from)
	}
	if len(s.rules) > 0 || s.key != nil {
		now.checkErr = h.signAndCheck(ctx, task, s, i == s.first && s.key != nil && !md.Spec.Paused, &now)
	}
	now.ended = time.Now()
	if copied > 0 || now.answer != last.answer {
		now.changed = now.ended
	}
	if now.occasion != last.occasion || now.missed != last.missed || now.answer != last.answer ||
		now.failed() != last.failed() {
		now.since = now.ended
	}
	if now.failed() {
		h.packer.Registries.RereadSecrets(md.Namespace)
	}
	return now
}

// signAndCheck adds the hub's signature if it should and may, and then sets state.answer.
func (h *reconciler) signAndCheck(
	ctx context.Context, t packing.CopyTask, s observedSignatures, signs bool, state *signatureState,
) error {
	repo, err := h.packer.Registries.Open(ctx, t.Namespace, t.To)
	if err != nil {
		return err
	}
	defer repo.Close()
	if signs && s.proven {
		var added bool
		if added, state.signErr = sign(ctx, s.key, repo, t.Digest); added {
			state.changed = time.Now()
			h.cfg.Log.InfoContext(ctx, "image signed", "namespace", t.Namespace, "image", t.To.PinnedReference(t.Digest))
		}
	}
	rules := s.rules
	if len(rules) == 0 {
		rules = []*signature.Rule{s.key.Rule()}
	}
	evidence, unread := signature.Gather(ctx, repo, t.Digest, nil)
	if unread == nil {
		state.lacksOwn = false
	}
	if unread == nil && signs {
		_, refusal := s.key.Rule().Check(t.Digest, evidence)
		state.lacksOwn = refusal != nil
	}
	last := state.answer
	err = state.check(ctx, repo, t.Digest, rules, evidence)
	if unread != nil && (err != nil || state.answer.refusedBy != nil) { // the signature may be among the unread
		state.answer, err = last, unread
	}
	if tooMuch, ok := errors.AsType[*signature.Refusal](err); ok {
		state.answer, err = signatureAnswer{known: true, refusedBy: rules[0], why: tooMuch.Why}, nil
	}
	return err
}

// sign is key.Sign. In the built-in registry it holds a reservation. Otherwise a collection of garbage, such as the one
// after the packing, would delete the signature before a tag leads to it.
func sign(ctx context.Context, key *signature.Signer, repo *registry.Repository, d digest.Digest) (bool, error) {
	if !repo.Reserves() {
		return key.Sign(ctx, repo, d)
	}
	evidence, err := signature.Gather(ctx, repo, d, nil)
	if err != nil {
		return false, err
	}
	if _, refusal := key.Rule().Check(d, evidence); refusal == nil { // the end of each reservation costs a collection
		return false, nil
	}
	reservation := sigformat.ListTag(d) + ".hub"
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endReservationTime)
		defer cancel()
		_ = repo.EndReservation(ctx, reservation) // otherwise it expires
	}()
	if err := repo.Reserve(ctx, reservation, 0); err != nil { // a signature has a few KiB
		return false, err
	}
	return key.Sign(ctx, repo, d)
}

// check sets s.answer. It looks for a model.sig only if the signatures of the image do not meet a rule.
func (s *signatureState) check(
	ctx context.Context, repo *registry.Repository, d digest.Digest, rules []*signature.Rule, found signature.Evidence,
) error {
	answer := applyRules(rules, func(r *signature.Rule) (signature.Verdict, error) { return r.Check(d, found) })
	if answer.refusedBy == nil || s.noModelSig {
		s.answer = answer
		return nil
	}
	image, err := packing.SignedFiles(ctx, repo, d)
	if err != nil {
		return err
	}
	if image == nil {
		s.answer, s.noModelSig = answer, true
		return nil
	}
	found, err = signature.Gather(ctx, repo, d, image)
	answer = applyRules(rules, func(r *signature.Rule) (signature.Verdict, error) {
		verdict, err := r.Check(d, found)
		if err == nil && verdict.Files != nil {
			err = verdict.Files.CheckTable(image)
		}
		return verdict, err
	})
	if err != nil && answer.refusedBy != nil {
		return err
	}
	s.answer = answer
	return nil
}

func applyRules(rules []*signature.Rule, check func(*signature.Rule) (signature.Verdict, error)) signatureAnswer {
	answer := signatureAnswer{known: true}
	for _, rule := range rules {
		verdict, err := check(rule)
		if err != nil {
			return signatureAnswer{known: true, refusedBy: rule, why: err.Error()}
		}
		answer.signer, answer.byFiles = cmp.Or(answer.signer, verdict.Signer), answer.byFiles || verdict.Files != nil
	}
	return answer
}
