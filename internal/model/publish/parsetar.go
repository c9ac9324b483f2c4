package publish

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/ordinary"
)

// errOtherTar means that Shoal did not pack a layer.
var errOtherTar = errors.New("it is not a tar as Shoal packs it")

// maxFiles is the highest number of files of a layer. The file table has no room for more.
const maxFiles = model.MaxTable / 128

// newTarBudget returns the budget for layers of this size.
func newTarBudget(layerBytes int64) *ordinary.TarBudget {
	return ordinary.NewTarBudget(ordinary.MaxUnpacked(layerBytes), maxFiles)
}

// parseLayerTar reads the tar of a layer and returns its files with their digests. The error is
// errOtherTar if a header or the padding differs from what Shoal writes.
func parseLayerTar(r io.Reader, budget *ordinary.TarBudget) (model.Layer, error) {
	skeleton := sha256.New()
	archive := ordinary.NewTarReader(r, budget)
	archive.Skipped = skeleton
	var files []model.File
	var sums []digest.Digest
	buf := make([]byte, copyBuffer)
	for {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if errors.Is(err, ordinary.ErrExpands) {
			return model.Layer{}, err
		}
		if err != nil {
			return model.Layer{}, fmt.Errorf("%w (%w)", errOtherTar, err)
		}
		if len(files) == maxFiles {
			return model.Layer{}, fmt.Errorf("%w (it has more than %d files)", errOtherTar, maxFiles)
		}
		if err := model.CheckPath(h.Name); err != nil {
			return model.Layer{}, fmt.Errorf("%w (%w)", errOtherTar, err)
		}
		sum := digest.SHA256.Digester()
		if err := copyExactly(sum.Hash(), archive, h.Size, buf); err != nil {
			return model.Layer{}, err
		}
		files = append(files, model.File{Path: strings.Clone(h.Name), Size: h.Size, Executable: h.Mode&0o111 != 0})
		sums = append(sums, sum.Digest())
	}
	if err := archive.SkipRest(); err != nil {
		return model.Layer{}, err
	}
	layer, err := model.NewLayer(files)
	if err != nil {
		return model.Layer{}, fmt.Errorf("%w (%w)", errOtherTar, err)
	}
	want := sha256.New()
	_ = layer.Skeleton(func(_ int64, b []byte) error { want.Write(b); return nil })
	if [32]byte(want.Sum(nil)) != [32]byte(skeleton.Sum(nil)) {
		return model.Layer{}, errOtherTar
	}
	for i := range layer.Files {
		layer.Files[i].SHA256 = sums[i]
	}
	return layer, nil
}
