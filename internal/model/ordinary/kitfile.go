package ordinary

import (
	"context"
	"encoding/json"
	"fmt"
	"path"
	"strings"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/content"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/stream"
)

const (
	kitType       = "application/vnd.kitops.modelkit."
	kitConfigType = kitType + "config.v1+json"
)

// kitfile is the config of a kit (kitops-ml/kitops, pkg/artifact/kitfile.go).
type kitfile struct {
	Model struct {
		kitEntry
		Parts []kitEntry `json:"parts"`
	} `json:"model"`
	Code     []kitEntry `json:"code"`
	Datasets []kitEntry `json:"datasets"`
	Docs     []kitEntry `json:"docs"`
}

type kitEntry struct {
	Path   string `json:"path"`
	Digest string `json:"digest"`
}

// readKitfile reads the config that a kit's manifest names, and applies it.
func (i *Image) readKitfile(ctx context.Context, target content.Fetcher, manifest []byte) error {
	var m ocispec.Manifest
	if err := json.Unmarshal(manifest, &m); err != nil || m.Config.MediaType != kitConfigType {
		return err
	}
	raw, err := fetchManifest(ctx, target, m.Config)
	if err == nil {
		err = i.applyKitfile(raw)
	}
	if err != nil {
		return fmt.Errorf("its Kitfile: %w", err)
	}
	return nil
}

// applyKitfile sets BaseKit, and the KitPath of the layers of a kit from before KitOps 0.5. Such a
// Kitfile has no digests: its entries of each type are in the order of their layers
// (kitops-ml/kitops, pkg/lib/filesystem/unpack/legacy.go).
func (i *Image) applyKitfile(raw []byte) error {
	var kit kitfile
	if err := stream.UnmarshalJSON(raw, &kit, stream.ValuesInManifest); err != nil {
		return err
	}
	entries := map[string][]kitEntry{
		"model": {kit.Model.kitEntry}, "modelpart": kit.Model.Parts,
		"code": kit.Code, "dataset": kit.Datasets, "docs": kit.Docs,
	}
	isOld := true
	for _, list := range entries {
		for _, e := range list {
			isOld = isOld && e.Digest == ""
		}
	}
	for k, l := range i.Layers {
		kind, _, _ := strings.Cut(strings.TrimPrefix(l.MediaType, kitType), ".")
		if len(entries[kind]) == 0 {
			continue
		}
		p := path.Clean(strings.ReplaceAll(entries[kind][0].Path, `\`, "/"))
		entries[kind] = entries[kind][1:]
		if !isOld || path.Dir(p) == "." {
			continue
		}
		if err := model.CheckPath(p); err != nil {
			return fmt.Errorf("%w: pack the kit again with a current KitOps", err)
		}
		i.Layers[k].KitPath = p
	}
	if len(entries["model"]) > 0 && strings.ContainsAny(kit.Model.Path, ":@") {
		i.BaseKit = kit.Model.Path
	}
	return nil
}

// PathInImage returns the path in the image for a name in the layer's tar. With the KitPath
// "weights/tiny.gguf", the name "tiny.gguf" becomes that path. The caller checks the result.
func (l Layer) PathInImage(name string) string {
	first, _, _ := strings.Cut(path.Clean(name), "/")
	if l.KitPath == "" || first != path.Base(l.KitPath) {
		return name
	}
	return path.Join(path.Dir(l.KitPath), name)
}
