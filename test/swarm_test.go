package test

import (
	"bytes"
	"errors"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"oras.land/oras-go/v2/registry/remote"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/tier"
)

func writeFile(t *testing.T, name string, b []byte) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, b, 0o644); err != nil {
		t.Fatal(err)
	}
}

func openRepository(t *testing.T, ref string) *remote.Repository {
	t.Helper()
	repo, err := remote.NewRepository(ref)
	if err != nil {
		t.Fatal(err)
	}
	repo.PlainHTTP = true
	return repo
}

// The registry sends each byte once to four nodes. For a second version, it sends only the file that has changed.
func TestTwoVersions(t *testing.T) {
	t.Parallel()
	r := newPatientRegion(t, 4)
	dir, files := makeModel(t, 0)
	v1 := r.push(dir, "v1")
	r.setDesired("v1")
	r.awaitFiles(v1, files, r.Nodes...)
	for _, l := range v1.Layers {
		if sent := r.upstream.Sent(l.Digest); sent != l.Size {
			t.Errorf("the registry sent %d bytes of layer %s, it has %d", sent, l.Digest, l.Size)
		}
	}
	total := imageSize(v1)
	for _, n := range r.Nodes {
		m := r.awaitReady(n, "v1")
		if m.WastedBytes > total/100 {
			t.Errorf("%s: %+v", n.Name, m)
		}
		if got := diskUse(t, n.Dir); got > total*101/100 {
			t.Errorf("%s takes %d bytes for %d", n.Name, got, total)
		}
	}

	changed := maps.Clone(files)
	changed["b.safetensors"] = append(bytes.Clone(files["b.safetensors"]), 1)
	writeFile(t, filepath.Join(dir, "b.safetensors"), changed["b.safetensors"])
	size := int64(len(changed["b.safetensors"]))
	fromUpstream := r.metric(r.Mirror, "shoal_mirror_upstream_bytes_total")
	before := r.mirrorSent()
	checkCopies(t, "of version 1, the mirror sent", before, total, 102)
	v2 := r.push(dir, "v2")
	r.setDesired("v2")
	r.awaitFiles(v2, changed, r.Nodes...)
	moved := r.metric(r.Mirror, "shoal_mirror_upstream_bytes_total") - fromUpstream
	if moved < size || moved > size*102/100 {
		t.Errorf("version 2 moved %d bytes from the registry, the changed file has %d", moved, size)
	}
	checkCopies(t, "of the changed file, the mirror sent", r.mirrorSent()-before, size, 102)
	checkTree(t, tree(r.Nodes[0], v1), files) // version 1 is still available and correct
}

// diskUse returns the allocated bytes below dir. A file with several names counts once.
func diskUse(t *testing.T, dir string) int64 {
	t.Helper()
	seen := map[uint64]bool{}
	var sum int64
	err := filepath.Walk(dir, func(path string, info os.FileInfo, err error) error {
		if path != dir && errors.Is(err, os.ErrNotExist) { // the node has just renamed a temporary file
			return nil
		}
		if err != nil {
			return err
		}
		if st := info.Sys().(*syscall.Stat_t); !seen[st.Ino] {
			seen[st.Ino] = true
			sum += st.Blocks * 512
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return sum
}

// Nodes finish a transfer without the tracker, and still read each piece only once.
func TestTrackerKilled(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for name, back := range map[string]bool{"and started again": true, "not started again": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRegion(t, 3)
			image, files := r.addModel()
			h := r.holdLargestLayer(image)
			r.setDesired("v1")
			r.awaitHeldPart(image, h, "v1", r.Nodes...)
			r.kill(r.Tracker)
			if back {
				r.start(r.Tracker)
			}
			h.release()
			r.awaitFiles(image, files, r.Nodes...)
			var sent int64
			for _, l := range image.Layers {
				sent += r.upstream.Sent(l.Digest)
			}
			if total := imageSize(image); sent > total*102/100 {
				t.Errorf("the registry sent %d bytes of %d", sent, total)
			}
		})
	}
}

// When the mirror and the registry are down, a node gets the missing pieces from another node.
func TestMirrorKilledAfterThePiecesAreOut(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r := newRegion(t, 2)
	image, files := r.addModel()
	h := r.holdLargestLayer(image)
	r.setDesired("v1")
	r.awaitHeldPart(image, h, "v1", r.Nodes...)
	// The second node is frozen while the first one gets the rest. After that, only the first one has it.
	must(t, r.Nodes[1].Signal(syscall.SIGSTOP))
	h.release()
	r.awaitFiles(image, files, r.Nodes[0])
	r.kill(r.Mirror)
	r.upstream.set(fails(every, 1<<40, status(http.StatusServiceUnavailable)))
	must(t, r.Nodes[1].Signal(syscall.SIGCONT))
	r.awaitFiles(image, files, r.Nodes[1])
}

// A node that was killed downloads only what is missing.
func TestNodeKilled(t *testing.T) {
	t.Parallel()
	r := newRegion(t, 3)
	image, files := r.addModel()
	h := r.holdLargestLayer(image)
	r.setDesired("v1")
	before := r.awaitHeldPart(image, h, "v1", r.Nodes...)
	victim := r.Nodes[2]
	r.kill(victim)
	h.release()
	r.awaitFiles(image, files, r.Nodes[0], r.Nodes[1])

	r.start(victim)
	r.awaitFiles(image, files, victim)
	m := r.awaitReady(victim, "v1")
	// A layer's short last piece can arrive twice, because a session keeps it requested to get connections.
	if got, missing := m.RegistryBytes+m.PeerBytes, imageSize(image)-before; got-m.WastedBytes > missing || m.WastedBytes > missing/100 {
		t.Errorf("the node fetched %d bytes after its restart, %d were missing: %+v", got, missing, m)
	}
}

// A changed byte on the disk of a node is found and repaired, and only one piece is downloaded again.
func TestFlippedByte(t *testing.T) {
	t.Parallel()
	cases := map[string]struct {
		keepTime bool
		flags    []string
	}{
		"by a write":    {false, nil},
		"by the disk":   {true, []string{"--scrub", "300ms"}},
		"while it runs": {true, nil},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRegion(t, 0)
			n := r.addNode("--scrub", "300ms")
			image, files := r.addAnyModel()
			r.setDesired("v1")
			r.awaitFiles(image, files, n)
			r.awaitReady(n, "v1")
			// If two checks find the byte, the second interrupts the repair, and a part of the piece comes twice.
			r.until("the sha256 is checked", func() bool { return r.metric(n, "shoal_peer_unchecked_layers") == 0 })
			path := filepath.Join(tree(n, image), "b.safetensors")
			running := name == "while it runs"
			if !running {
				r.stop(n)
			}
			before := r.report(n, "v1")
			flip(t, path, 5<<20, c.keepTime)
			if !running {
				before.RegistryBytes, before.PeerBytes = 0, 0
				r.start(n, c.flags...)
			}
			r.until("the byte is repaired", func() bool {
				return compareFile(path, files["b.safetensors"]) == nil
			})
			piece := model.PieceLength(int64(len(files["b.safetensors"])))
			r.until("one piece was fetched", func() bool {
				m := r.report(n, "v1")
				return m.State == "Ready" && m.RegistryBytes+m.PeerBytes-before.RegistryBytes-before.PeerBytes == piece
			})
			r.awaitFiles(image, files, n)
		})
	}
}

