package peer

import (
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/peer/peertest"
)

// TestUpgrade: a node keeps the ordinary images that an earlier version has fetched. That version gave their blobs no
// scope, and saved nothing about their unpacked files.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	r := newRegion(t)
	raw, packed := peertest.RawFiles(), map[string][]byte{"config.json": []byte(`{"layers": 3}`)}
	r.PushRaw("raw", raw)
	r.PushTar("tar", packed)
	r.Desire("raw", "tar")
	n := r.newNode()
	before := map[string]os.FileInfo{}
	for _, name := range []string{"raw", "tar"} {
		n.reach(name, StateReady)
		info, err := os.Stat(filepath.Join(n.tree(name), "config.json"))
		if err != nil {
			t.Fatal(err)
		}
		before[name] = info
	}
	n.stop()
	blobs := downgradeStore(t, filepath.Join(n.dir, "store"))
	r.SetFault(func(req *http.Request) registryserver.Fault {
		if peertest.BlobOf(req) != "" && req.Method == http.MethodGet {
			return registryserver.Fault{Status: http.StatusForbidden}
		}
		return registryserver.Fault{}
	})
	for range 2 { // the second start reads what the first one has written
		n.start()
		for name, files := range map[string]map[string][]byte{"raw": raw, "tar": packed} {
			if m := n.reach(name, StateReady); m.RegistryBytes != 0 {
				t.Errorf("%s was fetched again: %+v", name, m)
			}
			n.checkTree(name, files)
			if now, err := os.Stat(filepath.Join(n.tree(name), "config.json")); err != nil || !os.SameFile(before[name], now) {
				t.Errorf("%s was unpacked again: %v", name, err)
			}
		}
		n.scrub()
		n.checker.CheckAll(wait.Context(t))
		if all := n.store.Blobs(); len(all) != blobs {
			t.Errorf("there are %d blobs, there were %d", len(all), blobs)
		}
		for _, name := range []string{"raw", "tar"} {
			if m := n.model(name); m.State != StateReady {
				t.Errorf("after its files were read: %+v", m)
			}
		}
		n.stop()
	}
}

// downgradeStore changes the store in dir to what an earlier version wrote. It returns the number of blobs.
func downgradeStore(t *testing.T, dir string) int {
	t.Helper()
	edit := func(file string, change func(map[string]any)) {
		t.Helper()
		var v map[string]any
		content, err := os.ReadFile(file)
		if err == nil {
			err = json.Unmarshal(content, &v)
		}
		if err != nil {
			t.Fatal(err)
		}
		change(v)
		if content, err = json.Marshal(v); err == nil {
			err = os.WriteFile(file, content, 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	blobs, err := filepath.Glob(filepath.Join(dir, "blobs", "*-raw-for-*"))
	records, errRecords := filepath.Glob(filepath.Join(dir, "records", "*.json"))
	if err = errors.Join(err, errRecords); err != nil || len(blobs) == 0 || len(records) == 0 {
		t.Fatal(blobs, records, err)
	}
	for _, blob := range blobs {
		edit(filepath.Join(blob, "blob.json"), func(v map[string]any) { delete(v, "scope") })
		name, _, _ := strings.Cut(blob, "-for-")
		if err := os.Rename(blob, name); err != nil {
			t.Fatal(err)
		}
	}
	for _, record := range records {
		edit(record, func(v map[string]any) {
			delete(v, "stamp")
			delete(v, "sum")
			for _, layer := range v["layers"].([]any) {
				delete(layer.(map[string]any), "scope")
			}
		})
	}
	return len(blobs)
}
