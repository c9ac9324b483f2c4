package disks

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"

	"github.com/shoal-project/shoal/internal/disk"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/store/storetest"
	"github.com/shoal-project/shoal/internal/testkit/disktest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// scrubbed is a store with one model.
type scrubbed struct {
	store   *store.Store
	blob    *store.Blob
	file    string // the model's weights
	content []byte
}

var scrubbedManifest = digest.FromString("manifest")

// modelKinds are the ways in which a file gets into the folder of a model.
var modelKinds = []string{"layer", "raw", "unpacked"}

func newScrubbed(t *testing.T, cfg store.Config, kind string) scrubbed {
	t.Helper()
	s, err := store.Open(t.Context(), cfg)
	must(t, err)
	t.Cleanup(func() { _ = s.Close() }) // it fails after a lost write
	l := storetest.NewLayer(t, 1, map[string]int64{"config": 3, "weights": 3<<20 + 12345})
	m := scrubbed{store: s, file: filepath.Join(s.ModelDir(scrubbedManifest), "weights"), content: l.File(1)}
	data := m.content
	if kind == "unpacked" {
		data = []byte("a compressed layer")
	}
	spec := store.Spec{Digest: digest.FromBytes(data), Size: int64(len(data))}
	if kind == "layer" {
		spec, data = store.Spec{Digest: l.Digest, Size: l.Size, Root: l.Root, Hashes: l.HashLayer, Layer: &l.Layer}, nil
		for i := range model.NumPieces(l.Size) {
			_, piece := l.Piece(i)
			data = append(data, piece...)
		}
	}
	m.blob, err = s.CreateBlob(t.Context(), spec)
	must(t, err)
	_, err = m.blob.WriteAt(data, 0)
	for i := range m.blob.NumPieces() {
		err = errors.Join(err, m.blob.MarkPiece(i))
	}
	must(t, errors.Join(err, m.blob.VerifyDigest(t.Context())))
	unpack := func(_ context.Context, dir string, data func(store.Key) string) error {
		if kind == "raw" {
			return os.Link(data(spec.Key()), filepath.Join(dir, "weights"))
		}
		return os.WriteFile(filepath.Join(dir, "weights"), m.content, 0o444)
	}
	if kind == "layer" {
		_, err = s.MakeAvailable(t.Context(), store.Model{Digest: scrubbedManifest, Layers: []model.Layer{l.Layer}})
	} else {
		_, err = s.MakeUnpackedAvailable(t.Context(), store.UnpackedModel{Digest: scrubbedManifest, Layers: []store.Key{spec.Key()}, Unpack: unpack})
	}
	must(t, errors.Join(err, s.Sync(t.Context())))
	return m
}

// passes runs the full check.
func (m scrubbed) passes(t *testing.T) bool {
	t.Helper()
	wrong, err := m.blob.Scrub(t.Context())
	right, unpackedErr := m.store.ScrubUnpacked(t.Context(), scrubbedManifest)
	if len(wrong) == 0 {
		must(t, errors.Join(err, unpackedErr))
	}
	return len(wrong) == 0 && right
}

func (m scrubbed) cachedPages(t *testing.T) []byte {
	t.Helper()
	f, err := os.Open(m.file)
	must(t, err)
	defer f.Close()
	mapped, err := unix.Mmap(int(f.Fd()), 0, len(m.content), unix.PROT_READ, unix.MAP_SHARED)
	must(t, err)
	pages := make([]byte, (len(mapped)-1)/os.Getpagesize()+1)
	must(t, errors.Join(disk.Mincore(mapped, pages), unix.Munmap(mapped)))
	return pages
}

