package bucketstore

import (
	"encoding/json"
	"math/rand/v2"
	"path"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
)

func TestParseItem(t *testing.T) {
	d := digest.FromString("")
	const in = repositoriesDir + "a_b/c/"
	link := "/sha256/" + d.Encoded() + "/link"
	for name, want := range map[string]kind{
		inBlob(d, dataFile):                          blobKind,
		inBlob(d, recordFile):                        otherKind,
		in + "_layers" + link:                        layerKind,
		in + "_manifests/revisions" + link:           manifestKind,
		in + "_manifests/tags/_uploads/current/link": tagKind,
		in + "_manifests/tags/_uploads/current":      otherKind,
		in + "_manifests/tags/v1/index" + link:       otherKind,
		in + "_uploads/1/startedat":                  uploadKind,
		in + "_uploads/1/data":                       otherKind,
	} {
		if got := parseItem(name); got.kind != want {
			t.Errorf("%s is %+v, want kind %d", name, got, want)
		}
		checkItem(t, name)
	}
}

// checkItem: the folder and the file of an item lead to the same item.
func checkItem(t *testing.T, name string) {
	it := parseItem(name)
	if it.kind == otherKind {
		return
	}
	if !strings.HasPrefix(it.file, name) || parseItem(it.folder) != it || parseItem(it.file) != it {
		t.Errorf("%q is %+v", name, it)
	}
}

func FuzzParseItem(f *testing.F) {
	f.Add(inBlob(digest.FromString(""), dataFile))
	f.Add(repositoriesDir + "a/b/_manifests/tags/v1/current/link")
	f.Fuzz(checkItem)
}

// checkContents: no entry of a record leads out of its own folder.
func checkContents(t *testing.T, raw []byte) {
	c, _ := parseContents(raw)
	for _, tag := range c.Tags {
		if it := parseItem(path.Join(repositoriesDir, "a/_manifests/tags", tag)); it.kind != tagKind || it.tag != tag {
			t.Errorf("the tag %q is accepted", tag)
		}
	}
	for _, d := range c.Manifests {
		if parseItem(inBlob(d, dataFile)).digest != d {
			t.Errorf("the digest %q is accepted", d)
		}
	}
}

func FuzzParseContents(f *testing.F) {
	f.Add([]byte(`{"tags":["v1"],"manifests":["` + digest.FromString("") + `"]}`))
	f.Fuzz(checkContents)
}

func TestRandomNames(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	parts := []string{"a", "..", "", "_uploads", "_manifests/tags", "current/link", digest.FromString("").String()}
	for range 5000 {
		chosen := make([]string, 1+random.IntN(4))
		for i := range chosen {
			chosen[i] = parts[random.IntN(len(parts))]
		}
		name := strings.Join(chosen, "/")
		checkItem(t, repositoriesDir+name)
		for _, c := range []Contents{{Tags: []string{name}}, {Manifests: []digest.Digest{digest.Digest(name)}}} {
			raw, _ := json.Marshal(c)
			checkContents(t, raw)
		}
	}
}
