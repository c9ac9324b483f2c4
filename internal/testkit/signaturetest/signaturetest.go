// Package signaturetest makes keys, signatures and policies for tests. It writes the formats by hand, so that it shares
// no mistake with package signature.
package signaturetest

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/errdef"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/signature"
)

// Names that cosign uses.
const (
	BundleType    = "application/vnd.dev.sigstore.bundle.v0.3+json"
	LegacyType    = "application/vnd.dev.cosign.simplesigning.v1+json"
	SignPredicate = "https://sigstore.dev/cosign/sign/v1"
)

// Key is a key pair.
type Key struct {
	// Public and Private are in PEM form. Private is not encrypted.
	Public, Private string

	signer  crypto.Signer
	options crypto.SignerOpts
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// NewKey returns a key of the kind that cosign generates.
func NewKey(t testing.TB) *Key {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	return KeyOf(t, private, crypto.SHA256)
}

// KeyOf returns a key of another kind.
func KeyOf(t testing.TB, signer crypto.Signer, options crypto.SignerOpts) *Key {
	t.Helper()
	public, err := x509.MarshalPKIXPublicKey(signer.Public())
	check(t, err)
	private, err := x509.MarshalPKCS8PrivateKey(signer)
	check(t, err)
	return &Key{
		Public:  string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: public})),
		Private: string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})),
		signer:  signer, options: options,
	}
}

// Signature returns the signature of a message in base64.
func (k *Key) Signature(t testing.TB, message []byte) string {
	t.Helper()
	raw, err := crypto.SignMessage(k.signer, rand.Reader, message, k.options)
	check(t, err)
	return base64.StdEncoding.EncodeToString(raw)
}

// Statement returns an in-toto statement about d. predicate is JSON.
func Statement(d digest.Digest, predicateType, predicate string) []byte {
	return fmt.Appendf(nil, `{"_type":"https://in-toto.io/Statement/v1","subject":[{"digest":{%q:%q}}],`+
		`"predicateType":%q,"predicate":%s}`, d.Algorithm(), d.Encoded(), predicateType, predicate)
}

// Bundle returns a Sigstore bundle with the signed statement.
func (k *Key) Bundle(t testing.TB, statement []byte) []byte {
	t.Helper()
	const kind = "application/vnd.in-toto+json"
	signed := k.Signature(t, fmt.Appendf(nil, "DSSEv1 %d %s %d %s", len(kind), kind, len(statement), statement))
	return fmt.Appendf(nil, `{"mediaType":%q,"verificationMaterial":{"publicKey":{"hint":"test"}},`+
		`"dsseEnvelope":{"payload":%q,"payloadType":%q,"signatures":[{"sig":%q}]}}`,
		BundleType, base64.StdEncoding.EncodeToString(statement), kind, signed)
}

// Attach pushes a bundle as a referrer of the image d.
func Attach(t testing.TB, repo *registry.Repository, d digest.Digest, bundle []byte) {
	t.Helper()
	image, err := repo.Resolve(t.Context(), d.String())
	check(t, err)
	layer, err := oras.PushBytes(t.Context(), repo, BundleType, bundle)
	check(t, err)
	_, err = oras.PackManifest(t.Context(), repo, oras.PackManifestVersion1_1, BundleType,
		oras.PackManifestOptions{Subject: &image, Layers: []ocispec.Descriptor{layer}})
	check(t, err)
}

// Sign signs the image d as cosign 3 does.
func (k *Key) Sign(t testing.TB, repo *registry.Repository, d digest.Digest) {
	t.Helper()
	Attach(t, repo, d, k.Bundle(t, Statement(d, SignPredicate, "{}")))
}

// Attest attaches a signed SBOM to the image d.
func (k *Key) Attest(t testing.TB, repo *registry.Repository, d digest.Digest) {
	t.Helper()
	Attach(t, repo, d, k.Bundle(t, Statement(d, "https://spdx.dev/Document", "{}")))
}

// LegacyPayload returns what cosign 2 signs for the image d.
func LegacyPayload(d digest.Digest) []byte {
	return fmt.Appendf(nil, `{"critical":{"identity":{"docker-reference":"example.com/model"},`+
		`"image":{"docker-manifest-digest":%q},"type":"cosign container image signature"},"optional":null}`, d)
}

