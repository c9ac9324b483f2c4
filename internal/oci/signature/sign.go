package signature

import (
	"bytes"
	"context"
	"crypto"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	protocommon "github.com/sigstore/protobuf-specs/gen/pb-go/common/v1"
	"github.com/sigstore/sigstore-go/pkg/bundle"
	"github.com/sigstore/sigstore-go/pkg/sign"
	"github.com/sigstore/sigstore/pkg/cryptoutils"
	sigstore "github.com/sigstore/sigstore/pkg/signature"
	"google.golang.org/protobuf/encoding/protojson"
	"oras.land/oras-go/v2"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/sigformat"
)

// Signer signs images as cosign 3 does with a key. It tells no transparency log.
type Signer struct {
	pair keyPair
	own  *Rule // trusts only this key
}

// LoadSigner reads a private key in PEM form: cosign's encrypted key, or a plain one.
func LoadSigner(key, password []byte) (*Signer, error) {
	private, err := decryptKey(key, password)
	if trimmed := bytes.TrimRight(password, "\r\n"); err != nil && len(trimmed) < len(password) {
		private, err = decryptKey(key, trimmed) // echo and editors add a line break
	}
	if err != nil {
		return nil, fmt.Errorf("read the private key (want cosign.key and its password): %w", err)
	}
	var pair keyPair
	if pair.signer, err = sigstore.LoadDefaultSigner(private); err != nil {
		return nil, fmt.Errorf("use the private key: %w", err)
	}
	if pair.public, err = pair.signer.PublicKey(); err != nil {
		return nil, err
	}
	if pair.algorithm, err = sigstore.GetDefaultAlgorithmDetails(pair.public); err != nil {
		return nil, err
	}
	public, err := newPublicKey(pair.public)
	if err != nil {
		return nil, err
	}
	pair.hint = base64.StdEncoding.AppendEncode(nil, public.fingerprint[:])
	return &Signer{pair: pair, own: &Rule{warn: true, keys: []publicKey{public}}}, nil
}

// Rule returns a rule that trusts only the signer's key. It has no namespaces, and is not enforced.
func (s *Signer) Rule() *Rule { return s.own }

func decryptKey(key, password []byte) (_ crypto.PrivateKey, err error) {
	defer recoverAs(&err, errors.New("it is malformed"))
	// cosign also encrypts with an empty password, but the library takes nil for "not encrypted".
	return cryptoutils.UnmarshalPEMToPrivateKey(key, cryptoutils.StaticPasswordFunc(append([]byte{}, password...)))
}

// Sign attaches a signature to the image d, and reads it back. It writes nothing if the key has signed d in repo.
func (s *Signer) Sign(ctx context.Context, repo *registry.Repository, d digest.Digest) (added bool, err error) {
	if has, err := s.hasSigned(ctx, repo, d); has || err != nil {
		return false, err
	}
	if err := s.pushBundle(ctx, repo, d); err != nil {
		return false, fmt.Errorf("sign %s: %w", d, err)
	}
	added, err = repo.AwaitListed(ctx, func() (bool, error) { return s.hasSigned(ctx, repo, d) })
	if err == nil && !added {
		err = fmt.Errorf("%s has taken the signature of %s, but does not list it as a referrer", repo.Name(), d)
	}
	return added, err
}

func (s *Signer) hasSigned(ctx context.Context, repo *registry.Repository, d digest.Digest) (bool, error) {
	evidence, err := s.own.Gather(ctx, repo, d, nil)
	if err != nil {
		return false, err
	}
	_, refusal := s.own.Check(d, evidence)
	return refusal == nil, nil
}

func (s *Signer) pushBundle(ctx context.Context, repo *registry.Repository, d digest.Digest) error {
	image, err := repo.Resolve(ctx, d.String())
	if err != nil {
		return err
	}
	payload, err := json.Marshal(statement{
		Type:          "https://in-toto.io/Statement/v1",
		Subject:       []subject{{Digest: map[digest.Algorithm]string{d.Algorithm(): d.Encoded()}}},
		PredicateType: signPredicate,
		Predicate:     json.RawMessage("{}"),
	})
	if err != nil {
		return err
	}
	envelope := &sign.DSSEData{Data: payload, PayloadType: bundle.IntotoMediaType}
	b, err := sign.Bundle(envelope, s.pair, sign.BundleOptions{Context: ctx})
	if err != nil {
		return err
	}
	raw, err := protojson.Marshal(b)
	if err != nil {
		return err
	}
	layer, err := oras.PushBytes(ctx, repo, b.GetMediaType(), raw)
	if err != nil {
		return err
	}
	_, err = oras.PackManifest(ctx, repo, oras.PackManifestVersion1_1, b.GetMediaType(), oras.PackManifestOptions{
		Subject: &image,
		Layers:  []ocispec.Descriptor{layer},
		ManifestAnnotations: map[string]string{
			"dev.sigstore.bundle.content": "dsse-envelope", sigformat.PredicateAnnotation: signPredicate,
		},
	})
	return err
}

// keyPair implements sign.Keypair. sigstore-go has one only for keys that it has generated.
type keyPair struct {
	signer    sigstore.Signer
	public    crypto.PublicKey
	algorithm sigstore.AlgorithmDetails
	hint      []byte
}

func (k keyPair) GetHint() []byte                             { return k.hint }
func (k keyPair) GetPublicKey() crypto.PublicKey              { return k.public }
func (k keyPair) GetHashAlgorithm() protocommon.HashAlgorithm { return k.algorithm.GetProtoHashType() }

// GetKeyAlgorithm is only needed to request a certificate.
func (k keyPair) GetKeyAlgorithm() string { return "" }

func (k keyPair) GetSigningAlgorithm() protocommon.PublicKeyDetails {
	return k.algorithm.GetSignatureAlgorithm()
}

func (k keyPair) GetPublicKeyPem() (string, error) {
	text, err := cryptoutils.MarshalPublicKeyToPEM(k.public)
	return string(text), err
}

// SignData returns no hash, because an envelope records none.
func (k keyPair) SignData(_ context.Context, data []byte) (signature, hash []byte, err error) {
	signature, err = k.signer.SignMessage(bytes.NewReader(data))
	return signature, nil, err
}
