package signature

import (
	"bytes"
	"crypto"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"regexp"
	"time"

	protobundle "github.com/sigstore/protobuf-specs/gen/pb-go/bundle/v1"
	protocommon "github.com/sigstore/protobuf-specs/gen/pb-go/common/v1"
	"github.com/sigstore/sigstore-go/pkg/bundle"
	"github.com/sigstore/sigstore-go/pkg/fulcio/certificate"
	"github.com/sigstore/sigstore-go/pkg/root"
	"github.com/sigstore/sigstore-go/pkg/verify"
	"github.com/sigstore/sigstore/pkg/cryptoutils"
	sigstore "github.com/sigstore/sigstore/pkg/signature"
	"github.com/sigstore/sigstore/pkg/signature/options"
)

// publicKey is a trusted key.
type publicKey struct {
	fingerprint [sha256.Size]byte  // of its DER form
	verifiers   []*verify.Verifier // one for each algorithm with which tools use such a key
}

// parsePublicKeys reads one or more keys. Its errors never quote the text, which may be a private key.
func parsePublicKeys(text []byte) ([]publicKey, error) {
	if bytes.Contains(text, []byte("PRIVATE KEY")) {
		return nil, errors.New("this is a private key: keep it secret, and use the public one (cosign.pub)")
	}
	var keys []publicKey
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" {
			return nil, errors.New("this is a certificate: use the public key of the signer's own certificate, " +
				`which "openssl x509 -pubkey -noout -in FILE" prints`)
		}
		public, err := cryptoutils.UnmarshalPEMToPublicKey(pem.EncodeToMemory(block))
		if err != nil {
			return nil, fmt.Errorf("the PEM block %.40q is no valid public key: copy cosign.pub again", block.Type)
		}
		key, err := newPublicKey(public)
		if err != nil {
			return nil, err
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 || len(keys) != bytes.Count(text, []byte("-----BEGIN")) { // pem.Decode skips damaged blocks
		return nil, errors.New(`want the whole text of cosign.pub, from "-----BEGIN PUBLIC KEY-----" on, ` +
			"with its line breaks")
	}
	return keys, nil
}

func newPublicKey(public crypto.PublicKey) (publicKey, error) {
	algorithms, err := algorithmsOf(public)
	if err != nil {
		return publicKey{}, fmt.Errorf("%w: use ECDSA, Ed25519, or RSA with 2048, 3072 or 4096 bits", err)
	}
	der, err := x509.MarshalPKIXPublicKey(public)
	if err != nil {
		return publicKey{}, err
	}
	key := publicKey{fingerprint: sha256.Sum256(der)}
	for _, algorithm := range algorithms {
		// Each tool makes the hint in its own way, so it is ignored.
		material := root.NewTrustedPublicKeyMaterial(func(string) (root.TimeConstrainedVerifier, error) {
			return root.NewExpiringKey(algorithm, time.Time{}, time.Time{}), nil
		})
		verifier, err := verify.NewVerifier(material, verify.WithNoObserverTimestamps(),
			verify.WithoutStatementPredicate())
		if err != nil {
			return publicKey{}, err
		}
		key.verifiers = append(key.verifiers, verifier)
	}
	return key, nil
}

// algorithmsOf returns the algorithms that cosign may use with a key. A key in a cloud's key service
// has its own hash and padding, which neither the public key nor the signature names.
func algorithmsOf(public crypto.PublicKey) ([]sigstore.Verifier, error) {
	usual, err := sigstore.LoadDefaultVerifier(public)
	if err != nil {
		return nil, err
	}
	if _, ok := public.(ed25519.PublicKey); ok {
		prehashed, err := sigstore.LoadDefaultVerifier(public, options.WithED25519ph())
		return []sigstore.Verifier{usual, prehashed}, err
	}
	var all []sigstore.Verifier
	for _, hash := range []crypto.Hash{crypto.SHA256, crypto.SHA384, crypto.SHA512} {
		plain, err := sigstore.LoadVerifier(public, hash)
		if err != nil {
			return nil, err
		}
		all = append(all, plain)
		if key, ok := public.(*rsa.PublicKey); ok {
			pss, err := sigstore.LoadRSAPSSVerifier(key, hash, nil)
			if err != nil {
				return nil, err
			}
			all = append(all, pss)
		}
	}
	return all, nil
}

type identitySpec struct {
	Issuer         string `yaml:"issuer"`
	Subject        string `yaml:"subject"`
	SubjectPattern string `yaml:"subjectPattern"`
}

// identity is a trusted keyless signer.
type identity = verify.CertificateIdentity

func newIdentity(s identitySpec) (identity, error) {
	if s.Issuer == "" || (s.Subject == "") == (s.SubjectPattern == "") {
		return identity{}, errors.New("want an issuer, and either subject or subjectPattern")
	}
	if s.SubjectPattern != "" {
		// It is compiled alone first, because "a)|(b" would escape from the anchors.
		if _, err := regexp.Compile(s.SubjectPattern); err != nil {
			return identity{}, fmt.Errorf("subjectPattern: %w", err)
		}
		s.SubjectPattern = `\A(?:` + s.SubjectPattern + `)\z`
	}
	return verify.NewShortCertificateIdentity(s.Issuer, "", s.Subject, s.SubjectPattern)
}

