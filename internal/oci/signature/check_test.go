package signature_test

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	cryptorand "crypto/rand"
	"crypto/rsa"
	"encoding/json"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
)

func bundles(raw ...[]byte) signature.Evidence          { return signature.Evidence{Bundles: raw} }
func legacies(l ...signature.Legacy) signature.Evidence { return signature.Evidence{Legacy: l} }

func legacyOf(t testing.TB, key *signaturetest.Key, payload []byte) signature.Legacy {
	return signature.Legacy{Payload: payload, Signature: key.Signature(t, payload)}
}

type checkCase struct {
	evidence signature.Evidence
	cause    string
}

// checkCases also checks that the evidence of a verdict passes again after a node has saved it.
func checkCases(t *testing.T, rule *signature.Rule, cases map[string]checkCase) {
	for name, tc := range cases {
		t.Run(name, func(t *testing.T) {
			verdict, err := rule.Check(someImage, tc.evidence)
			if wantCause(t, err, tc.cause); err != nil {
				return
			}
			var saved signature.Evidence
			raw := must(json.Marshal(verdict.Evidence))
			json.Unmarshal(raw, &saved)
			again, err := rule.Check(someImage, saved)
			if err != nil || again.Signer != verdict.Signer || len(raw) > signature.MaxEvidence ||
				len(saved.Bundles) > 1 {
				t.Errorf("%d saved bytes: %q, %v", len(raw), again.Signer, err)
			}
		})
	}
}

func TestRefusalNamesItsCause(t *testing.T) {
	key, stranger := signaturetest.NewKey(t), signaturetest.NewKey(t)
	good, foreign := key.Bundle(t, signStatement(someImage)), stranger.Bundle(t, signStatement(someImage))
	sbom := key.Bundle(t, signaturetest.Statement(someImage, "https://spdx.dev/Document", "{}"))
	payload, modelSig := signaturetest.LegacyPayload(someImage), key.ModelSig(t, someFiles())
	padded := func(raw []byte, size int) []byte { return append(bytes.Repeat([]byte(" "), size-len(raw)), raw...) }
	otherType := bytes.ReplaceAll(payload, []byte("cosign"), nil)
	logged := legacyOf(t, key, payload)
	logged.LogEntry = newAuthority().legacy(payload).LogEntry
	withEntry := bytes.Replace(good, []byte(`"publicKey"`), []byte(`"tlogEntries":[{"logIndex":"1"}],"publicKey"`), 1)
	rule := ruleOf(t, signaturetest.NewKey(t), key)
	checkCases(t, rule, map[string]checkCase{
		"among junk":           {bundles(nil, []byte("{}"), sbom, foreign, good), ""},
		"unknown log":          {bundles(withEntry), ""},
		"nothing":              {bundles(), "has no signature"},
		"junk":                 {bundles([]byte("{}")), "malformed"},
		"other key":            {bundles(foreign, sbom), "another key"},
		"other key, reversed":  {bundles(sbom, foreign), "another key"},
		"other digest":         {bundles(key.Bundle(t, signStatement(otherImage)), foreign), "another digest"},
		"attestation":          {bundles(sbom), "attestation"},
		"too many":             {bundles(slices.Repeat([][]byte{good}, 101)...), "more than 100"},
		"too large":            {bundles(padded(good, 64<<10+1)), "more than 64 KiB"},
		"legacy, unknown log":  {legacies(logged), ""},
		"legacy, other key":    {legacies(legacyOf(t, stranger, payload)), "another key"},
		"legacy, other digest": {legacies(legacyOf(t, key, signaturetest.LegacyPayload(otherImage))), "another digest"},
		"legacy, other type":   {legacies(legacyOf(t, key, otherType)), "malformed"},
		"model.sig, other key": {signature.Evidence{ModelSig: stranger.ModelSig(t, someFiles())}, "another key"},
		"model.sig, largest":   {signature.Evidence{ModelSig: padded(modelSig, 8<<20)}, ""},
		"model.sig, too large": {signature.Evidence{ModelSig: padded(modelSig, 8<<20+1)}, "more than 8 MiB"},
		"model.sig as bundle":  {bundles(modelSig), "attestation"},
		"bundle as model.sig":  {signature.Evidence{ModelSig: good}, "unsupported predicate"},
	})
	if must(rule.Check(someImage, signature.Evidence{Bundles: [][]byte{good}, ModelSig: modelSig})).Files != nil {
		t.Error("the files must be hashed in spite of a cosign signature")
	}
}

