package peer

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/opencontainers/go-digest"
	orasregistry "oras.land/oras-go/v2/registry"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/text/problem"
	"github.com/shoal-project/shoal/peer/csi"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/nodereport"
	"github.com/shoal-project/shoal/peer/internal/permission"
	"github.com/shoal-project/shoal/peer/transfer"
	"github.com/shoal-project/shoal/tracker/wire"
)

// The signature rule is part of a demand's key. So a volume gets its files only from a task with the rule of its Pod's
// namespace, whoever else has the image on this node. Under an enforced rule, that task is not ready before it has
// verified a signature.

var errNoNamespace = errors.New("the signature policy needs the Pod's namespace: set podInfoOnMount in the CSIDriver " + csi.Name)

func namespaceOf(v csi.Volume) string {
	namespace, _, _ := strings.Cut(v.Pod, "/")
	return namespace
}

// demandFor returns the demand for a model, with the rule of m.SignedFor.
func (p *Peer) demandFor(m wire.DesiredModel) demand {
	d := demand{DesiredModel: m, rule: p.cfg.Signatures.RuleFor(m.SignedFor)}
	if m.SignedFor != "" { // otherwise the model may not be from Kubernetes
		d.replica = m.Name
	}
	return d
}

// needsSignature reports whether the node fetches nothing of a model before it has verified its signature.
func (p *Peer) needsSignature(m wire.DesiredModel) bool { return p.demandFor(m).rule.Enforced() }

// checkSignature does what is possible before the download. checkFiles does the rest.
func (t *task) checkSignature(ctx context.Context, repos transfer.Repositories, img *image.Image) (*permission.SignedFiles, error) {
	files, err := t.peer.verifier.Check(ctx, permission.SignatureRequest{
		Rule: t.model.rule, Image: img, AskNeighbours: t.gate.AskForSignatures,
		AskRegistry: func(ctx context.Context, files *model.Image) (signature.Evidence, error) {
			return transfer.AskUntilAnswered(ctx, repos, func(r *registry.Repository) (signature.Evidence, error) {
				return t.model.rule.Gather(ctx, r, img.Digest(), files)
			})
		},
	})
	if files != nil {
		t.signature.Store(nil)
		return files, nil
	}
	return nil, t.noteSignature(img, err)
}

// checkFiles hashes the files for a model.sig. files may be nil.
func (t *task) checkFiles(ctx context.Context, img *image.Image, files *permission.SignedFiles) error {
	if files == nil {
		return nil
	}
	return t.noteSignature(img, files.Check(ctx))
}

// signatureResult is the result of a task's last check.
type signatureResult struct {
	manifest digest.Digest
	err      error
}

// noteSignature records the result of a check for the node's reports. It adds the command that signs to a refusal.
func (t *task) noteSignature(img *image.Image, err error) error {
	if last := t.signature.Swap(&signatureResult{img.Manifest(), err}); last == nil || err == nil {
		t.peer.reportSoon()
	}
	if _, refused := errors.AsType[*signature.Refusal](err); !refused {
		return err
	}
	ref, _ := orasregistry.ParseReference(t.model.Reference) // Registries.Open has parsed it
	ref.Reference = img.Digest().String()
	return problem.Needing(problem.Models, fmt.Errorf(
		"the model waits for its signature: %w. If you trust it, sign it: %s",
		err, t.model.rule.SignCommand(ref.String(), t.model.replica)))
}

// isRefused reports whether an enforced rule keeps the task from its image.
func (t *task) isRefused() bool {
	last := t.signature.Load()
	return t.model.rule.Enforced() && last != nil && last.err != nil
}

// checkSignatureAgain keeps a new part of a selection from getting an old refusal: the model may have been signed since.
// Parts that come during the check share it. p.mu is held.
func (p *Peer) checkSignatureAgain(v *volume) {
	if t := p.taskOf(v); t != nil && t.isRefused() {
		t.retry()
	}
}

// warnUntilSigned checks the image for a rule that only warns. No Pod waits for that, so it begins after the download.
func (t *task) warnUntilSigned(ctx context.Context, repos transfer.Repositories, img *image.Image) {
	pauses := retry.Policy{Base: retryPolicy.Base, Max: t.peer.cfg.ResolveEvery}
	for failures := 0; t.awaitAvailable(ctx); failures++ {
		files, err := t.checkSignature(ctx, repos, img)
		if err == nil {
			err = t.checkFiles(ctx, img, files)
		}
		if err == nil || ctx.Err() != nil {
			return
		}
		if failures == 0 {
			t.log.Warn("an enforced signature rule would refuse the model", "error", err)
		}
		if retry.Sleep(ctx, pauses.Pause(failures)) != nil {
			return
		}
	}
}

// awaitAvailable returns false if ctx ends before the model is available.
func (t *task) awaitAvailable(ctx context.Context) bool {
	for {
		changed := *t.peer.taskChanged.Load()
		if t.availableAt() != "" {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

// unsignedMounts returns the mounted volumes that their rule does not accept: it only warns, or it has changed.
func (p *Peer) unsignedMounts() (all []nodereport.Unsigned) {
	if p.cfg.Signatures == nil {
		return nil
	}
	var mounts []ruledMount
	p.mu.Lock()
	for _, v := range p.volumes {
		if rule := p.demandOf(v).rule; rule != nil && v.manifest != "" && v.reference != "" {
			mounts = append(mounts, ruledMount{v.Volume, v.manifest, rule, p.taskOf(v)})
		}
	}
	p.mu.Unlock()
	for _, m := range mounts {
		if err := m.check(p.verifier); err != nil {
			all = append(all, nodereport.Unsigned{Volume: m.Volume, Why: err})
		}
	}
	return all
}

// ruledMount is a mounted volume with a signature rule.
type ruledMount struct {
	csi.Volume
	manifest digest.Digest
	rule     *signature.Rule
	task     *task // nil for an inline volume of an earlier run
}

func (m ruledMount) check(v *permission.Verifier) error {
	if m.task != nil {
		switch last := m.task.signature.Load(); {
		case last == nil && !m.task.isStuck(): // a check is under way
			return nil
		case last != nil && last.manifest == m.manifest:
			if _, refused := errors.AsType[*signature.Refusal](last.err); refused || last.err == nil {
				return last.err
			}
		}
	}
	return v.CheckMounted(m.rule, m.manifest)
}
