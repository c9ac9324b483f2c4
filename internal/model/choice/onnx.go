package choice

import (
	"bytes"
	"context"
	"maps"
	"path"
	"slices"
	"strings"
)

// The library onnx refuses external data that has a second hard link, and every file of a volume has one.

// maxGraphs is how many graphs are read to look for external data.
const maxGraphs = 4

// externalData is how a tensor in a graph begins to name its file: the key "location", and the tag of the value
// (StringStringEntryProto in onnx.proto).
var externalData = []byte("\x0a\x08location\x12")

// warnOfONNX warns of graphs whose weights are in other files.
func (v *inventory) warnOfONNX(ctx context.Context) []string {
	var found []string
	read := 0
	for _, file := range slices.Sorted(maps.Keys(v.sizes)) {
		stem, isGraph := strings.CutSuffix(file, ".onnx")
		if !isGraph || slices.Contains(v.leftOut, file) {
			continue
		}
		// These are the names that Optimum, PyTorch, onnx itself and diffusers give.
		usual := []string{file + "_data", file + ".data", stem + ".data", path.Join(path.Dir(file), "weights.pb")}
		hasData := slices.ContainsFunc(usual, func(name string) bool { return v.sizes[name] > 0 })
		if !hasData && read < maxGraphs && v.sizes[file] <= maxRead {
			read++
			graph, _ := v.read(ctx, file) // the packing reports an error
			hasData = bytes.Contains(graph, externalData)
		}
		if hasData {
			found = append(found, file)
		}
	}
	if len(found) == 0 {
		return nil
	}
	return []string{"the library onnx refuses the external data of " + Names(found) + " in a volume, because a volume's " +
		"files are hard links: load the model with onnxruntime, or copy its folder in the Pod first"}
}
