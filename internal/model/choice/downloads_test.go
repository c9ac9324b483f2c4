package choice

import (
	"math/rand/v2"
	"testing"

	"github.com/shoal-project/shoal/internal/model"
)

// listOfClient has the form that huggingface_hub 2.9.0 writes.
const listOfClient = `{"format_version": 1, "files": {
 "config.json": {"size": 24, "blob_id": "9edd"},
 "unet/model.safetensors": {"size": 200078, "blob_id": "83d0", "lfs_sha256": "4146", "lfs_size": 200078}}}`

// checkList: a list gives only valid paths, or an error.
func checkList(t *testing.T, text []byte) {
	hashes, err := parseList(text)
	for file := range hashes {
		if err != nil || model.CheckPath(file) != nil {
			t.Fatalf("%q gives %q, %v", text, file, err)
		}
	}
}

func TestParseList(t *testing.T) {
	hashes, err := parseList([]byte(listOfClient))
	if err != nil || len(hashes) != 2 || hashes["config.json"] != "9edd" || hashes["unet/model.safetensors"] != "4146" {
		t.Errorf("%q, %v", hashes, err)
	}
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		text := []byte(listOfClient)
		text[random.IntN(len(text))] = byte(random.IntN(128))
		checkList(t, text)
	}
}

func FuzzParseList(f *testing.F) {
	f.Add([]byte(listOfClient))
	f.Add([]byte(`{"format_version": 1, "files": {"../a.bin": {}, "/": null}}`))
	f.Fuzz(checkList)
}