// authority checks keyless signatures against a trusted root.
type authority = verify.Verifier

// parseAuthority reads a trusted_root.json. A signature has to be in each kind of log that the root has. Its time
// must be proven by a log or by a timestamp authority, because certificates last only minutes.
func parseAuthority(text string) (_ *authority, err error) {
	defer recoverAs(&err, errors.New("it is malformed"))
	trusted, err := root.NewTrustedRootFromJSON([]byte(text))
	switch {
	case err != nil:
		return nil, err
	case len(trusted.FulcioCertificateAuthorities()) == 0:
		return nil, errors.New("it has no certificate authority")
	case len(trusted.RekorLogs())+len(trusted.TimestampingAuthorities()) == 0:
		return nil, errors.New("it has neither a transparency log nor a timestamp authority")
	}
	required := []verify.VerifierOption{verify.WithObserverTimestamps(1), verify.WithoutStatementPredicate()}
	if len(trusted.RekorLogs()) > 0 {
		required = append(required, verify.WithTransparencyLog(1))
	}
	if len(trusted.CTLogs()) > 0 {
		required = append(required, verify.WithSignedCertificateTimestamps(1))
	}
	return verify.NewVerifier(trusted, required...)
}

// recoverAs turns a panic into an error. The parsers below sigstore-go read what strangers wrote, and one malformed
// signature must not stop every peer.
func recoverAs(err *error, as error) {
	if recover() != nil {
		*err = as
	}
}

// signed is a signature in any format, in the form that sigstore-go checks.
type signed struct {
	what    string // begins the sentence of a refusal
	bundle  *protobundle.Bundle
	message []byte // what is signed, if the bundle has no envelope
}

// artifact tells sigstore-go what is signed. The statement in an envelope is checked by the caller of findSigner.
func (s signed) artifact() verify.ArtifactPolicyOption {
	if s.bundle.GetDsseEnvelope() != nil {
		return verify.WithoutArtifactUnsafe()
	}
	return verify.WithArtifact(bytes.NewReader(s.message))
}

// findSigner returns the name of the key or identity of the rule that has made s.
func (r *Rule) findSigner(s signed) (_ string, err error) {
	defer recoverAs(&err, malformed(s.what))
	// A trusted key needs no certificate and no log entry, so they are not even parsed.
	bare, err := bundle.NewBundle(&protobundle.Bundle{
		MediaType: s.bundle.GetMediaType(), Content: s.bundle.GetContent(),
		VerificationMaterial: &protobundle.VerificationMaterial{
			Content: &protobundle.VerificationMaterial_PublicKey{PublicKey: &protocommon.PublicKeyIdentifier{}},
		},
	})
	if err != nil {
		return "", malformed(s.what)
	}
	for _, key := range r.keys {
		for _, verifier := range key.verifiers {
			if _, err := verifier.Verify(bare, verify.NewPolicy(s.artifact(), verify.WithKey())); err == nil {
				return fmt.Sprintf("key sha256:%x", key.fingerprint[:8]), nil
			}
		}
	}
	material := s.bundle.GetVerificationMaterial()
	if material.GetCertificate() == nil && material.GetX509CertificateChain() == nil {
		return "", fail(wrongSigner, "%s is signed with another key than the policy lists", s.what)
	}
	return r.findIdentity(s)
}

// findIdentity is findSigner for a signature with a certificate.
func (r *Rule) findIdentity(s signed) (string, error) {
	entity, claimed, err := parseKeyless(s.bundle)
	if err != nil {
		return "", fail(wrongSigner,
			"%s is signed with another key, or has an unsupported certificate or log entry: %s",
			s.what, quote(err.Error(), 150))
	}
	id, err := verify.CertificateIdentities(r.identities).Verify(claimed)
	if err != nil {
		return "", fail(wrongSigner, "%s is signed by another identity than the policy lists: %s of the issuer %s",
			s.what, quote(claimed.SubjectAlternativeName, 140), quote(claimed.Issuer, 70))
	}
	_, err = r.authority.Verify(entity, verify.NewPolicy(s.artifact(), verify.WithCertificateIdentity(*id)))
	if err != nil {
		return "", fail(almostRight, "%s has a keyless signature that the trusted root does not confirm "+
			"(renew trustedRoot if it is old): %s", s.what, quote(err.Error(), 170))
	}
	return quote(claimed.SubjectAlternativeName, 300) + " of the issuer " + quote(claimed.Issuer, 200), nil
}

// parseKeyless also returns what the certificate claims, which is not verified yet.
func parseKeyless(b *protobundle.Bundle) (*bundle.Bundle, certificate.Summary, error) {
	entity, err := bundle.NewBundle(b)
	if err != nil {
		return nil, certificate.Summary{}, err
	}
	content, err := entity.VerificationContent()
	if err != nil {
		return nil, certificate.Summary{}, err
	}
	claimed, err := certificate.SummarizeCertificate(content.Certificate())
	return entity, claimed, err
}