func kindsOfKeys(t *testing.T) map[string]*signaturetest.Key {
	p384 := must(ecdsa.GenerateKey(elliptic.P384(), cryptorand.Reader))
	rsaKey := must(rsa.GenerateKey(cryptorand.Reader, 2048))
	edwards := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	return map[string]*signaturetest.Key{
		"P-256":              signaturetest.NewKey(t),
		"P-384":              signaturetest.KeyOf(t, p384, crypto.SHA384),
		"P-384 with SHA-256": signaturetest.KeyOf(t, p384, crypto.SHA256),
		"RSA":                signaturetest.KeyOf(t, rsaKey, crypto.SHA256),
		"RSA with SHA-512":   signaturetest.KeyOf(t, rsaKey, crypto.SHA512),
		"RSA-PSS":            signaturetest.KeyOf(t, rsaKey, &rsa.PSSOptions{Hash: crypto.SHA384}),
		"P-384 with SHA-512": signaturetest.KeyOf(t, p384, crypto.SHA512),
		"Ed25519":            signaturetest.KeyOf(t, edwards, crypto.Hash(0)),
		"Ed25519ph":          signaturetest.KeyOf(t, edwards, crypto.SHA512),
	}
}

func TestKindsOfKeys(t *testing.T) {
	for name, key := range kindsOfKeys(t) {
		checkCases(t, ruleOf(t, key), map[string]checkCase{
			name + "/bundle":    {bundles(key.Bundle(t, signStatement(someImage))), ""},
			name + "/legacy":    {legacies(legacyOf(t, key, signaturetest.LegacyPayload(someImage))), ""},
			name + "/model.sig": {signature.Evidence{ModelSig: key.ModelSig(t, someFiles())}, ""},
		})
	}
}

func TestChangedPayloadNeverPasses(t *testing.T) {
	key, random := signaturetest.NewKey(t), rand.New(rand.NewPCG(3, 4))
	flip := func(raw []byte) []byte {
		raw = slices.Clone(raw)
		raw[random.IntN(len(raw))] ^= 1 << random.IntN(8)
		return raw
	}
	forge := func(claim []byte) []byte {
		return bytes.Replace(key.Bundle(t, claim), []byte(b64(claim)), []byte(b64(flip(claim))), 1)
	}
	rule := ruleOf(t, key)
	for range 200 {
		e := legacies(legacyOf(t, key, signaturetest.LegacyPayload(someImage)))
		e.Legacy[0].Payload = flip(e.Legacy[0].Payload)
		e.Bundles = [][]byte{forge(signStatement(someImage))}
		e.ModelSig = forge(signaturetest.ModelStatement(someFiles()))
		_, err := rule.Check(someImage, e)
		wantCause(t, err, "another key")
	}
}

// FuzzEvidence changes signatures of another image, so none may pass.
func FuzzEvidence(f *testing.F) {
	a, key := newAuthority(), signaturetest.NewKey(f)
	f.Add(a.bundle(subject, signStatement(otherImage)))
	f.Add(key.Bundle(f, signStatement(otherImage)))
	f.Add(must(json.Marshal(legacies(a.legacy(signaturetest.LegacyPayload(otherImage))))))
	rules := []*signature.Rule{ruleOf(f, key), keylessRule(a.trustedRoot("time"), rightIdentity)}
	f.Fuzz(func(t *testing.T, raw []byte) {
		evidence := signature.Evidence{Bundles: [][]byte{raw}, ModelSig: raw}
		json.Unmarshal(raw, &evidence)
		for _, rule := range rules {
			_, err := rule.Check(someImage, evidence)
			wantCause(t, err, " ")
		}
	})
}

func BenchmarkCheck(b *testing.B) {
	a, key := newAuthority(), signaturetest.NewKey(b)
	run := func(name string, rule *signature.Rule, bundle []byte) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				must(rule.Check(someImage, bundles(bundle)))
			}
		})
	}
	run("key", ruleOf(b, key), key.Bundle(b, signStatement(someImage)))
	run("keyless", keylessRule(a.trustedRoot("log", "time"), rightIdentity),
		a.bundle(subject, signStatement(someImage)))
}
