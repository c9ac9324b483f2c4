package compilecache

import (
	"archive/tar"
	"bytes"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/zstd"
)

var (
	folders = []string{"/home/cache"}
	built   = time.Unix(1_700_000_000, 123_456_789)
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// tarOf takes entries such as "folder/", "file=content", "link->target" and "hard link=>target".
func tarOf(t testing.TB, entries ...string) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, entry := range entries {
		h, content := &tar.Header{Name: entry, Typeflag: tar.TypeDir, Mode: 0o4700, ModTime: built, Format: tar.FormatPAX}, ""
		if name, to, ok := strings.Cut(entry, "->"); ok {
			h.Name, h.Typeflag, h.Linkname = name, tar.TypeSymlink, to
		} else if name, to, ok := strings.Cut(entry, "=>"); ok {
			h.Name, h.Typeflag, h.Linkname = name, tar.TypeLink, to
		} else if name, content, ok = strings.Cut(entry, "="); ok {
			h.Name, h.Typeflag, h.Size = name, tar.TypeReg, int64(len(content))
		}
		must(t, w.WriteHeader(h))
		w.Write([]byte(content))
	}
	must(t, w.Close())
	return b.Bytes()
}

func compress(plain []byte) []byte {
	w, _ := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	return w.EncodeAll(plain, nil)
}

const ofImage = "copy/files/home/cache/of-image"

// newPod returns the volumes of a Pod.
func newPod(t testing.TB, choice Choice, archive []byte) (root string) {
	root = t.TempDir()
	for name, content := range map[string][]byte{"pod/choice": []byte(choice.String()), "saved/v1/" + File: archive, ofImage: nil} {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(root, name)), 0o755))
		must(t, os.WriteFile(filepath.Join(root, name), content, 0o644))
	}
	return root
}

// checkRestore restores an archive, and checks what has to hold for any content.
func checkRestore(t *testing.T, archive []byte) (result string) {
	const limit = 64 << 10
	root := newPod(t, Choice{Use: "v1", Bytes: limit, Folders: folders}, archive)
	result = Restore(t.Context(), root, folders)
	var size int64
	must(t, fs.WalkDir(os.DirFS(root), ".", func(name string, d fs.DirEntry, _ error) error {
		isNew := !slices.ContainsFunc([]string{".", "pod/choice", "saved/v1/" + File, "copy/done", ofImage}, func(old string) bool { return Contains(name, old) })
		if isNew && (!Contains("copy/files/home/cache", name) || !strings.HasPrefix(result, Restored)) {
			t.Errorf("%q was written: %s", name, result)
		}
		if info, err := d.Info(); err == nil && isNew {
			size += info.Size()
		}
		return nil
	}))
	if _, err := os.Stat(filepath.Join(root, ofImage)); size > limit || err != nil && !strings.HasPrefix(result, Restored) {
		t.Errorf("%d bytes were written, and the image's file: %v", size, err)
	}
	return result
}

func TestRestore(t *testing.T) {
	var archive bytes.Buffer
	plain := tarOf(t, "./home/cache/./", "home/cache/ü d/", "home/cache/ü d/a.so=code", "home/cache/include->/usr/include", "home/cache/empty/")
	size, err := Pack(&archive, bytes.NewReader(plain), folders)
	must(t, err)
	root := newPod(t, Choice{Use: "v1", Bytes: size.Bytes, Folders: folders}, archive.Bytes())
	must(t, os.MkdirAll(root+"/copy/unpacking/home/cache/of-a-crash", 0o755))
	const want = Restored + "v1 (1 files, 20KiB)"
	if got := Restore(t.Context(), root, folders); got != want {
		t.Fatal(got)
	}
	dir := root + "/copy/files/home/cache/"
	for _, name := range []string{".", "ü d", "ü d/a.so", "empty"} {
		info, err := os.Stat(dir + name)
		must(t, err)
		if !info.ModTime().Equal(built) || info.Mode()&^fs.ModeDir != 0o777 {
			t.Errorf("%s: %v %v", name, info.ModTime(), info.Mode())
		}
	}
	if to, _ := os.Readlink(dir + "include"); to != "/usr/include" {
		t.Errorf("the link leads to %q", to)
	}
	must(t, os.WriteFile(dir+"added", nil, 0o644))
	again := Restore(t.Context(), root, folders)
	if names, _ := os.ReadDir(dir); again != want || len(names) != 4 {
		t.Errorf("a second run: %s, %v", again, names)
	}
}

