package record

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// storedContent is the format of release 0.6.0, which later ones have to read. The image has one file: "a", with "old".
const storedContent = `"contents":{"` + image + `":{"names":"sha256:918b737696353c9d3f6ec39c0f74b1f55f6a4e217c80897ed2bfabf740fbb944","hashes":["cba06b5736faf67e"],"checksums":["etag:1"]}}`

func withContent() string { return strings.TrimSuffix(stored, "}") + "," + storedContent + "}" }

// oneFile is a source that counts how often it is read.
type oneFile struct {
	text  string
	reads atomic.Int64
}

func (*oneFile) List(context.Context) ([]model.File, error) { return nil, errors.ErrUnsupported }

func (f *oneFile) Open(context.Context, string, int64, readahead.Caller) (io.ReadCloser, error) {
	f.reads.Add(1)
	return io.NopCloser(strings.NewReader(f.text)), nil
}

func contentWith(checksum string) Content {
	return contentOf([]model.Layer{{Files: []model.TarFile{{Path: "a", Size: 3, SHA256: digest.FromString("old"), SourceChecksum: checksum}}}})
}

func TestContentFormat(t *testing.T) {
	r := Of(packed())
	if r.AddContents(Contents{image: contentWith("etag:1"), "sha256:other": {}}); r.String() != withContent() {
		t.Error(r)
	}
	if r, err := Parse(strings.Replace(withContent(), `["etag:1"]`, `[]`, 1)); err != nil || len(r.Contents) > 0 {
		t.Errorf("a damaged content should count as none: %v, %v", r, err)
	}
}

func TestCompare(t *testing.T) {
	for name, c := range map[string]struct {
		recorded, listed, text string
		isSame, isRead         bool
	}{
		"same ETag":                {"etag:1", "etag:1", "old", true, false},
		"new ETag":                 {"etag:1", "etag:2", "old", true, true},
		"new ETag and other bytes": {"etag:1", "etag:2", "new", false, true},
		"other size":               {"etag:1", "etag:1", "older", false, false},
		"same CRC":                 {"crc32:1", "crc32:1", "old", true, false},
		"other CRC":                {"crc32:1", "crc32:2", "new", false, false},
		"another kind of checksum": {"crc32:1", "crc64-nvme:2", "old", true, true},
		"same sha256":              {"etag:1", digest.FromString("old").String(), "old", true, false},
		"other sha256":             {"", digest.FromString("new").String(), "new", false, false},
		"no checksum":              {"", "", "new", false, true},
	} {
		source := &oneFile{text: c.text}
		err := contentWith(c.recorded).Compare(t.Context(), source, []model.File{{Path: "a", Size: int64(len(c.text)), Checksum: c.listed}})
		if (err == nil) != c.isSame || errors.Is(err, ErrOtherFiles) == c.isSame || (source.reads.Load() > 0) != c.isRead {
			t.Errorf("%s: %v after %d reads", name, err, source.reads.Load())
		}
	}
}

// TestShortReadIsNoDifference: a broken connection must not be remembered as other files.
func TestShortReadIsNoDifference(t *testing.T) {
	err := contentWith("").Compare(t.Context(), &oneFile{text: "ol"}, []model.File{{Path: "a", Size: 3}})
	if err == nil || errors.Is(err, ErrOtherFiles) {
		t.Error(err)
	}
}

// TestShort: whatever the numbers of files, the annotation can be read, and the present image comes first.
func TestShort(t *testing.T) {
	random, earlier := rand.New(rand.NewPCG(3, 4)), digest.FromString("earlier")
	contentOfSize := func(files int) (c Content) {
		for i := range files {
			c.Hashes, c.Checksums = append(c.Hashes, fmt.Sprintf("%016x", i)), append(c.Checksums, fmt.Sprintf("etag:%032x-99", i))
		}
		return c
	}
	for range 50 {
		md, files := packed(), random.IntN(2000)
		md.Status.Earlier = []v1alpha1.EarlierImage{{PackedImage: v1alpha1.PackedImage{Revision: commit, Digest: earlier.String()}}}
		md.Status.Earlier[0].ReplacedAt.Time = md.CreationTimestamp.AddDate(2026, 0, 0)
		r := Of(md)
		r.AddContents(Contents{image: contentOfSize(files), earlier: contentOfSize(random.IntN(2000))})
		short, err := Parse(r.String())
		if err != nil || len(r.String()) > maxShortBytes || len(r.Contents) != 2 {
			t.Fatalf("%d files: %v", files, err)
		}
		if _, has := short.Contents[image]; !has && files <= 1000 {
			t.Errorf("the content of %d files is missing", files)
		}
	}
}