// SignLegacy signs the image d as cosign 2 does.
func (k *Key) SignLegacy(t testing.TB, repo *registry.Repository, d digest.Digest) {
	t.Helper()
	payload := LegacyPayload(d)
	AttachLegacy(t, repo, d, payload, map[string]string{"dev.cosignproject.cosign/signature": k.Signature(t, payload)})
}

// AttachLegacy adds a layer to the tag sha256-HEX.sig of the image d.
func AttachLegacy(
	t testing.TB, repo *registry.Repository, d digest.Digest, payload []byte, annotations map[string]string,
) {
	t.Helper()
	tag := "sha256-" + d.Encoded() + ".sig"
	manifest := ocispec.Manifest{MediaType: ocispec.MediaTypeImageManifest}
	manifest.SchemaVersion = 2
	if old, err := repo.GetManifest(t.Context(), tag); !errors.Is(err, errdef.ErrNotFound) {
		check(t, err)
		check(t, json.Unmarshal(old.Content, &manifest))
	}
	layer, err := oras.PushBytes(t.Context(), repo, LegacyType, payload)
	check(t, err)
	layer.Annotations = annotations
	manifest.Layers = append(manifest.Layers, layer)
	manifest.Config, err = oras.PushBytes(t.Context(), repo, ocispec.MediaTypeImageConfig, []byte("{}"))
	check(t, err)
	raw, err := json.Marshal(manifest)
	check(t, err)
	_, err = oras.TagBytes(t.Context(), repo, manifest.MediaType, raw, tag)
	check(t, err)
}

// ModelStatement returns the statement of a model.sig for files, which are given by path.
func ModelStatement(files map[string][]byte) []byte {
	var resources []string
	var sums []byte
	for _, path := range slices.Sorted(maps.Keys(files)) {
		sum := sha256.Sum256(files[path])
		sums = append(sums, sum[:]...)
		resources = append(resources, fmt.Sprintf(`{"name":%q,"algorithm":"sha256","digest":"%x"}`, path, sum))
	}
	return Statement(digest.FromBytes(sums), "https://model_signing/signature/v1.0",
		`{"serialization":{"method":"files","hash_type":"sha256","allow_symlinks":false},`+
			`"resources":[`+strings.Join(resources, ",")+`]}`)
}

// ModelSig returns the content of a model.sig for files, which are given by path.
func (k *Key) ModelSig(t testing.TB, files map[string][]byte) []byte {
	t.Helper()
	return k.Bundle(t, ModelStatement(files))
}

// Rule returns an item of the list "rules", as one line of YAML.
func Rule(mode, namespace string, keys ...*Key) string {
	quoted := make([]string, len(keys))
	for i, k := range keys {
		quoted[i] = strconv.Quote(k.Public)
	}
	return fmt.Sprintf("- {mode: %q, namespaces: [%q], keys: [%s]}\n", mode, namespace, strings.Join(quoted, ", "))
}

func policyText(rules []string) []byte {
	if len(rules) == 0 {
		return []byte("rules: []\n")
	}
	return []byte("rules:\n" + strings.Join(rules, "\n"))
}

// Policy returns a policy with results of Rule.
func Policy(t testing.TB, rules ...string) *signature.Policy {
	t.Helper()
	policy, err := signature.ParsePolicy(policyText(rules))
	check(t, err)
	return policy
}

// PolicyFile writes a policy with results of Rule, and returns the name of the file.
func PolicyFile(t testing.TB, rules ...string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "policy.yaml")
	check(t, os.WriteFile(name, policyText(rules), 0o644))
	return name
}

// SignAsReferrer signs the image d as cosign 2 does with --registry-referrers-mode, after another
// key has signed it.
func (k *Key) SignAsReferrer(t testing.TB, repo *registry.Repository, d digest.Digest) {
	t.Helper()
	image, err := repo.Resolve(t.Context(), d.String())
	check(t, err)
	options, payload := oras.PackManifestOptions{Subject: &image}, LegacyPayload(d)
	for _, key := range []*Key{NewKey(t), k} {
		payload = append(payload, '\n') // as with other annotations, the layers are different blobs
		layer, err := oras.PushBytes(t.Context(), repo, LegacyType, payload)
		check(t, err)
		layer.Annotations = map[string]string{"dev.cosignproject.cosign/signature": key.Signature(t, payload)}
		options.Layers = append(options.Layers, layer)
	}
	const kind = "application/vnd.dev.cosign.artifact.sig.v1+json"
	_, err = oras.PackManifest(t.Context(), repo, oras.PackManifestVersion1_1, kind, options)
	check(t, err)
}
