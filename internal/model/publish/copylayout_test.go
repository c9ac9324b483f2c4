package publish_test

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/content/oci"

	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/ocilayout"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func openLayout(t *testing.T, l ocilayout.Location) *registry.Repository {
	t.Helper()
	repo, end, err := ocilayout.Open(l)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(end)
	return repo
}

// A signed model goes from a registry to an archive, to a folder and to another registry, and stays the same. oras finds
// the signatures in the archive, and Shoal finds those in a layout of oras.
func TestCopyThroughLayouts(t *testing.T) {
	t.Parallel()
	from, tree := newServer(t, nil).open("models/signed"), map[string][]byte{"a.txt": []byte("a"), "big.bin": bytesOf(1, 17<<20)}
	packed := packTree(t, from, "v1", tree)
	root := packed.Image.Index
	sbom := attach(t, from, root, "sbom")
	signature := attach(t, from, sbom, "signature")
	cosignTag := "sha256-" + root.Digest.Encoded() + ".sig"
	cosigned := pushManifest(t, from, ocispec.MediaTypeImageManifest, ociManifest(pushBlob(t, from, ocispec.MediaTypeImageConfig, []byte("{ }")), nil))
	if err := from.Tag(wait.Context(t), cosigned, cosignTag); err != nil {
		t.Fatal(err)
	}
	arrives := func(l ocilayout.Location, tags map[string]ocispec.Descriptor) {
		t.Helper()
		to := newServer(t, nil).open("models/there")
		mustCopy(t, publish.CopyConfig{From: openLayout(t, l), To: to, Tag: "v1"})
		checkPulled(t, to, "v1", tree)
		for tag, want := range tags {
			if got, err := to.Resolve(wait.Context(t), tag); err != nil || got.Digest != want.Digest {
				t.Errorf("%s is %s, %v", tag, got.Digest, err)
			}
		}
		for _, pair := range [][2]ocispec.Descriptor{{root, sbom}, {sbom, signature}} {
			list, err := to.ListReferrers(wait.Context(t), pair[0], 10)
			if err != nil || !slices.ContainsFunc(list, func(d ocispec.Descriptor) bool { return d.Digest == pair[1].Digest }) {
				t.Errorf("the referrers of %s are %v, %v", pair[0].Digest, list, err)
			}
		}
	}

	archive, folder := ocilayout.Location{Path: filepath.Join(t.TempDir(), "m.tar"), Archive: true}, ocilayout.Location{Path: t.TempDir()}
	first, err := publish.CopyToLayout(wait.Context(t), publish.CopyConfig{From: from, Tag: "v1"}, archive)
	if err != nil || first.BytesSent != first.Bytes {
		t.Fatalf("%+v, %v", first, err)
	}
	for _, sent := range []int64{first.Bytes, 0} {
		next, err := publish.CopyToLayout(wait.Context(t), publish.CopyConfig{From: openLayout(t, archive), Tag: "v1"}, folder)
		if err != nil || next.BytesSent != sent || next.Bytes != first.Bytes {
			t.Fatalf("%+v, %v; want %d bytes sent", next, err, sent)
		}
	}
	arrives(folder, map[string]ocispec.Descriptor{"v1": root, "v1-modelpack": packed.ModelPack, cosignTag: cosigned})

	ours, err := oci.NewFromTar(wait.Context(t), archive.Path)
	if err != nil {
		t.Fatal(err)
	}
	byOras := ocilayout.Location{Path: t.TempDir()}
	theirs, err := oci.New(byOras.Path)
	if err == nil {
		_, err = oras.ExtendedCopy(wait.Context(t), ours, "v1", theirs, "v1", oras.DefaultExtendedCopyOptions)
	}
	if err != nil {
		t.Fatal(err)
	}
	arrives(byOras, map[string]ocispec.Descriptor{"v1": root})
}

// One wrong byte in an archive stops a copy before any tag is written.
func TestCopyFromDamagedArchive(t *testing.T) {
	t.Parallel()
	from, to := newServer(t, nil).open("models/m"), newServer(t, nil).open("models/m")
	packTree(t, from, "v1", map[string][]byte{"a.txt": []byte("the weights")})
	archive := ocilayout.Location{Path: filepath.Join(t.TempDir(), "m.tar"), Archive: true}
	if _, err := publish.CopyToLayout(wait.Context(t), publish.CopyConfig{From: from, Tag: "v1"}, archive); err != nil {
		t.Fatal(err)
	}
	raw, err := os.ReadFile(archive.Path)
	if err == nil {
		err = os.WriteFile(archive.Path, bytes.Replace(raw, []byte("the weights"), []byte("the weighty"), 1), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	cfg, folder := publish.CopyConfig{From: openLayout(t, archive), To: to, Tag: "v1"}, ocilayout.Location{Path: t.TempDir()}
	_, toRegistry := publish.Copy(wait.Context(t), cfg)
	_, toFolder := publish.CopyToLayout(wait.Context(t), cfg, folder)
	for _, err := range []error{toRegistry, toFolder} {
		if err == nil || !strings.Contains(err.Error(), "damaged") || !strings.Contains(err.Error(), archive.String()) {
			t.Errorf("got %v", err)
		}
	}
	checkNoTag(t, to, "v1", "v1-modelpack")
	if _, _, err := ocilayout.Open(folder); err == nil {
		t.Error("the folder has an image")
	}
}