// TestCacheOfRelease: saved caches outlast an upgrade. Pack of release 0.3.0 wrote this one, and stated its size.
func TestCacheOfRelease(t *testing.T) {
	archive, err := os.ReadFile("testdata/d6e26513.tar.zst")
	must(t, err)
	root := newPod(t, Choice{Use: "v1", Bytes: 16384, Folders: folders}, archive)
	must(t, os.Rename(root+"/saved/v1/"+File, root+"/saved/v1/cache.tar.zst")) // its name in the release's images
	if got := Restore(t.Context(), root, folders); !strings.HasPrefix(got, Restored) {
		t.Fatal(got)
	}
	dir := root + "/copy/files/home/cache/"
	info, err := os.Stat(dir + "kernels/a.so")
	must(t, err)
	content, _ := os.ReadFile(dir + "kernels/a.so")
	link, _ := os.Readlink(dir + "include")
	if string(content) != "code" || !info.ModTime().Equal(built) || link != "/usr/include" {
		t.Errorf("the file has %q from %v, and the link leads to %q", content, info.ModTime(), link)
	}
}

func TestHostileCache(t *testing.T) {
	outside := t.TempDir()
	for name, tc := range map[string]struct{ entries, want string }{
		"parent":           {"home/cache/ home/cache/../../../x=1", "in none of"},
		"absolute":         {"home/cache/ " + outside + "/x=1", "in none of"},
		"beside":           {"home/cache/ home/cache2/", "in none of"},
		"through a link":   {"home/cache/ home/cache/l->" + outside + " home/cache/l/x=1", "in none of"},
		"link as a folder": {"home/cache/ home/cache/l->" + outside + " home/cache/l/ home/cache/l/x=1", "cannot be unpacked"},
		"over a link":      {"home/cache/ home/cache/l->" + outside + "/x home/cache/l=1", "cannot be unpacked"},
		"folder is a link": {"home/cache->" + outside, "in none of"},
		"hard link":        {"home/cache/ home/cache/h=>../../pod/choice", "is no file"},
		"large":            {"home/cache/ home/cache/a=" + strings.Repeat("0", 1<<20), "larger than 64KiB"},
		"long path":        {"home/cache/ home/cache/" + strings.Repeat("a", 3000) + "=", "more than 2048 bytes"},
		"empty":            {"", "/home/cache is missing"},
	} {
		t.Run(name, func(t *testing.T) {
			if got := checkRestore(t, compress(tarOf(t, strings.Fields(tc.entries)...))); !strings.Contains(got, tc.want) {
				t.Error(got)
			}
			if names, _ := os.ReadDir(outside); len(names) > 0 {
				t.Fatal(names)
			}
		})
	}
}

func TestDamagedCache(t *testing.T) {
	plain := tarOf(t, "home/cache/", "home/cache/a=first kernel", "home/cache/b=second kernel")
	random := rand.New(rand.NewPCG(1, 2))
	decoder, _ := zstd.NewReader(nil)
	defer decoder.Close()
	for i := range 200 {
		archive := compress(plain)
		if at := random.IntN(len(archive)); i%2 == 0 {
			archive = archive[:at]
		} else {
			archive[at] ^= 1 << random.IntN(8)
		}
		same, err := decoder.DecodeAll(archive, nil) // some bits have no meaning
		if got := checkRestore(t, archive); strings.HasPrefix(got, Restored) && (err != nil || !bytes.Equal(same, plain)) {
			t.Errorf("%x: %s", archive, got)
		}
	}
}

func FuzzRestore(f *testing.F) {
	f.Add(tarOf(f, "home/cache/", "home/cache/d/", "home/cache/d/a=1", "home/cache/l->../.."))
	f.Fuzz(func(t *testing.T, plain []byte) { checkRestore(t, compress(plain)) })
}

func TestStartWithoutCache(t *testing.T) {
	for want, choice := range map[string]Choice{
		"another GPU": {Skip: "another GPU"}, "within 30s, Shoal's controller": {},
		"this node does not show v2. The Pod's Event ModelsNotShown names the cause": {Use: "v2", Bytes: 1},
		"v1 was replaced": {Use: "v1", Folders: []string{"/other"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			if got := Restore(t.Context(), newPod(t, choice, nil), folders); !strings.HasPrefix(got, Skipped+want) {
				t.Errorf("want %q: %s", want, got)
			}
		})
	}
}
