package publish

import (
	"archive/tar"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/docker/go-units"

	"github.com/shoal-project/shoal/model/ordinary"
)

// growth limits what compressed layers expand to, as nodes do when they unpack them. A megabyte of
// zstd can stand for 30 GB. Several goroutines may use it.
type growth struct {
	limit int64 // bytes
	// files are the sizes that the headers state. They end a huge file before it is read, and a sparse
	// one, whose zeros are not in the tar.
	files atomic.Int64
	tars  atomic.Int64
}

func newGrowth(layerBytes int64) *growth { return &growth{limit: ordinary.MaxUnpacked(layerBytes)} }

// addFile counts the entry of a tar before its content is read.
func (g *growth) addFile(h *tar.Header) error {
	if h.Size > g.limit || g.files.Add(max(h.Size, 0)) > g.limit {
		return g.exceeded()
	}
	return nil
}

func (g *growth) exceeded() error {
	return fmt.Errorf("it expands to more than %s, the limit for layers of this size: "+
		"push the image again without compression and sparse files", units.BytesSize(float64(g.limit)))
}

// meter returns a reader that counts the bytes of a tar, with its headers and what follows its end.
func (g *growth) meter(tar io.Reader) io.Reader { return meteredTar{tar, g} }

type meteredTar struct {
	r io.Reader
	*growth
}

// Read implements io.Reader.
func (m meteredTar) Read(b []byte) (int, error) {
	n, err := m.r.Read(b)
	if m.tars.Add(int64(n)) > m.limit {
		return 0, m.exceeded()
	}
	return n, err
}
