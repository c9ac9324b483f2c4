package signature

import (
	"encoding/json"
	"slices"

	"github.com/opencontainers/go-digest"
	protobundle "github.com/sigstore/protobuf-specs/gen/pb-go/bundle/v1"
	"github.com/sigstore/sigstore-go/pkg/bundle"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/shoal-project/shoal/internal/oci/sigformat"
	"github.com/shoal-project/shoal/internal/oci/signature/modelsig"
	"github.com/shoal-project/shoal/internal/stream"
)

const (
	// maxSignatures limits the referrers of an image, and also its legacy signatures.
	maxSignatures = sigformat.MaxListed
	// maxSignature limits the bytes of a cosign signature and of its manifest. A keyless one has about 10 KiB.
	maxSignature = 64 << 10
	maxModelSig  = modelsig.MaxBytes
	// maxItems limits the items in the lists of a bundle. The longest list is a log's proof, with about 30 hashes.
	maxItems = 1000

	// MaxEvidence limits the bytes of Verdict.Evidence as JSON.
	MaxEvidence = maxModelSig/3*4 + 1024
)

const (
	// signPredicate tells a signature from an attestation, such as an SBOM, which approves nothing.
	signPredicate = sigformat.SignPredicate
	theImage      = "the image"
)

// Evidence is what may be signatures of an image. None of it is trusted. Nodes save its JSON and hand it on.
type Evidence struct {
	Bundles  [][]byte `json:"bundles,omitempty"`
	Legacy   []Legacy `json:"legacy,omitempty"`
	ModelSig []byte   `json:"modelSig,omitempty"`

	// These say what Gather has left out. They only choose the words of a refusal.
	Oversized  bool `json:"oversized,omitempty"`
	Unreadable bool `json:"unreadable,omitempty"`
	Attested   bool `json:"attested,omitempty"`
}

// Verdict describes the signature that satisfies a rule.
type Verdict struct {
	// Signer names the key or identity, for people.
	Signer string
	// Evidence has only that signature.
	Evidence Evidence
	// Files is set if the signature is model.sig. The model counts as signed only after its files were hashed.
	Files *FileList
}

var (
	errAttestation = fail(attestation, "%s has an attestation, which does not count as a signature", theImage)
	errOversized   = fail(oversized, "the model has no signature within the limits: "+
		"one has more than %d KiB, or %s has more than %d MiB", maxSignature>>10, modelSigName, maxModelSig>>20)
	errTooMany = refuse("%s has more than %d signatures and other referrers, or their list is too large: "+
		"delete those that are not needed", theImage, maxSignatures)
)

// Check looks for a signature of the image d that satisfies the rule, whatever its mode. It prefers cosign's
// signatures to model.sig. It does no I/O, and its error is a *Refusal. r must not be nil.
func (r *Rule) Check(d digest.Digest, e Evidence) (Verdict, error) {
	if len(e.Bundles) > maxSignatures || len(e.Legacy) > 2*maxSignatures { // of tag and referrers
		return Verdict{}, errTooMany
	}
	failures := e.leftOut()
	for _, raw := range e.Bundles {
		signer, err := r.checkBundle(d, raw)
		if err == nil {
			return Verdict{Signer: signer, Evidence: Evidence{Bundles: [][]byte{raw}}}, nil
		}
		failures = append(failures, err)
	}
	for _, legacy := range e.Legacy {
		signer, err := r.checkLegacy(d, legacy)
		if err == nil {
			return Verdict{Signer: signer, Evidence: Evidence{Legacy: []Legacy{legacy}}}, nil
		}
		failures = append(failures, err)
	}
	if e.ModelSig != nil {
		verdict, err := r.checkModelSig(e.ModelSig)
		if err == nil {
			return verdict, nil
		}
		failures = append(failures, err)
	}
	return Verdict{}, mostRelevant(failures)
}

func (e Evidence) leftOut() (failures []error) {
	if e.Oversized {
		failures = append(failures, errOversized)
	}
	if e.Unreadable {
		failures = append(failures, malformed(theImage))
	}
	if e.Attested {
		failures = append(failures, errAttestation)
	}
	return failures
}

// statement is an in-toto statement, the payload of a bundle's envelope.
type statement struct {
	Type          string          `json:"_type"`
	Subject       []subject       `json:"subject"`
	PredicateType string          `json:"predicateType"`
	Predicate     json.RawMessage `json:"predicate"`
}

type subject struct {
	Digest map[digest.Algorithm]string `json:"digest"`
}

func (s statement) isAbout(d digest.Digest) bool {
	return d.Validate() == nil && slices.ContainsFunc(s.Subject, func(s subject) bool {
		return s.Digest[d.Algorithm()] == d.Encoded()
	})
}

func (r *Rule) checkBundle(d digest.Digest, raw []byte) (signer string, err error) {
	if len(raw) > maxSignature {
		return "", errOversized
	}
	s, err := parseBundle(theImage, raw)
	if err != nil {
		return "", err
	}
	var claim statement
	switch err := json.Unmarshal(s.bundle.GetDsseEnvelope().GetPayload(), &claim); {
	case err != nil:
		return "", malformed(theImage)
	case claim.PredicateType != signPredicate:
		return "", errAttestation
	}
	if signer, err = r.findSigner(s); err == nil && !claim.isAbout(d) {
		return "", errOtherDigest
	}
	return signer, err
}

var errOtherDigest = fail(almostRight, "%s has a signature that was made for another digest", theImage)

// parseBundle reads a bundle whose envelope has an in-toto statement.
func parseBundle(what string, raw []byte) (signed, error) {
	b := &protobundle.Bundle{}
	// model_signing 1.0 describes its key with fields that a bundle does not have.
	decoder := protojson.UnmarshalOptions{DiscardUnknown: true}
	if stream.UnmarshalJSON(raw, &struct{}{}, maxItems) != nil || decoder.Unmarshal(raw, b) != nil ||
		b.GetDsseEnvelope().GetPayloadType() != bundle.IntotoMediaType {
		return signed{}, malformed(what)
	}
	for _, s := range b.GetDsseEnvelope().GetSignatures() {
		s.Keyid = "" // only a hint, but sigstore-go skips a signature whose hint it does not expect
	}
	return signed{what: what, bundle: b}, nil
}
