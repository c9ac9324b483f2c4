package mirror

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/content"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// fakeTracker answers each request for the desired set with the next function that a test sends.
type fakeTracker chan func() (wire.DesiredReply, error)

// Desired implements Tracker.
func (w fakeTracker) Desired(ctx context.Context, node, _ string, wait time.Duration) (wire.DesiredReply, error) {
	if node != "" {
		return wire.DesiredReply{}, errors.New("the request is for one node, not for the whole set")
	}
	if wait != wire.MaxWait { // from awaitDesired: nothing has changed
		return wire.DesiredReply{Partial: true}, nil
	}
	select {
	case say := <-w:
		return say()
	case <-ctx.Done():
		return wire.DesiredReply{}, ctx.Err()
	}
}

// Report implements Tracker.
func (w fakeTracker) Report(context.Context, wire.Progress) error { return nil }

// say makes images desired. It returns when the mirror has applied that, and asks again.
func (w fakeTracker) say(t testing.TB, references ...string) {
	t.Helper()
	var models []wire.DesiredModel
	for _, r := range references {
		models = append(models, wire.DesiredModel{Name: "m" + r, Reference: r})
	}
	w.reply(t, wire.DesiredReply{Models: models})
}

// reply answers the mirror, and returns when the mirror asks again.
func (w fakeTracker) reply(t testing.TB, r wire.DesiredReply) {
	t.Helper()
	w.answer(t, r, nil)
	w.answer(t, wire.DesiredReply{}, client.ErrNoDesired)
}

func (w fakeTracker) answer(t testing.TB, r wire.DesiredReply, err error) {
	t.Helper()
	select {
	case w <- func() (wire.DesiredReply, error) { return r, err }:
	case <-wait.Context(t).Done():
		t.Fatal("the mirror does not ask for the desired set")
	}
}

// pushImage pushes an index with one image, which has the given layers.
func (r *rig) pushImage(tag string, layers ...digest.Digest) {
	r.t.Helper()
	target := r.open(repoName)
	config := content.NewDescriptorFromBytes(ocispec.MediaTypeImageConfig, []byte("{}"))
	if err := target.Push(wait.Context(r.t), config, strings.NewReader("{}")); err != nil {
		r.t.Fatal(err)
	}
	image := ocispec.Manifest{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageManifest, Config: config}
	for _, d := range layers {
		info, err := target.Blobs().Resolve(wait.Context(r.t), d.String())
		if err != nil {
			r.t.Fatal(err)
		}
		image.Layers = append(image.Layers, ocispec.Descriptor{MediaType: ocispec.MediaTypeImageLayer, Digest: d, Size: info.Size})
	}
	push := func(kind, reference string, v any) ocispec.Descriptor {
		raw, err := json.Marshal(v)
		if err != nil {
			r.t.Fatal(err)
		}
		desc := content.NewDescriptorFromBytes(kind, raw)
		if reference == "" {
			reference = desc.Digest.String()
		}
		if err := target.PushReference(wait.Context(r.t), desc, bytes.NewReader(raw), reference); err != nil {
			r.t.Fatal(err)
		}
		return desc
	}
	child := push(ocispec.MediaTypeImageManifest, "", image)
	push(ocispec.MediaTypeImageIndex, tag, ocispec.Index{
		Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: ocispec.MediaTypeImageIndex, Manifests: []ocispec.Descriptor{child},
	})
}

// kept reports whether the mirror has a blob on its disk.
func (r *rig) kept(d digest.Digest) bool {
	for _, b := range r.mirror.store.Blobs() {
		if b.Key.Digest == d {
			return true
		}
	}
	return false
}

