package e2e

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/content"
	"oras.land/oras-go/v2/registry"
	"oras.land/oras-go/v2/registry/remote"
)

// cosignForm is how cosign stores a signature.
type cosignForm string

const (
	asBundle cosignForm = "bundle" // a referrer, since cosign 3
	asTag    cosignForm = "tag"    // under the tag sha256-HEX.sig

	cosignPassword = "pa55word"
)

// realCosign runs the program cosign without its public services.
type realCosign struct {
	program string
	dir     string // has NAME.key and NAME.pub for each key
}

// newCosign generates keys with these names.
func newCosign(t *testing.T, program string, keys ...string) realCosign {
	t.Helper()
	c := realCosign{program: program, dir: t.TempDir()}
	for name, text := range map[string]string{
		"root.json": `{"mediaType": "application/vnd.dev.sigstore.trustedroot+json;version=0.1"}`,
		"sbom.json": "{}",
	} {
		must(t, os.WriteFile(c.path(name), []byte(text), 0o600))
	}
	for _, key := range keys {
		c.run(t, "generate-key-pair", "--output-key-prefix="+c.path(key))
	}
	return c
}

func (c realCosign) path(name string) string { return filepath.Join(c.dir, name) }

func (c realCosign) publicKey(t *testing.T, key string) string {
	t.Helper()
	text, err := os.ReadFile(c.path(key + ".pub"))
	must(t, err)
	return string(text)
}

// env also replaces the public source of trusted roots, which some commands read in spite of --trusted-root.
func (c realCosign) env() []string {
	return []string{"COSIGN_PASSWORD=" + cosignPassword, "TUF_ROOT=" + c.path("tuf"), "TUF_MIRROR=file://" + c.dir}
}

func (c realCosign) run(t *testing.T, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(within(t), c.program, args...)
	cmd.Env = append(c.env(), "HOME="+c.dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("cosign %v: %v\n%s", args, err, out)
	}
}

func (c realCosign) signingFlags(key string, form cosignForm) []string {
	return []string{
		"--key=" + c.path(key+".key"), "--new-bundle-format=" + strconv.FormatBool(form == asBundle), "--yes",
		"--use-signing-config=false", "--tlog-upload=false", "--trusted-root=" + c.path("root.json"),
	}
}

func (c realCosign) sign(t *testing.T, image storedImage, key string, form cosignForm) {
	t.Helper()
	c.run(t, slices.Concat([]string{"sign"}, c.signingFlags(key, form), image.cosignArgs())...)
}

func (c realCosign) attest(t *testing.T, image storedImage, key string, form cosignForm) {
	t.Helper()
	command := []string{"attest", "--type=spdxjson", "--predicate=" + c.path("sbom.json")}
	c.run(t, slices.Concat(command, c.signingFlags(key, form), image.cosignArgs())...)
}

func (c realCosign) verify(t *testing.T, image storedImage, key string) {
	t.Helper()
	command := []string{
		"verify", "--key=" + c.path(key+".pub"), "--insecure-ignore-tlog", "--trusted-root=" + c.path("root.json"),
	}
	c.run(t, append(command, image.cosignArgs()...)...)
}

// storedImage is an image in one of the registries of a sample.
type storedImage struct {
	ocispec.Descriptor
	repo *remote.Repository
}

func (s storedImage) cosignArgs() []string {
	return []string{
		"--allow-http-registry", "--registry-username=" + pushUser, "--registry-password=" + pushPassword,
		s.repo.Reference.String() + "@" + s.Digest.String(),
	}
}

// tag returns the tag of its referrers, or with ".sig" or ".att" that of its signatures or attestations.
func (s storedImage) tag(suffix string) string { return "sha256-" + s.Digest.Encoded() + suffix }

// hasAttachment reports whether it has a signature or an attestation in any form.
func (s storedImage) hasAttachment(t *testing.T) bool {
	t.Helper()
	tags, err := registry.Tags(within(t), s.repo)
	must(t, err)
	return slices.ContainsFunc([]string{"", ".sig", ".att"}, func(suffix string) bool {
		return slices.Contains(tags, s.tag(suffix))
	})
}

// attachSignatureOf stores the only signature of another image as if it were its own.
func (s storedImage) attachSignatureOf(t *testing.T, other storedImage, form cosignForm) {
	t.Helper()
	ctx := within(t)
	if form == asTag {
		_, err := oras.Copy(ctx, other.repo, other.tag(".sig"), s.repo, s.tag(".sig"), oras.DefaultCopyOptions)
		must(t, err)
		return
	}
	referrers, err := registry.Referrers(ctx, other.repo, other.Descriptor, "")
	if err != nil || len(referrers) != 1 {
		t.Fatalf("%d referrers, want one: %v", len(referrers), err)
	}
	raw, err := content.FetchAll(ctx, other.repo, referrers[0])
	must(t, err)
	var m ocispec.Manifest
	must(t, json.Unmarshal(raw, &m))
	must(t, oras.CopyGraph(ctx, other.repo, s.repo, m.Layers[0], oras.DefaultCopyGraphOptions))
	_, err = oras.PackManifest(ctx, s.repo, oras.PackManifestVersion1_1, m.ArtifactType,
		oras.PackManifestOptions{Subject: &s.Descriptor, Layers: m.Layers, ManifestAnnotations: m.Annotations})
	must(t, err)
}
