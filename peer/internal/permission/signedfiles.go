package permission

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/peer/internal/image"
	"github.com/shoal-project/shoal/peer/internal/state"
)

// SignedFiles is the rest of a check that relies on model.sig. That signs no image, and whoever pushes writes the file table.
// So only the files themselves can prove anything.
type SignedFiles struct {
	verifier *Verifier
	request  SignatureRequest
	verdict  signature.Verdict
}

// listedFiles identifies a comparison of an image's files with a model.sig.
type listedFiles struct{ manifest, list digest.Digest }

func hasModelSig(img *model.Image) bool {
	return img != nil && slices.ContainsFunc(img.Layers, func(l model.Layer) bool {
		return slices.ContainsFunc(l.Files, func(f model.TarFile) bool { return f.Path == "model.sig" })
	})
}

// checkTable refuses before the download what cannot pass after it.
func (v *Verifier) checkTable(img *image.Image, list *signature.FileList) error {
	if img.Model == nil {
		return &signature.Refusal{Why: "model.sig counts only in images that Shoal has packed"}
	}
	if refusal, _, fresh := v.wrongFiles.Get(listedFiles{img.Manifest(), list.Digest()}, time.Now()); fresh {
		return refusal
	}
	return list.CheckTable(img.Model)
}

// Check hashes the files. All layers must be complete. It does nothing if the files have passed before:
// the manifest determines every piece, and the store guards the pieces.
func (f *SignedFiles) Check(ctx context.Context) error {
	v, img, list := f.verifier, f.request.Image, f.verdict.Files
	end, err := v.hashing.Lock(ctx, img.Manifest())
	if err != nil {
		return err
	}
	defer end()
	if v.checkSaved(f.request.question()) == nil {
		return nil
	}
	if err := v.checkTable(img, list); err != nil { // another task may just have found a wrong file
		return err
	}
	// Memory is not enough for this mark: it protects the files of running Pods after a restart.
	if saved, _ := v.saved.Signatures(img.Manifest()); !saved.ByFiles {
		if err := v.update(img.Manifest(), func(s *state.Signatures) { s.ByFiles = true }); err != nil {
			return fmt.Errorf("save the signature: %w", err)
		}
	}
	dir, err := img.MakeAvailable(ctx, v.store, "", v.saved.MayUnpack) // without a name, no program finds it
	if err != nil {
		return err
	}
	err = list.CheckFolder(ctx, dir)
	if err == nil {
		v.keep(f.request, f.verdict)
	} else if _, refused := errors.AsType[*signature.Refusal](err); refused && v.store.CheckModel(ctx, img.Manifest()) == nil {
		v.wrongFiles.Put(listedFiles{img.Manifest(), list.Digest()}, err, time.Now())
	}
	return err
}
