package test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/tracker/wire"
)

// Two mirrors share the work, and the registry still sends each byte once. When one of them is killed or frozen in the middle of a
// layer, the other one continues.
func TestTwoMirrors(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, c := range []struct {
		name string
		end  syscall.Signal
	}{
		{"killed", syscall.SIGKILL},
		{"frozen", syscall.SIGSTOP}, // the kernel still accepts connections to it
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			r := newRegion(t, 0)
			other := r.startMirror("mirror-2")
			for range 3 {
				r.addNode("--mirror", other.URL())
			}
			image, files := r.addAnyModel()
			r.setDesired("v1")
			r.awaitFiles(image, files, r.Nodes...)
			const read = "shoal_mirror_upstream_bytes_total"
			a, b := r.metric(r.Mirror, read), r.metric(other, read)
			t.Logf("%d bytes of %d by one mirror, %d by the other", a, imageSize(image), b)
			for _, layer := range image.Layers {
				if sent := r.upstream.Sent(layer.Digest); sent != layer.Size {
					t.Errorf("the registry sent %d of the %d bytes of %s", sent, layer.Size, layer.Digest)
				}
			}

			dir, files := makeModel(t, 1)
			image = r.push(dir, "v2")
			h := r.holdLargestLayer(image)
			r.setDesired("v1", "v2")
			var filling *daemon
			r.until("a mirror downloads the layer", func() bool {
				for _, m := range []*daemon{r.Mirror, other} {
					if r.metric(m, "shoal_mirror_fills_running") > 0 && r.upstream.Sent(h.layer.Digest) > 0 {
						filling = m
					}
				}
				return filling != nil
			})
			must(t, filling.Signal(c.end))
			h.release()
			since := time.Now()
			r.awaitFiles(image, files, r.Nodes...)
			t.Logf("the model was there %.1f s after its mirror was %s", time.Since(since).Seconds(), c.name)
		})
	}
}

// A node gets a model although the disk of the mirror has changed a byte, without a new modification time of the file.
func TestFlippedByteOnMirror(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, restart := range []bool{false, true} {
		t.Run(fmt.Sprintf("restart=%v", restart), func(t *testing.T) {
			t.Parallel()
			r := newRegion(t, 1)
			image, files := r.addAnyModel()
			r.setDesired("v1")
			r.awaitFiles(image, files, r.Nodes...)
			r.kill(r.Nodes[0]) // the next node gets everything from the mirror
			if restart {
				r.stop(r.Mirror)
			}
			for _, layer := range image.Layers {
				data, err := filepath.Glob(r.Path("mirror", "store", "blobs", layer.Digest.Encoded()+"*", "data"))
				if err != nil || len(data) != 1 {
					t.Fatalf("the mirror's copies of %s: %v, %v", layer.Digest, data, err)
				}
				flip(t, data[0], layer.Size/2, true)
			}
			if restart {
				r.start(r.Mirror)
			}
			r.awaitFiles(image, files, r.addNode())
		})
	}
}

// A layer is larger than the mirror's quota. The model arrives although the mirror is killed in the middle of a layer,
// and a later node gets it when the first ones are gone.
func TestMirrorSmallerThanALayer(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r := newRegion(t, 0)
	r.kill(r.Mirror)
	r.Mirror.Args = append(r.Mirror.Args, "--quota", "12MiB")
	r.start(r.Mirror)
	first := []*daemon{r.addNode(), r.addNode()}
	image, files := r.addModel()
	h := r.holdLargestLayer(image)
	r.setDesired("v1")
	r.awaitHeldPart(image, h, "v1", first...)
	r.kill(r.Mirror)
	h.release()
	r.start(r.Mirror)
	r.awaitFiles(image, files, first...)
	t.Logf("the registry sent %.2f copies", float64(r.upstream.SentTotal())/float64(imageSize(image)))

	for _, node := range first {
		r.stop(node)
	}
	r.awaitFiles(image, files, r.addNode())
	if passed := r.metric(r.Mirror, "shoal_mirror_passed_bytes_total"); passed < h.layer.Size {
		t.Errorf("%d bytes have passed through", passed)
	}
}

// Another program fills the mirror's disk during a download. The model still arrives, although the mirror cannot even
// note that the registry has sent its layers. The mirror says what to do.
func TestMirrorDiskFills(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	r := newRegion(t, 0)
	r.Mirror = r.startOnSmallDisk(r.NewMirror("mirror-2", "--keep-free", "1MiB",
		"--tracker", r.Tracker.URL(), "--reach", r.upstream.host+"=http://"+r.upstream.host))
	node := r.addNode()
	image, files := r.addModel()
	h := r.holdLargestLayer(image)
	err := r.Control.SetDesired(t.Context(), wire.Desired{
		Models: []wire.DesiredModel{{Name: "v1", Reference: r.reference("v1"), AllNodes: true}}, Registries: []string{r.upstream.host},
	})
	if err != nil {
		t.Fatal(err)
	}
	r.awaitHeldPart(image, h, "v1", node)
	fillMore := func() {
		other, err := os.MkdirTemp(r.Mirror.Dir, "other") //nolint:usetesting // it has to be on the mirror's small disk
		if err != nil {
			t.Fatal(err)
		}
		fill(t, other)
	}
	r.until("the mirror says that its disk is full", func() bool {
		fillMore() // again and again, because the mirror gives way
		return strings.Contains(r.Mirror.Log(), "has no room on its disk")
	})
	fillMore()
	h.release()
	r.awaitFiles(image, files, node)
	t.Logf("the registry sent %.2f copies", float64(r.upstream.SentTotal())/float64(imageSize(image)))
}
