package store

import (
	"os"
	"path/filepath"
)

// OpenHashLayer opens the binary form of the blob's hash layer. It is not verified: see model.ParseHashLayer.
func (b *Blob) OpenHashLayer() (*os.File, error) { return os.Open(filepath.Join(b.dir, hashesFile)) }
