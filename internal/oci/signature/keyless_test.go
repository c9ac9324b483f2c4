package signature_test

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	protorekor "github.com/sigstore/protobuf-specs/gen/pb-go/rekor/v1"
	"github.com/sigstore/sigstore-go/pkg/root"
	"github.com/sigstore/sigstore-go/pkg/testing/ca"
	"github.com/sigstore/sigstore-go/pkg/tlog"
	"github.com/sigstore/sigstore/pkg/cryptoutils"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
)

const (
	issuer        = "https://login.example.com"
	subject       = "ci@example.com"
	ofIssuer      = "issuer: '" + issuer + "', "
	rightIdentity = ofIssuer + "subject: " + subject
)

var b64 = base64.StdEncoding.EncodeToString

// authority writes the signatures of sigstore-go's test authority as tools store them.
type authority struct{ *ca.VirtualSigstore }

func newAuthority() authority { return authority{must(ca.NewVirtualSigstore())} }

// trustedRoot has the certificate authority, and those of the services "log", "time" and "ct" that are named.
func (a authority) trustedRoot(services ...string) string {
	offer := func(name string, logs map[string]*root.TransparencyLog) map[string]*root.TransparencyLog {
		if !slices.Contains(services, name) {
			return nil
		}
		for id, log := range logs {
			log.ID = must(hex.DecodeString(id))
		}
		return logs
	}
	var clocks []root.TimestampingAuthority
	if slices.Contains(services, "time") {
		clocks = a.TimestampingAuthorities()
	}
	trusted := must(root.NewTrustedRoot(root.TrustedRootMediaType01, a.FulcioCertificateAuthorities(),
		offer("ct", a.CTLogs()), clocks, offer("log", a.RekorLogs())))
	return string(must(trusted.MarshalJSON()))
}

func (a authority) promise(entry *protorekor.TransparencyLogEntry) []byte {
	return must(a.RekorSignPayload(tlog.RekorPayload{
		Body: b64(entry.CanonicalizedBody), IntegratedTime: entry.IntegratedTime, LogIndex: entry.LogIndex,
		LogID: must(a.RekorLogID()),
	}))
}

func (a authority) bundle(subject string, statement []byte) []byte {
	return a.marshal(must(a.AttestAtTime(subject, issuer, statement, time.Now().Add(time.Minute), true)))
}

func (a authority) marshal(entity *ca.TestEntity) []byte {
	entry := must(entity.TlogEntries())[0].TransparencyLogEntry()
	if entry.KindVersion == nil { // Rekor 1
		entry.KindVersion = &protorekor.KindVersion{Kind: "dsse", Version: "0.0.1"}
		entry.InclusionPromise = &protorekor.InclusionPromise{SignedEntryTimestamp: a.promise(entry)}
	}
	envelope := must(entity.SignatureContent()).EnvelopeContent().RawEnvelope()
	return fmt.Appendf(nil, `{"mediaType":%q,"verificationMaterial":{"certificate":{"rawBytes":%q},"tlogEntries":[%s],`+
		`"timestampVerificationData":{"rfc3161Timestamps":[{"signedTimestamp":%q}]}},`+
		`"dsseEnvelope":{"payload":%q,"payloadType":%q,"signatures":[{"sig":%q}]}}`,
		signaturetest.BundleType, b64(must(entity.VerificationContent()).Certificate().Raw),
		must(protojson.Marshal(entry)), b64(must(entity.Timestamps())[0]),
		envelope.Payload, envelope.PayloadType, envelope.Signatures[0].Sig)
}

func (a authority) legacy(payload []byte) signature.Legacy {
	entity := must(a.Sign(subject, issuer, payload))
	entry := must(entity.TlogEntries())[0].TransparencyLogEntry()
	certificate := must(entity.VerificationContent()).Certificate()
	return signature.Legacy{
		Payload:     payload,
		Signature:   b64(must(entity.SignatureContent()).Signature()),
		Certificate: string(must(cryptoutils.MarshalCertificateToPEM(certificate))),
		Timestamp:   fmt.Sprintf(`{"SignedRFC3161Timestamp":%q}`, b64(must(entity.Timestamps())[0])),
		LogEntry: fmt.Sprintf(
			`{"SignedEntryTimestamp":%q,"Payload":{"body":%q,"integratedTime":%d,"logIndex":%d,"logID":%q}}`,
			b64(a.promise(entry)), b64(entry.CanonicalizedBody), entry.IntegratedTime, entry.LogIndex,
			must(a.RekorLogID())),
	}
}