// flip changes a byte of a file. With keepTime, the modification time stays the same, as with a broken disk.
func flip(t *testing.T, name string, at int64, keepTime bool) {
	t.Helper()
	info, err := os.Stat(name)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(name, 0o644); err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	b := make([]byte, 1)
	if _, err := f.ReadAt(b, at); err != nil {
		t.Fatal(err)
	}
	b[0] ^= 0x40
	if _, err := f.WriteAt(b, at); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(name, info.Mode()); err != nil {
		t.Fatal(err)
	}
	if keepTime {
		if err := os.Chtimes(name, time.Time{}, info.ModTime()); err != nil {
			t.Fatal(err)
		}
	}
}

// Nodes get a model in spite of temporary faults of the registry, and report permanent ones.
func TestFaultyRegistryBehindTheMirror(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	throttled := registryserver.Fault{Status: http.StatusTooManyRequests, Header: http.Header{"Retry-After": {"1"}}}
	passing := map[string]fault{
		"429 with Retry-After": fails(every, 3, throttled),
		"503":                  fails(reads("/blobs/"), 3, status(http.StatusServiceUnavailable)),
		"500":                  fails(reads("/blobs/"), 2, status(http.StatusInternalServerError)),
		"short bodies":         fails(reads("/blobs/"), 4, registryserver.Fault{At: 100, Cut: true}),
		"wrong bytes":          fails(reads("/blobs/"), 1, registryserver.Fault{At: 10, Flip: true}),
	}
	for name, f := range passing {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRegion(t, 1)
			image, files := r.addAnyModel()
			r.upstream.set(f)
			r.setDesired("v1")
			r.awaitFiles(image, files, r.Nodes...)
		})
	}
	for name, code := range map[string]int{"401": http.StatusUnauthorized, "404": http.StatusNotFound} {
		t.Run(name+" permanently", func(t *testing.T) {
			t.Parallel()
			r := newRegion(t, 1)
			r.addAnyModel()
			r.upstream.set(fails(every, 1<<40, status(code)))
			r.setDesired("v1")
			var said string
			r.until("the node says why", func() bool {
				said = r.report(r.Nodes[0], "v1").Error
				return said != ""
			})
			if !strings.Contains(said, r.upstream.host) {
				t.Errorf("the error does not name the registry: %s", said)
			}
			t.Log(said)
			// An available model would have files in its folder, and a link in the folder by-name.
			if found, err := filepath.Glob(filepath.Join(r.Nodes[0].Dir, "models/*/*")); err != nil || len(found) > 0 {
				t.Errorf("a model is available: %v %v", found, err)
			}
		})
	}
}

// Every daemon answers on its admin address, and ends with exit code 0 after SIGTERM.
func TestDaemonsEndProperly(t *testing.T) {
	t.Parallel()
	r := newEmptyRegion(t)
	r.CertsByCommand = true // as users get them
	r.startMirror("mirror")
	r.startTracker()
	r.addNode()
	for _, d := range append(r.Nodes, r.Mirror, r.Tracker) {
		if got := r.get(d, "/healthz"); got != "ok\n" {
			t.Errorf("%s: healthz says %q", d.Name, got)
		}
		r.get(d, "/readyz")
		if !strings.Contains(r.get(d, "/metrics"), "shoal_"+map[string]string{"n1": "peer"}[d.Name]) {
			t.Errorf("%s has no metrics of its own", d.Name)
		}
		r.stop(d)
	}
}
