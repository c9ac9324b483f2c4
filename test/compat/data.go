package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"oras.land/oras-go/v2/registry/remote"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/oci/containerimage"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// The models in the data of a release. Recorded data depends on their names and files.
const (
	tagged     = "tagged"     // nodes get it by its tag
	pinned     = "pinned"     // nodes get it by its digest
	ordinary   = "ordinary"   // another tool has built its image
	unfinished = "unfinished" // its push was killed
)

// desiredOn are the models of each node. The release runs "old", and today's program adds "empty".
// "new" checks signatures, and the ordinary image has none.
var desiredOn = map[string][]string{
	"old": {tagged, pinned, ordinary}, "empty": {tagged, pinned, ordinary}, "new": {tagged, pinned},
}

const desiredFile = "desired.yaml"

// weightsSize is more than an upload's first chunk, and enough for a layer of its own.
const weightsSize = 17 << 20

// filesOf returns the files of a model. Each piece differs from all others, and compresses very well.
func filesOf(model string) map[string][]byte {
	files := map[string][]byte{"config.json": []byte(`{"name":"` + model + `"}`), "docs/readme.txt": []byte(model)}
	if model == tagged || model == unfinished {
		weights := make([]byte, weightsSize)
		for at := 0; at < len(weights); at += 256 << 10 {
			copy(weights[at:], binary.BigEndian.AppendUint64([]byte(model), uint64(at)))
		}
		files["weights.bin"] = weights
	}
	return files
}

func compareFiles(dir, model string) error {
	for name, want := range filesOf(model) {
		got, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		if !bytes.Equal(got, want) {
			return fmt.Errorf("%s of the model %s has other bytes", name, model)
		}
	}
	return nil
}

// writeData lets a program push the models and bring them to a node.
func writeData(ctx context.Context, shoal, dir string) error {
	return withRegion(ctx, shoal, dir, func(ctx context.Context, r *region) error {
		if err := r.pushModels(ctx); err != nil {
			return err
		}
		if err := r.startServices(ctx); err != nil {
			return err
		}
		node, err := r.startPeer(ctx, "old")
		if err != nil {
			return err
		}
		return errors.Join(node.Stop(wait.Patience), r.Mirror.Stop(wait.Patience))
	})
}

// pushModels pushes the models of the nodes, and writes the desired set.
func (r *region) pushModels(ctx context.Context) error {
	var pushed struct{ Digest string }
	for _, model := range []string{tagged, pinned} {
		if err := r.Place.Output(ctx, &pushed, append([]string{r.Shoal}, r.pushArgs(model)...)...); err != nil {
			return err
		}
	}
	set := fmt.Sprintf(`models:
- {name: %s, reference: %q, nodes: [old, new]}
- {name: %s, reference: %q, nodes: [old, new]}
- {name: %s, reference: %q, nodes: [old]}
`, tagged, reference(tagged), pinned, registryName+"/models/"+pinned+"@"+pushed.Digest, ordinary, reference(ordinary))
	return errors.Join(r.pushOrdinary(ctx), os.WriteFile(r.Path(desiredFile), []byte(set), 0o644))
}

func (r *region) pushOrdinary(ctx context.Context) error {
	layer := containerimage.Files{}
	for name, content := range filesOf(ordinary) {
		layer[name] = r.Dir + "." + filepath.Base(name)
		if err := os.WriteFile(layer[name], content, 0o644); err != nil {
			return err
		}
	}
	repo, err := remote.NewRepository(strings.Replace(reference(ordinary), registryName, r.registry.Addr().String(), 1))
	if err != nil {
		return err
	}
	repo.PlainHTTP = true
	_, _, err = containerimage.Image{Layers: []containerimage.Files{layer}, Gzip: true}.Push(ctx, repo)
	return err
}

// interruptPush kills a push when it begins the second chunk of a layer.
func interruptPush(ctx context.Context, shoal, dir string) error {
	return withRegion(ctx, shoal, dir, func(ctx context.Context, r *region) error {
		push, kill := context.WithCancel(ctx)
		defer kill()
		r.fault.Store(new(func(req *http.Request) bool {
			chunk := req.Header.Get("Content-Range")
			if chunk != "" && !strings.HasPrefix(chunk, "0-") {
				kill()
			}
			return push.Err() != nil
		}))
		if err := r.Run(push, r.pushArgs(unfinished)...); push.Err() == nil {
			return errors.Join(err, errors.New("the push has ended before a second chunk"))
		}
		return nil
	})
}

// openData checks that today's program can use all that a release has written.
func openData(ctx context.Context, shoal, archive, dir string) error {
	if err := extractArchive(archive, dir); err != nil {
		return err
	}
	return withRegion(ctx, shoal, dir, func(ctx context.Context, r *region) error {
		for _, step := range []struct {
			what string
			open func(context.Context) error
		}{
			{"certificates", r.openCertificates},
			{"push state", r.resumePush},
			{"images", r.pullImages},
			{"mirror folder", r.openMirror},
			{"node store", r.openStore},
		} {
			if err := step.open(ctx); err != nil {
				return fmt.Errorf("  its %s: %w", step.what, err)
			}
		}
		return nil
	})
}

// openCertificates reads a node's certificate. It expires after a year, so the daemons get new ones
// from the recorded authority. That lasts ten years; then the release has to be recorded again.
func (r *region) openCertificates(context.Context) error {
	bundle, err := certs.Load(r.Path("certs", "node", "old"))
	if err != nil {
		return err
	}
	if id := bundle.Identity(); id != (certs.Identity{Role: certs.Node, Name: "old"}) {
		return fmt.Errorf("that of node/old is read as %s", id)
	}
	return nil
}

func (r *region) resumePush(ctx context.Context) error {
	if err := r.Run(ctx, r.pushArgs(unfinished)...); err != nil {
		return err
	}
	if sent := r.registry.Received(); sent >= weightsSize {
		return fmt.Errorf("the push began again, and sent %d bytes", sent)
	}
	return nil
}

func (r *region) pullImages(ctx context.Context) error {
	for _, model := range []string{tagged, pinned, ordinary, unfinished} {
		dir := r.Path("pulled-" + model)
		if err := r.Run(ctx, "pull", reference(model), dir, "--plain-http"); err != nil {
			return err
		}
		if err := compareFiles(dir, model); err != nil {
			return err
		}
	}
	return nil
}

// openMirror brings the models to an empty node while the registry is down.
func (r *region) openMirror(ctx context.Context) error {
	r.fault.Store(new(func(*http.Request) bool { return true }))
	defer r.fault.Store(nil)
	set, err := os.ReadFile(r.Path(desiredFile))
	if err != nil {
		return err
	}
	set = bytes.ReplaceAll(set, []byte("[old"), []byte("[empty, old"))
	if err := os.WriteFile(r.Path(desiredFile), set, 0o644); err != nil {
		return err
	}
	if err := r.startServices(ctx); err != nil {
		return err
	}
	node, err := r.startPeer(ctx, "empty")
	if err != nil {
		return err
	}
	return node.Stop(wait.Patience)
}

func (r *region) openStore(ctx context.Context) error {
	node, err := r.startPeer(ctx, "old")
	if err != nil {
		return err
	}
	received, err := node.Metric(ctx, "shoal_peer_received_bytes_total")
	if received > 0 {
		return fmt.Errorf("the node fetched %d bytes again", received)
	}
	return err
}