// TestDesiredStays: blobs of desired models are not removed for other blobs, even if nobody has read them for a long
// time. If nothing else can be removed, the other blob passes through.
func TestDesiredStays(t *testing.T) {
	tracker := make(fakeTracker)
	r := newRig(t, func(c *Config) { c.Quota, c.Tracker = 10*mib, tracker })
	must := func(d digest.Digest) {
		t.Helper()
		if got := r.get(blobPath(d)); got.status != http.StatusOK || got.err != nil {
			t.Fatalf("%d %.200s %v", got.status, got.body, got.err)
		}
	}
	const name = "reg.example.com/" + repoName
	first, _ := r.push(4 * mib)
	second, _ := r.push(4 * mib)
	r.pushImage("v1", first)
	r.pushImage("v2", first, second)
	tracker.say(t, name+":v1", "elsewhere.example.com/not/ours:v1")
	must(first) // the least recently used one, which would be removed first
	for range 3 {
		other, _ := r.push(4 * mib)
		must(other)
	}
	if !r.kept(first) {
		t.Error("a desired blob was removed for others")
	}

	tracker.say(t, name+":v2")
	must(second)
	other, _ := r.push(4 * mib)
	must(other)
	if !r.kept(first) || !r.kept(second) {
		t.Error("a desired blob was removed")
	}

	// A model that cannot be read keeps its pins. Others lose theirs.
	pins := func() int { return len(r.mirror.store.Pins()["/llm"]) }
	llm := func(tag string) wire.DesiredReply {
		return wire.DesiredReply{Models: []wire.DesiredModel{{Name: "llm", Reference: name + tag}}}
	}
	for _, status := range []int{http.StatusServiceUnavailable, http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound} {
		both := llm(":v2")
		both.Models = append(both.Models, wire.DesiredModel{Name: "old", Reference: name + ":v1"})
		if err := r.mirror.pinDesired(wait.Context(t), both); err != nil || pins() != 3 {
			t.Fatalf("%d pins, want two layers and a config: %v", pins(), err)
		}
		r.setFault(func(req *http.Request) registryserver.Fault {
			if strings.Contains(req.URL.Path, "/manifests/unreadable") {
				return registryserver.Fault{Status: status}
			}
			return registryserver.Fault{}
		})
		err := r.mirror.pinDesired(wait.Context(t), llm(fmt.Sprintf(":unreadable-%d", status)))
		if down := status == http.StatusServiceUnavailable; down != (err != nil) {
			t.Errorf("a model that is answered with %d: %v", status, err)
		}
		if pins() != 3 || len(r.mirror.store.Pins()) != 1 {
			t.Errorf("a model that is answered with %d: pinned are %v", status, r.mirror.store.Pins())
		}
	}
	r.setFault(nil)

	// The tracker does not know all clusters yet.
	missing := wire.DesiredReply{Partial: true, Registries: map[string][]string{"other": nil}}
	if err := r.mirror.pinDesired(wait.Context(t), missing); err != nil || pins() == 0 {
		t.Errorf("while its cluster is missing, a model's pins are taken back: %v", err)
	}

	tracker.say(t) // nothing
	wait.For(t, "the windows are closed", func() bool { return r.fill(other) == nil })
	other, _ = r.push(4 * mib)
	must(other)
	if len(r.mirror.store.Pins()) > 0 || r.kept(first) && r.kept(second) {
		t.Error("blobs that are no longer desired are still pinned")
	}
}

// A new image is read at once. Known ones are read in turns, each once a minute.
func TestManyImagesAreReadInTurns(t *testing.T) {
	m := newRig(t, func(c *Config) { c.Tracker = make(fakeTracker) }).mirror
	var models []wire.DesiredModel
	pass := func(added int) []imageBlobs {
		for range added {
			name := fmt.Sprint("m", len(models))
			models = append(models, wire.DesiredModel{Name: name, Reference: "elsewhere.example.com/m:" + name})
		}
		return m.readImages(wait.Context(t), models)
	}
	first := pass(1000)
	unread := func(images []imageBlobs) (n int) {
		for i := range first {
			if images[i].at.Equal(first[i].at) {
				n++
			}
		}
		return n
	}
	last := pass(1)
	if last[1000].at.IsZero() || unread(last) != 1000-readAgain {
		t.Errorf("%d images were left alone; the new one was read at %v", unread(last), last[1000].at)
	}
	for range wire.MaxWait/m.passInterval() - 1 {
		last = pass(0)
	}
	if unread(last) > 0 {
		t.Errorf("%d images were not read for a minute", unread(last))
	}
}
