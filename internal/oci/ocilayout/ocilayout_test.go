package ocilayout

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"
	"testing/iotest"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"go.uber.org/goleak"
	"oras.land/oras-go/v2/content"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestParse(t *testing.T) {
	d := digest.FromString("x").String()
	for text, want := range map[string]*Location{
		"oci:dir":                          {Path: "dir"},
		"oci:/media/a b/dir:v1":            {Path: "/media/a b/dir", Reference: "v1"},
		"oci:me@home/dir:example.com/m:v1": {Path: "me@home/dir", Reference: "example.com/m:v1"},
		"oci:me@share/dir:v1":              {Path: "me@share/dir", Reference: "v1"},
		"oci-archive:m.tar@" + d:           {Path: "m.tar", Archive: true, Reference: d},
		"oci-archive:m.tar:v1@" + d:        {Path: "m.tar", Archive: true, Reference: d},
		"oci:5000/models/m:v1":             nil,
		"oci://example.com/m:v1":           nil,
		"oci.example.com/m:v1":             nil,
		"oci":                              nil,
	} {
		if got, err := Parse(text); err != nil || (got == nil) != (want == nil) || got != nil && *got != *want {
			t.Errorf("%s is %+v, %v; want %+v", text, got, err, want)
		}
	}
	for text, want := range map[string]string{"oci:": "has no path", "oci-archive::v1": "has no path", "oci:d@sha256:12": "64 hexadecimal"} {
		if _, err := Parse(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("oci-archive:a/b.tar:v1@" + digest.FromString("x").String())
	f.Fuzz(func(t *testing.T, text string) {
		if l, _ := Parse(text); l != nil && (l.Path == "" || !strings.HasPrefix(text, l.String())) {
			t.Errorf("%q is %+v", text, l)
		}
	})
}

// testImage is a manifest and its blobs.
type testImage struct {
	root  ocispec.Descriptor
	descs []ocispec.Descriptor
	blobs map[digest.Digest][]byte
}

func newImage(layers ...string) *testImage {
	m := &testImage{blobs: map[digest.Digest][]byte{}}
	add := func(mediaType string, raw []byte) ocispec.Descriptor {
		m.root = content.NewDescriptorFromBytes(mediaType, raw)
		m.descs, m.blobs[m.root.Digest] = append(m.descs, m.root), raw
		return m.root
	}
	manifest := ocispec.Manifest{Config: add(ocispec.MediaTypeImageConfig, []byte("{}"))}
	for _, layer := range layers {
		manifest.Layers = append(manifest.Layers, add(ocispec.MediaTypeImageLayer, []byte(layer)))
	}
	raw, _ := json.Marshal(manifest)
	add(ocispec.MediaTypeImageManifest, raw)
	return m
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func refused(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("got %v, want %q", err, want)
	}
}

// write writes the image, and returns how many of its blobs were missing.
func (m *testImage) write(t testing.TB, l Location, entries ...ocispec.Descriptor) (missing int) {
	t.Helper()
	w, err := Create(l, m.descs, entries)
	must(t, err)
	defer w.Close()
	for _, desc := range m.descs {
		if !w.Has(t.Context(), desc) {
			missing++
			must(t, w.Write(desc, bytes.NewReader(m.blobs[desc.Digest])))
		}
	}
	must(t, w.Commit())
	return missing
}

// check reads the image, and returns the reference that Open has found.
func (m *testImage) check(t *testing.T, l Location) string {
	t.Helper()
	repo, end, err := Open(l)
	must(t, err)
	defer end()
	if root, err := repo.Resolve(t.Context(), repo.Reference.Reference); err != nil || !content.Equal(root, m.root) {
		t.Fatalf("the image is %v, %v", root, err)
	}
	for _, desc := range m.descs {
		_, err := content.FetchAll(t.Context(), repo, desc)
		must(t, err)
	}
	return repo.Reference.Reference
}

func openError(l Location) error {
	_, end, err := Open(l)
	if err == nil {
		end()
	}
	return err
}

func inBothForms(t *testing.T, test func(*testing.T, Location)) {
	for name, archive := range map[string]bool{"folder": false, "archive": true} {
		t.Run(name, func(t *testing.T) {
			test(t, Location{Path: filepath.Join(t.TempDir(), "new", "layout"), Archive: archive})
		})
	}
}

func TestWhatIsWrittenIsRead(t *testing.T) {
	inBothForms(t, func(t *testing.T, l Location) {
		random := rand.New(rand.NewPCG(1, 2))
		for range 20 {
			var layers []string
			for range random.IntN(5) {
				layers = append(layers, strings.Repeat("\x00", max(0, random.IntN(4)*tarBlock+random.IntN(3)-1)))
			}
			m := newImage(layers...)
			m.write(t, l, Named(m.root, "v1"))
			if got := m.check(t, l); got != "v1" {
				t.Errorf("the reference is %s", got)
			}
		}
	})
}

// A writer that was stopped leaves no image. The next one keeps the blobs that are right, and only these.
func TestWritingContinues(t *testing.T) {
	inBothForms(t, func(t *testing.T, l Location) {
		m := newImage("first", "second")
		w, err := Create(l, m.descs, []ocispec.Descriptor{Named(m.root, "v1")})
		must(t, err)
		must(t, w.Write(m.descs[1], strings.NewReader("first")))
		refused(t, w.Write(m.descs[2], strings.NewReader("wrong!")), "it is damaged where it comes from")
		refused(t, w.Write(m.descs[2], strings.NewReader("sec")), "its 3 bytes")
		refused(t, w.Write(m.descs[2], iotest.ErrReader(syscall.ENOSPC)), "copy again to continue, or delete "+w.work)
		_, err = Create(l, m.descs, nil)
		refused(t, err, "another copy writes it")
		w.Close()
		if openError(l) == nil {
			t.Error("an unfinished layout has an image")
		}
		if missing := m.write(t, l, Named(m.root, "v1")); missing != len(m.descs)-1 {
			t.Errorf("%d of %d blobs were missing", missing, len(m.descs))
		}
		m.check(t, l)
		if _, err := os.Stat(w.work); err == nil {
			t.Errorf("%s is left", w.work)
		}
	})
}

func TestNothingElseIsOverwritten(t *testing.T) {
	dir := t.TempDir()
	one, two := newImage("one"), newImage("two")
	archive, notes := Location{Path: filepath.Join(dir, "m.tar"), Archive: true}, filepath.Join(dir, "notes")
	one.write(t, archive, Named(one.root, "v1"))
	must(t, os.WriteFile(notes, []byte("mine"), 0o600))
	for l, want := range map[Location]string{
		archive:                      `it has other images (":v1")`,
		{Path: notes, Archive: true}: "is not a whole OCI archive",
		{Path: dir, Archive: true}:   "is not a whole OCI archive",
		{Path: notes}:                "it is a file",
		{Path: dir}:                  "name a new or empty folder",
	} {
		_, err := Create(l, two.descs, []ocispec.Descriptor{Named(two.root, "v2")})
		refused(t, err, want)
	}
	if left, _ := os.ReadDir(dir); len(left) != 2 {
		t.Errorf("the folder has %v", left)
	}
	one.check(t, archive)
}

func TestChoosingAnImage(t *testing.T) {
	one, two := newImage("one"), newImage("two")
	annotated := func(d ocispec.Descriptor, key, value string) ocispec.Descriptor {
		d = Named(d, "latest")
		d.Annotations[key] = value
		return d
	}
	cosigned := two.root
	cosigned.Annotations = map[string]string{"kind": "dev.cosignproject.cosign/sigs"}
	signature := "sha256-" + one.root.Digest.Encoded() + ".sig"
	docker := []ocispec.Descriptor{
		annotated(one.root, "io.containerd.image.name", "example.com:5000/one:latest"),
		annotated(two.root, "io.containerd.image.name", "example.com:5000/two:latest"),
	}
	for name, tc := range map[string]struct {
		entries         []ocispec.Descriptor
		reference, want string
		fails           bool
	}{
		"without a name":   {entries: []ocispec.Descriptor{one.root}, want: one.root.Digest.String()},
		"a whole name":     {entries: []ocispec.Descriptor{Named(one.root, "example.com/m:v1")}, reference: "v1", want: "v1"},
		"with attachments": {entries: []ocispec.Descriptor{Named(two.root, "v1-modelpack"), Named(two.root, signature), Named(one.root, "v1")}, want: "v1"},
		"cosign save":      {entries: []ocispec.Descriptor{cosigned, one.root}, want: one.root.Digest.String()},
		"by digest":        {entries: []ocispec.Descriptor{two.root, Named(one.root, "v1")}, reference: one.root.Digest.String(), want: "v1"},
		"docker save":      {entries: docker, reference: "example.com:5000/one:latest", want: "latest"},
		"the same tag":     {entries: docker, reference: "latest", want: `several images: add one of ":example.com:5000/one:latest", `, fails: true},
		"several":          {entries: []ocispec.Descriptor{Named(one.root, "v1"), two.root}, want: `":v1", @` + two.root.Digest.String(), fails: true},
		"another tag":      {entries: []ocispec.Descriptor{Named(one.root, "v1")}, reference: "v2", want: `no image v2: add one of ":v1"`, fails: true},
		"none":             {want: "it has no image", fails: true},
	} {
		t.Run(name, func(t *testing.T) {
			l := Location{Path: t.TempDir(), Reference: tc.reference}
			two.write(t, l)
			one.write(t, l, tc.entries...)
			if tc.fails {
				refused(t, openError(l), tc.want)
			} else if got := one.check(t, l); got != tc.want {
				t.Errorf("the reference is %s, want %s", got, tc.want)
			}
			if m, _ := findImage(folder(l.Path), ""); name == "cosign save" && m.tags[signature] != two.root.Digest {
				t.Errorf("the tags are %v", m.tags)
			}
		})
	}
}

// A folder that lacks any file of an image, or the end of one, is refused. A second copy repairs it.
func TestIncompleteFolder(t *testing.T) {
	m, l := newImage("one", "two"), Location{Path: t.TempDir()}
	m.write(t, l, Named(m.root, "v1"))
	for _, desc := range m.descs {
		name := filepath.Join(l.Path, blobName(desc.Digest))
		must(t, os.Truncate(name, desc.Size-1))
		refused(t, openError(l), "bytes: transfer it again")
		must(t, os.Remove(name))
		refused(t, openError(l), "it lacks blobs/sha256/")
		must(t, os.WriteFile(name, make([]byte, desc.Size), 0o600))
		if missing := m.write(t, l, Named(m.root, "v1")); missing != 1 {
			t.Errorf("%d blobs were written again", missing)
		}
	}
	m.check(t, l)
}

func archiveOf(t testing.TB, m *testImage) []byte {
	l := Location{Path: filepath.Join(t.TempDir(), "m.tar"), Archive: true}
	m.write(t, l, Named(m.root, "v1"))
	raw, err := os.ReadFile(l.Path)
	must(t, err)
	return raw
}

func readArchive(raw []byte) (*image, error) {
	entries, err := scanArchive(io.NewSectionReader(bytes.NewReader(raw), 0, int64(len(raw))))
	if err != nil {
		return nil, err
	}
	return findImage(archive{entries: entries}, "")
}

func TestEveryCutIsRefused(t *testing.T) {
	raw := archiveOf(t, newImage(strings.Repeat("\x00", 3*tarBlock), "two"))
	for size := range len(raw) {
		if _, err := readArchive(raw[:size]); err == nil || !strings.Contains(err.Error(), "cut off") {
			t.Fatalf("%d of %d bytes: %v", size, len(raw), err)
		}
	}
	_, err := readArchive(append([]byte("\x1f\x8b"), raw...))
	refused(t, err, "run gunzip")
	_, err = readArchive(bytes.Repeat([]byte("text"), 1000))
	refused(t, err, "not a tar archive")
}

// Users pack a folder with tar, from within or from outside.
func TestArchivesOfTar(t *testing.T) {
	m, l := newImage("one"), Location{Path: t.TempDir()}
	m.write(t, l, Named(m.root, "v1"))
	for _, prefix := range []string{"./", "/", "media/" + strings.Repeat("long", 50) + "/"} {
		var packed bytes.Buffer
		w := tar.NewWriter(&packed)
		must(t, w.AddFS(fstest.MapFS{"README": {Data: []byte("not a part of the layout")}}))
		must(t, fs.WalkDir(os.DirFS(l.Path), ".", func(name string, e fs.DirEntry, _ error) error {
			if e.IsDir() {
				return w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: prefix + name})
			}
			raw, err := os.ReadFile(filepath.Join(l.Path, name))
			must(t, err)
			must(t, w.WriteHeader(&tar.Header{Name: prefix + name, Size: int64(len(raw))}))
			_, err = w.Write(raw)
			return err
		}))
		must(t, w.Close())
		if got, err := readArchive(slices.Concat(packed.Bytes(), make([]byte, 10240))); err != nil || got.tags["v1"] != m.root.Digest {
			t.Errorf("%s: %v", prefix, err)
		}
	}
}

func FuzzArchive(f *testing.F) {
	f.Add(archiveOf(f, newImage("one")))
	f.Fuzz(func(t *testing.T, raw []byte) {
		if m, err := readArchive(raw); err == nil && !isTag(m.reference) && digest.Digest(m.reference).Validate() != nil {
			t.Errorf("the reference is %q", m.reference)
		}
	})
}
