package signature

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"

	"github.com/opencontainers/go-digest"
	protobundle "github.com/sigstore/protobuf-specs/gen/pb-go/bundle/v1"
	protocommon "github.com/sigstore/protobuf-specs/gen/pb-go/common/v1"
	protorekor "github.com/sigstore/protobuf-specs/gen/pb-go/rekor/v1"
)

const legacyMediaType = "application/vnd.dev.cosign.simplesigning.v1+json"

// Legacy is a layer of the tag sha256-HEX.sig: its content, and the annotations that matter.
type Legacy struct {
	Payload     []byte `json:"payload"`
	Signature   string `json:"signature"`
	Certificate string `json:"certificate,omitempty"`
	LogEntry    string `json:"logEntry,omitempty"`
	Timestamp   string `json:"timestamp,omitempty"`
}

// newLegacy leaves out the chain of certificates, because only those of the trusted root count.
func newLegacy(payload []byte, annotations map[string]string) Legacy {
	return Legacy{
		Payload:     payload,
		Signature:   annotations["dev.cosignproject.cosign/signature"],
		Certificate: annotations["dev.sigstore.cosign/certificate"],
		LogEntry:    annotations["dev.sigstore.cosign/bundle"],
		Timestamp:   annotations["dev.sigstore.cosign/rfc3161timestamp"],
	}
}

func (r *Rule) checkLegacy(d digest.Digest, l Legacy) (signer string, err error) {
	if len(l.Payload)+len(l.Signature)+len(l.Certificate)+len(l.LogEntry)+len(l.Timestamp) > maxSignature {
		return "", errOversized
	}
	var claim struct {
		Critical struct {
			Type  string `json:"type"`
			Image struct {
				Digest digest.Digest `json:"docker-manifest-digest"`
			} `json:"image"`
		} `json:"critical"`
	}
	b, err := l.toBundle()
	if err != nil || json.Unmarshal(l.Payload, &claim) != nil ||
		claim.Critical.Type != "cosign container image signature" {
		return "", malformed(theImage)
	}
	signer, err = r.findSigner(signed{what: theImage, bundle: b, message: l.Payload})
	if err == nil && (d == "" || claim.Critical.Image.Digest != d) {
		return "", errOtherDigest
	}
	return signer, err
}

// toBundle returns a bundle of version 0.1. Later versions need a log's proof, and l has only the log's promise.
func (l Legacy) toBundle() (*protobundle.Bundle, error) {
	signature, err := base64.StdEncoding.DecodeString(l.Signature)
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256(l.Payload)
	b := &protobundle.Bundle{
		MediaType: "application/vnd.dev.sigstore.bundle+json;version=0.1",
		Content: &protobundle.Bundle_MessageSignature{MessageSignature: &protocommon.MessageSignature{
			MessageDigest: &protocommon.HashOutput{Algorithm: protocommon.HashAlgorithm_SHA2_256, Digest: sum[:]},
			Signature:     signature,
		}},
	}
	if l.Certificate != "" {
		b.VerificationMaterial, err = l.keylessMaterial()
	}
	return b, err
}

func (l Legacy) keylessMaterial() (*protobundle.VerificationMaterial, error) {
	block, _ := pem.Decode([]byte(l.Certificate))
	if block == nil {
		return nil, errors.New("the certificate is no PEM")
	}
	material := &protobundle.VerificationMaterial{Content: &protobundle.VerificationMaterial_Certificate{
		Certificate: &protocommon.X509Certificate{RawBytes: block.Bytes},
	}}
	if l.LogEntry != "" {
		entry, err := parseLogEntry(l.LogEntry)
		if err != nil {
			return nil, err
		}
		material.TlogEntries = []*protorekor.TransparencyLogEntry{entry}
	}
	if l.Timestamp != "" {
		var stamp struct{ SignedRFC3161Timestamp []byte }
		if err := json.Unmarshal([]byte(l.Timestamp), &stamp); err != nil {
			return nil, err
		}
		material.TimestampVerificationData = &protobundle.TimestampVerificationData{
			Rfc3161Timestamps: []*protocommon.RFC3161SignedTimestamp{{SignedTimestamp: stamp.SignedRFC3161Timestamp}},
		}
	}
	return material, nil
}

func parseLogEntry(annotation string) (*protorekor.TransparencyLogEntry, error) {
	var entry struct {
		SignedEntryTimestamp []byte
		Payload              struct {
			Body                     []byte
			IntegratedTime, LogIndex int64
			LogID                    string
		}
	}
	if err := json.Unmarshal([]byte(annotation), &entry); err != nil {
		return nil, err
	}
	logID, err := hex.DecodeString(entry.Payload.LogID)
	if err != nil {
		return nil, err
	}
	return &protorekor.TransparencyLogEntry{
		LogIndex:          entry.Payload.LogIndex,
		LogId:             &protocommon.LogId{KeyId: logID},
		KindVersion:       &protorekor.KindVersion{Kind: "hashedrekord", Version: "0.0.1"},
		IntegratedTime:    entry.Payload.IntegratedTime,
		InclusionPromise:  &protorekor.InclusionPromise{SignedEntryTimestamp: entry.SignedEntryTimestamp},
		CanonicalizedBody: entry.Payload.Body,
	}, nil
}
