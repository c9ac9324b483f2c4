package signature

import (
	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/signature/modelsig"
)

const modelSigName = modelsig.Name

func (r *Rule) checkModelSig(raw []byte) (Verdict, error) {
	if len(raw) > maxModelSig {
		return Verdict{}, errOversized
	}
	s, err := parseBundle(modelSigName, raw)
	if err != nil {
		return Verdict{}, err
	}
	signer, err := r.findSigner(s)
	if err != nil {
		return Verdict{}, err
	}
	files, err := modelsig.ParseStatement(s.bundle.GetDsseEnvelope().GetPayload())
	if err != nil {
		return Verdict{}, fail(almostRight, "%v", err)
	}
	list := &FileList{digest: digest.FromBytes(raw), files: files}
	return Verdict{Signer: signer, Evidence: Evidence{ModelSig: raw}, Files: list}, nil
}
