package test

import (
	"path/filepath"
	"testing"
)

// TestYieldingNode: a node that yields to other processes, as nodes do by default, gets its model and
// keeps its own limit. make bench-busy measures the effect.
func TestYieldingNode(t *testing.T) {
	t.Parallel()
	r := newRegion(t, 0)
	files, dir := map[string][]byte{"model.bin": make([]byte, 4<<20)}, t.TempDir()
	writeFile(t, filepath.Join(dir, "model.bin"), files["model.bin"])
	image := r.push(dir, "v1")
	node := r.start(r.NewNode("n1", "--max-upload", "8MiB"))
	r.setDesired("v1")
	r.awaitFiles(image, files, node)
	if limit := r.metric(node, `shoal_yield_limit_bytes_per_second{direction="upload"}`); limit <= 0 || limit > 8<<20 {
		t.Errorf("the node uploads up to %d bytes per second", limit)
	}
}
