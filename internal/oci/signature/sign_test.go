package signature_test

import (
	"crypto/elliptic"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/sigstore/sigstore/pkg/cryptoutils"

	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
)

func TestSignerSignsOnce(t *testing.T) {
	repo := newRepository(t)
	for name, key := range kindsOfKeys(t) {
		d := pack(t, repo, files{"name": []byte(name)}).Digest()
		key.Attest(t, repo, d)
		signaturetest.NewKey(t).Sign(t, repo, d)
		signer := must(signature.LoadSigner([]byte(key.Private), nil))
		for _, want := range []bool{true, false} {
			if added, err := signer.Sign(t.Context(), repo, d); err != nil || added != want {
				t.Fatalf("%s: added %v, want %v: %v", name, added, want, err)
			}
		}
		wantCause(t, gatherAndCheck(t, ruleOf(t, key), repo, d), "")
	}
}

func TestPasswordOfSigningKey(t *testing.T) {
	key, _, err := cryptoutils.GeneratePEMEncodedECDSAKeyPair(elliptic.P256(),
		cryptoutils.StaticPasswordFunc([]byte("a")))
	wantCause(t, err, "")
	for password, right := range map[string]bool{"a\n": true, "": false} {
		if _, err := signature.LoadSigner(key, []byte(password)); (err == nil) != right {
			t.Errorf("%q: %v", password, err)
		}
	}
}

// runCosign replaces the public source of trusted roots, which some commands read in spite of --trusted-root.
func runCosign(t *testing.T, dir string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Getenv("SHOAL_COSIGN"), args...)
	cmd.Dir, cmd.Env = dir, []string{"HOME=" + dir, "COSIGN_PASSWORD=", "TUF_MIRROR=file://" + dir}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("cosign %v: %v\n%s", args, err, out)
	}
}

func TestCosignBothWays(t *testing.T) {
	if os.Getenv("SHOAL_COSIGN") == "" {
		t.Skip("SHOAL_COSIGN is not set: run make e2e-signatures")
	}
	keys := kindsOfKeys(t)
	// cosign verify assumes sha256, whatever the key.
	hashes := map[string]string{"generated": "sha256", "P-384": "sha384", "RSA": "sha256", "Ed25519": "sha256"}
	for kind, hash := range hashes {
		t.Run(kind, func(t *testing.T) {
			dir := writeFolder(t, files{
				"root.json": []byte(`{"mediaType":"application/vnd.dev.sigstore.trustedroot+json;version=0.1"}`),
				"sbom.json": []byte("{}"),
			})
			if key := keys[kind]; key == nil {
				runCosign(t, dir, "generate-key-pair")
			} else {
				os.WriteFile(filepath.Join(dir, "plain.key"), []byte(key.Private), 0o600)
				runCosign(t, dir, "import-key-pair", "--key=plain.key", "--output-key-prefix=cosign")
			}
			for _, asBundle := range []bool{true, false} {
				t.Run(fmt.Sprint("bundle=", asBundle), func(t *testing.T) { checkWhatCosignWrites(t, dir, asBundle) })
			}
			repo := newRepository(t)
			d := pack(t, repo, someFiles()).Digest()
			signer := must(signature.LoadSigner(must(os.ReadFile(filepath.Join(dir, "cosign.key"))), nil))
			must(signer.Sign(t.Context(), repo, d))
			runCosign(t, dir, "verify", "--key=cosign.pub", "--insecure-ignore-tlog", "--trusted-root=root.json",
				"--signature-digest-algorithm="+hash, "--allow-http-registry", repo.Name()+"@"+d.String())
		})
	}
}

func checkWhatCosignWrites(t *testing.T, dir string, asBundle bool) {
	repo, rule := newRepository(t), must(signature.KeyRule(must(os.ReadFile(filepath.Join(dir, "cosign.pub")))))
	d := pack(t, repo, someFiles()).Digest()
	flags := []string{
		"--key=cosign.key", "--use-signing-config=false", "--tlog-upload=false", "--trusted-root=root.json", "--yes",
		fmt.Sprint("--new-bundle-format=", asBundle), "--allow-http-registry", repo.Name() + "@" + d.String(),
	}
	runCosign(t, dir, slices.Concat([]string{"attest", "--type=spdxjson", "--predicate=sbom.json"}, flags)...)
	wantCause(t, gatherAndCheck(t, rule, repo, d), "attestation")
	runCosign(t, dir, slices.Concat([]string{"sign"}, flags)...)
	verdict, err := rule.Check(d, must(signature.Gather(t.Context(), repo, d, nil)))
	if err != nil || (verdict.Evidence.Bundles != nil) != asBundle {
		t.Fatalf("%+v, %v", verdict, err)
	}
	_, err = rule.Check(otherImage, verdict.Evidence)
	wantCause(t, err, "another digest")
	wantCause(t, gatherAndCheck(t, ruleOf(t, signaturetest.NewKey(t)), repo, d), "another key")
}
