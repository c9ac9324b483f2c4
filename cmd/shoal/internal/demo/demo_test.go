//go:build linux

package demo

import (
	"encoding/binary"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// checkSafetensors checks the format of a file: the length of the header, the header, and tensors that fill the rest of the file.
func checkSafetensors(t *testing.T, name string) {
	t.Helper()
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	n := binary.LittleEndian.Uint64(b)
	var header map[string]tensor
	if err := json.Unmarshal(b[8:8+n], &header); err != nil {
		t.Fatal(err)
	}
	var covered int64
	for name, x := range header {
		if x.Offsets[1]-x.Offsets[0] != 2*x.Shape[0]*x.Shape[1] {
			t.Errorf("%s: %+v", name, x)
		}
		covered += x.Offsets[1] - x.Offsets[0]
	}
	if want := int64(len(b)) - 8 - int64(n); covered != want {
		t.Errorf("%s: tensors cover %d bytes of %d", name, covered, want)
	}
}

func TestListenAddress(t *testing.T) {
	line := `{"time":"now","level":"INFO","msg":"listening","component":"peer","what":"swarm","addr":"127.0.0.2:41"}`
	if got := listenAddress([]byte(line), "swarm"); got != "127.0.0.2:41" {
		t.Errorf("got %q", got)
	}
	for _, other := range []string{"", "listening", `{"msg":"listening","what":"admin","addr":"x"}`} {
		if got := listenAddress([]byte(other), "swarm"); got != "" {
			t.Errorf("%s: got %q", other, got)
		}
	}
}

// Small files of one folder share a layer. Version 2 would then send all of a small model again.
func TestVersion2ChangesOneSmallLayer(t *testing.T) {
	for _, size := range []int64{minModel, 64 << 20, 512 << 20} {
		var files []model.File
		for i := range shards {
			files = append(files, model.File{Path: shardName(i), Size: size / shards})
		}
		if layers, _, err := model.PlanLayers(files); err != nil || len(layers) != shards {
			t.Errorf("--size %d: %d layers for %d files: %v", size, len(layers), shards, err)
		}
	}
}

func TestGeneratedModelIsSafetensors(t *testing.T) {
	dir := t.TempDir()
	if err := writeModel(wait.Context(t), dir, 4<<20); err != nil {
		t.Fatal(err)
	}
	for i := range shards {
		checkSafetensors(t, filepath.Join(dir, shardName(i)))
	}
	before, _, err := sha256Of(filepath.Join(dir, shardName(shards/2)))
	if err != nil {
		t.Fatal(err)
	}
	if err := changeModel(dir, true, 4<<20); err != nil {
		t.Fatal(err)
	}
	after, _, err := sha256Of(filepath.Join(dir, shardName(shards/2)))
	if err != nil || before == after {
		t.Errorf("version 2 has the same file as version 1, %v", err)
	}
}
