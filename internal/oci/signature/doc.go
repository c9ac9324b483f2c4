// Package signature decides whether the right party has signed a model. Peers, the controller and commands call it.
//
//	registry --Gather--> Evidence --Rule.Check--> Verdict --FileList.CheckFolder--> (only for model.sig)
//
// Evidence may come from anybody. Only the Policy is trusted, and Check needs no network. There are three formats:
//   - cosign 3 attaches a Sigstore bundle to the image as a referrer (cosign, specs/BUNDLE_SPEC.md).
//   - cosign 2 writes the tag sha256-HEX.sig (cosign, specs/SIGNATURE_SPEC.md). This is called the legacy form.
//   - OpenSSF Model Signing puts a bundle named model.sig among the files (ossf/model-signing-spec, v1.0).
//
// A cosign signature covers the image's digest, and so every byte. The repository's name in it is ignored, because
// copies have other names. model.sig covers the files, so it proves nothing until they are hashed.
//
// sigstore-go checks all signatures, certificates, timestamps and log entries.
package signature
