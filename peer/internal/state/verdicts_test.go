package state

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/shoal-project/shoal/tracker/wire"
)

// TestVerdictsAreBounded: the verdicts on images outside of the desired set make room for others, on the disk too.
func TestVerdictsAreBounded(t *testing.T) {
	saved := Folder{Dir: t.TempDir()}
	v, err := LoadVerdicts(saved)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := v.SetDesired([]string{wire.ImageID("0")}); err != nil {
		t.Fatal(err)
	}
	for i := range maxImages + 20 {
		if err := v.Record(Voucher{ImageVerdict: ImageVerdict{Reference: fmt.Sprint(i), Verdict: Refused}}); err != nil {
			t.Fatal(err)
		}
	}
	if v, err = LoadVerdicts(saved); err != nil {
		t.Fatal(err)
	}
	if len(v.byImage) != maxImages || v.On("0").Verdict != Refused {
		t.Errorf("%d verdicts, and that on the desired image is %+v", len(v.byImage), v.On("0"))
	}
}

// FuzzVerdicts: whatever the files contain, the node allows at most the image that they are named after, and can
// replace them.
func FuzzVerdicts(f *testing.F) {
	id := wire.ImageID("r")
	f.Add([]byte(`{"`+id+`":true}`), []byte(`{"reference":"r","verdict":"confirmed"}`))
	f.Add([]byte(`{"`+wire.ImageID("other")+`":true}`), []byte(`{"reference":"other","verdict":"confirmed"}`))
	f.Add([]byte(`null`), []byte(`{"reference":"r","verd`))
	f.Fuzz(func(t *testing.T, cluster, one []byte) {
		saved := Folder{Dir: t.TempDir()}
		if err := os.Mkdir(filepath.Join(saved.Dir, verdictFolder), 0o700); err != nil {
			t.Fatal(err)
		}
		for name, content := range map[string][]byte{clusterFile: cluster, verdictFile(id): one} {
			if err := os.WriteFile(filepath.Join(saved.Dir, name), content, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		v, _ := LoadVerdicts(saved) // the node only logs the error
		for _, allowed := range v.Allowed() {
			if allowed.Reference != "r" {
				t.Errorf("%+v is allowed", allowed)
			}
		}
		if _, err := v.SetDesired([]string{id}); err != nil {
			t.Fatal(err)
		}
		err := v.Record(Voucher{ImageVerdict: ImageVerdict{Reference: "r", Verdict: Refused}})
		if err != nil || len(v.Allowed()) > 0 {
			t.Errorf("after a refusal: %v, %v", v.Allowed(), err)
		}
	})
}