func keylessPolicy(trustedRoot, identity string) string {
	return fmt.Sprintf("trustedRoot: %q\nrules: [{namespaces: ['*'], identities: [{%s}]}]", trustedRoot, identity)
}

func keylessRule(trustedRoot, identity string) *signature.Rule {
	return must(signature.ParsePolicy([]byte(keylessPolicy(trustedRoot, identity)))).RuleFor("")
}

func TestKeyless(t *testing.T) {
	a, repo := newAuthority(), newRepository(t)
	l := a.legacy(signaturetest.LegacyPayload(someImage))
	signaturetest.AttachLegacy(t, repo, someImage, l.Payload, map[string]string{
		"dev.cosignproject.cosign/signature": l.Signature, "dev.sigstore.cosign/certificate": l.Certificate,
		"dev.sigstore.cosign/bundle": l.LogEntry, "dev.sigstore.cosign/rfc3161timestamp": l.Timestamp,
	})
	formats := map[string]signature.Evidence{
		"bundle":    bundles(a.bundle(subject, signStatement(someImage))),
		"legacy":    must(signature.Gather(t.Context(), repo, someImage, nil)),
		"model.sig": {ModelSig: a.bundle(subject, signaturetest.ModelStatement(someFiles()))},
	}
	usual := a.trustedRoot("log", "time")
	for name, tc := range map[string]struct {
		rule  *signature.Rule
		cause string
	}{
		"right":             {keylessRule(usual, rightIdentity), ""},
		"only a log":        {keylessRule(a.trustedRoot("log"), rightIdentity), ""},
		"only timestamps":   {keylessRule(a.trustedRoot("time"), rightIdentity), ""},
		"pattern":           {keylessRule(usual, ofIssuer+`subjectPattern: '.+@example\.com'`), ""},
		"part of a pattern": {keylessRule(usual, ofIssuer+`subjectPattern: 'ci|example\.com'`), "another identity"},
		"other subject":     {keylessRule(usual, ofIssuer+"subject: cd@example.com"), "another identity"},
		"other issuer":      {keylessRule(usual, "issuer: other, subject: "+subject), "another identity"},
		"only keys":         {ruleOf(t, signaturetest.NewKey(t)), "another identity"},
		"other root":        {keylessRule(newAuthority().trustedRoot("log", "time"), rightIdentity), "trusted root"},
		"no SCT":            {keylessRule(a.trustedRoot("log", "ct"), rightIdentity), "certificate timestamp"},
	} {
		for format, evidence := range formats {
			t.Run(name+"/"+format, func(t *testing.T) {
				_, err := tc.rule.Check(someImage, evidence)
				wantCause(t, err, tc.cause)
			})
		}
	}
}

func TestKeylessProofs(t *testing.T) {
	a, claim, payload := newAuthority(), signStatement(someImage), signaturetest.LegacyPayload(someImage)
	unlogged, swapped := a.legacy(payload), a.legacy(signaturetest.LegacyPayload(otherImage))
	unlogged.LogEntry, swapped.Payload = "", payload
	foreign := must(newAuthority().AttestAtTime(subject, issuer, claim, time.Now(), true))
	content := must(foreign.SignatureContent())
	must(foreign.TlogEntries())[0] = must(a.GenerateTlogEntry(must(foreign.VerificationContent()).Certificate(),
		content.EnvelopeContent().RawEnvelope(), content.Signature(), time.Now().Unix(), true))
	late := must(a.AttestAtTime(subject, issuer, claim, time.Now().Add(30*time.Minute), true))
	checkCases(t, keylessRule(a.trustedRoot("log", "time"), rightIdentity), map[string]checkCase{
		"Rekor 2":                  {bundles(a.marshal(must(a.AttestHashedRekordV2(subject, issuer, claim)))), ""},
		"not in the log":           {legacies(unlogged), "log"},
		"other payload":            {legacies(swapped), "does not confirm"},
		"expired certificate":      {bundles(a.marshal(late)), "validity"},
		"logged, but a foreign CA": {bundles(a.marshal(foreign)), "leaf certificate"},
		"other digest":             {bundles(a.bundle(subject, signStatement(otherImage))), "another digest"},
		"a key":                    {bundles(signaturetest.NewKey(t).Bundle(t, claim)), "another key"},
		"long subject":             {bundles(a.bundle(strings.Repeat("\n", 500)+subject, claim)), "another identity"},
	})
}
