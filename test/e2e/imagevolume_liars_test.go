package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2"
	"oras.land/oras-go/v2/content"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/source/folder"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
)

const liarsHost = "liars.example.com"

// liars is a registry with images that claim to have the first layer of a sample, and have other files. If one of them
// got the snapshot with that name, the Pods of the sample would read its files.
type liars struct {
	t            *testing.T
	repo         *registry.Repository
	dir          string
	victim       digest.Digest
	honest, evil model.Layer
}

func newLiars(t *testing.T, s *sample) *liars {
	t.Helper()
	server := s.registry(t, liarsHost, registryserver.Config{})
	repo, err := registry.Open(server.Addr().String()+"/liar", registry.Config{PlainHTTP: true})
	must(t, err)
	t.Cleanup(repo.Close)
	l := &liars{t: t, repo: repo, dir: s.registryDir[liarsHost]}
	config := s.files["config.json"]
	l.honest, l.evil = l.pack("honest", config), l.pack("evil", bytes.ToUpper(config))
	l.victim = l.honest.Digest
	return l
}

// pack returns the layer of a config.json.
func (l *liars) pack(tag string, config []byte) model.Layer {
	l.t.Helper()
	source, err := folder.Open((&sample{files: map[string][]byte{"config.json": config}}).folder(l.t, tag), folder.Config{})
	must(l.t, err)
	result, err := publish.Pack(within(l.t), publish.PackConfig{Source: source, Target: l.repo, Tag: tag})
	must(l.t, err)
	return result.Image.Layers[0]
}

// pushTable pushes a model image with this file table, and returns its digest.
func (l *liars) pushTable(layer model.Layer) digest.Digest {
	l.t.Helper()
	docs, err := model.DescribeImage([]model.Layer{layer})
	must(l.t, err)
	for _, doc := range slices.Concat([]model.Document{docs.Table}, docs.Configs, docs.Manifests, []model.Document{docs.Index}) {
		must(l.t, l.repo.Push(within(l.t), doc.Desc, bytes.NewReader(doc.Raw)))
	}
	return docs.Index.Desc.Digest
}

// pushConfig pushes an ordinary image with the evil layer, whose config names the victim. It returns its digest.
func (l *liars) pushConfig() digest.Digest {
	l.t.Helper()
	raw, err := json.Marshal(ocispec.Image{
		Platform: ocispec.Platform{OS: "linux", Architecture: "amd64"}, RootFS: ocispec.RootFS{Type: "layers", DiffIDs: []digest.Digest{l.victim}},
	})
	must(l.t, err)
	manifest := ocispec.Manifest{
		MediaType: ocispec.MediaTypeImageManifest, Config: content.NewDescriptorFromBytes(ocispec.MediaTypeImageConfig, raw),
		Layers: []ocispec.Descriptor{{MediaType: ocispec.MediaTypeImageLayer, Digest: l.evil.Digest, Size: l.evil.Size}},
	}
	manifest.SchemaVersion = 2
	must(l.t, l.repo.Push(within(l.t), manifest.Config, bytes.NewReader(raw)))
	raw, err = json.Marshal(manifest)
	must(l.t, err)
	desc, err := oras.PushBytes(within(l.t), l.repo, manifest.MediaType, raw)
	must(l.t, err)
	return desc.Digest
}

func (l *liars) blobFile(d digest.Digest) string {
	return filepath.Join(l.dir, "docker/registry/v2/blobs/sha256", d.Encoded()[:2], d.Encoded(), "data")
}

// tryToPoison lets the nodes preload each liar as an image volume. None may get the victim's snapshot.
func (l *liars) tryToPoison(p *imageVolumes) {
	t := l.t
	t.Helper()
	try := func(name string, image digest.Digest, await func(name string)) {
		t.Helper()
		p.apply(fmt.Sprintf(`{apiVersion: shoal.dev/v1alpha1, kind: ModelReplica, metadata: {name: default.%[1]s}, spec: {modelName: liar, modelVersion: v1,
reference: "%[2]s/liar@%[3]s", bytes: 1, volume: ImageVolume, claimName: %[1]s, namespaces: [default], preloadConfig: {tier: Disk}}}`, name, liarsHost, image))
		await(name)
		t.Logf("%s: %s", name, p.replica(name, `.status.conditions[?(@.type=="Preloaded")].message`))
		for _, n := range p.cluster.Nodes {
			if strings.Contains(p.ctr(n, "snapshots", "list"), l.victim.String()) {
				t.Fatalf("%s has got the victim's snapshot on %s", name, n.Name)
			}
		}
		p.run("kubectl", "delete", "modelreplica", "default."+name)
	}

	// The table has the hashes of other bytes, which the registry sends under the victim's digest.
	honest, err := os.ReadFile(l.blobFile(l.victim))
	must(t, err)
	evil, err := os.ReadFile(l.blobFile(l.evil.Digest))
	must(t, err)
	otherBytes := l.evil
	otherBytes.Digest = l.victim
	must(t, os.WriteFile(l.blobFile(l.victim), evil, 0o644))
	try("other-bytes", l.pushTable(otherBytes), func(string) {
		p.eventually(func(context.Context) error {
			logs := p.run("kubectl", "--namespace", shoalNS, "logs", "--selector=app.kubernetes.io/component=peer", "--tail=-1")
			if !strings.Contains(logs, "other bytes than the digest names") {
				return errors.New("no peer has been refused the layer")
			}
			return nil
		})
	})
	must(t, os.WriteFile(l.blobFile(l.victim), honest, 0o644))

	otherName := l.honest
	otherName.Files = slices.Clone(otherName.Files)
	otherName.Files[0].Path = "config.jsom"
	try("other-name", l.pushTable(otherName), func(name string) {
		p.says(name, "Preloaded", "2 of 2 nodes cannot get the model", "contradicts the file table")
	})

	// containerd gets this layer, under its true name.
	try("other-config", l.pushConfig(), func(name string) { p.says(name, "Preloaded", `"status":"True"`, "was not packed by Shoal") })
}