func TestFullCheckComparesDiskAndCache(t *testing.T) {
	cases := map[string]func(*testing.T, *disktest.Disk, scrubbed){
		"only the disk is wrong": func(t *testing.T, d *disktest.Disk, m scrubbed) {
			for _, off := range []int{0, 1<<20 - 1536, len(m.content) - 1} {
				must(t, d.Flip(m.file, int64(off)))
			}
			if !m.passes(t) {
				t.Error("the model has to be fetched again")
			}
			must(t, m.store.CheckModel(t.Context(), scrubbedManifest))
			must(t, d.CutPower())
			_ = m.store.Close()
			must(t, d.Remount(t.Context()))
			if !hasContent(m.file, m.content) {
				t.Error("the disk is not repaired")
			}
		},
		"the disk cannot read cached bytes": func(t *testing.T, d *disktest.Disk, m scrubbed) {
			must(t, d.FailReads(disktest.Writes(marker(m.content[4096:8192]))))
			if !m.passes(t) {
				t.Error("the model has to be fetched again")
			}
			dropFromCache(t, m.file)
			if !hasContent(m.file, m.content) {
				t.Error("the disk is not repaired")
			}
		},
		"the disk cannot read other bytes": func(t *testing.T, d *disktest.Disk, m scrubbed) {
			dropFromCache(t, m.file)
			must(t, d.FailReads(disktest.Writes(marker(m.content[4096:8192]))))
			if m.passes(t) {
				t.Error("the check passes")
			}
		},
		"the disk takes no repair": func(t *testing.T, d *disktest.Disk, m scrubbed) {
			must(t, d.Flip(m.file, 5000))
			must(t, d.Fail(disktest.Writes(marker(m.content[4096:8192]))))
			if m.passes(t) {
				t.Error("the check passes")
			}
			must(t, d.Work())
		},
		"the disk is wrong and nothing is cached": func(t *testing.T, d *disktest.Disk, m scrubbed) {
			must(t, d.Flip(m.file, 5000))
			dropFromCache(t, m.file)
			if m.passes(t) {
				t.Error("the check passes")
			}
		},
		"only the cache is wrong": func(t *testing.T, d *disktest.Disk, m scrubbed) {
			must(t, d.Flip(m.file, 5000))
			dropFromCache(t, m.file)
			if hasContent(m.file, m.content) {
				t.Fatal("the cache is right")
			}
			must(t, d.Flip(m.file, 5000))
			if m.passes(t) {
				t.Error("the check passes")
			}
		},
		"the cache stays as it was": func(t *testing.T, _ *disktest.Disk, m scrubbed) {
			dropFromCache(t, m.file)
			f, err := os.Open(m.file)
			must(t, err)
			_, err = f.Read(make([]byte, 100_000)) // the next read of these pages would load more
			must(t, errors.Join(err, f.Close()))
			var before []byte
			wait.For(t, "reading ahead has ended", func() bool {
				last := before
				before = m.cachedPages(t)
				return m.passes(t) && slices.Equal(last, before)
			})
			if after := m.cachedPages(t); !slices.Equal(before, after) || after[0] == 0 || after[len(after)-1] != 0 {
				t.Errorf("cached pages: %v before, %v afterwards", before, after)
			}
		},
	}
	onEachFileSystem(t, func(t *testing.T, fs disktest.FileSystem) {
		for name, test := range cases {
			for _, kind := range modelKinds {
				t.Run(name+"/"+kind, func(t *testing.T) {
					d := newDisk(t, fs)
					test(t, d, newScrubbed(t, store.Config{Dir: d.Path("store")}, kind))
				})
			}
		}
	})
}

// marker returns four bytes of a block that are valid text.
func marker(block []byte) string {
	for slices.Max(block[:4]) > 127 {
		block = block[1:]
	}
	return string(block[:4])
}

func TestFullCheckWithoutDirectIO(t *testing.T) {
	programIn(t, deviceVariable)
	dir := t.TempDir()
	must(t, unix.Mount("ramfs", dir, "ramfs", 0, ""))
	t.Cleanup(func() { must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	var log bytes.Buffer
	// ramfs reports no free space, so the model is written to another folder and copied.
	m := newScrubbed(t, store.Config{Dir: t.TempDir()}, "layer")
	from := filepath.Dir(filepath.Dir(filepath.Dir(m.file)))
	must(t, m.store.Close())
	must(t, os.CopyFS(filepath.Join(dir, "blobs"), os.DirFS(filepath.Join(from, "blobs"))))
	s, err := store.Open(t.Context(), store.Config{Dir: dir, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	must(t, err)
	m.store = s
	m.blob, err = s.OpenBlob(t.Context(), m.blob.Key())
	must(t, err)
	if !m.blob.Complete() || !m.passes(t) {
		t.Error("the check fails")
	}
	must(t, s.Close())
	if n := strings.Count(log.String(), "O_DIRECT"); n != 1 {
		t.Errorf("%d warnings: %s", n, &log)
	}
}

func TestNodeRepairsItsDiskFromMemory(t *testing.T) {
	onEachFileSystem(t, func(t *testing.T, kind disktest.FileSystem) {
		r := newRegion(t, kind)
		must(t, r.node.Stop(wait.Patience))
		must(t, r.node.disk.Flip(filepath.Join(r.node.tree(r.old), "shared.bin"), 1<<20))
		r.node.Args = append(r.node.Args, "--scrub=1s")
		r.start(r.node)
		wait.For(t, "the repair", func() bool { return strings.Contains(r.node.Program.Log(), "the disk had wrong bytes") })
		r.cutPower(r.node)
		must(t, r.old.compare(r.node.tree(r.old)))
	})
}
