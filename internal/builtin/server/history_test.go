package server

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distribution/distribution/v3/registry/storage/driver"
	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/testkit/tier"
)

var histories = flag.Int("histories", 3, "how many seeds TestHistories tries")

// TestHistories: whatever is pushed, deleted or rolled back, and however the store fails, no tagged
// image loses a byte. Once the store is honest, all garbage goes. Each seed is one history.
func TestHistories(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for seed := range uint64(*histories) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			f.addBucket()
			h := newHistory(f, f.store, seed)
			f.store.Lists.Store(new(h.store.list))
			h.lies = []faults{
				{}, {omits: true}, {hides: seed}, {endsEarly: true}, {omits: true, hides: seed, endsEarly: true},
			}[seed%5]
			h.run(40)
			h.wantNoGarbage()
		})
	}
}

// history changes a registry at random, and knows what it has to contain.
type history struct {
	*fixture
	random *rand.Rand
	store  *faultyStore
	files  driver.StorageDriver
	// client talks to the running release, and current to this one.
	client, current *imageClient

	lies                            faults // of the lists in each step
	hasFailures, hasRollbacks       bool
	isRolledBack, wasEverRolledBack bool

	// These are by REPOSITORY:TAG. begun has the images that only lack their tag.
	tagged, begun map[string]node
	// reserved has all reservations that may exist.
	reserved map[string]bool
	// unsure is what a request of this step has tried to tag.
	unsure map[string]node
}

func newHistory(f *fixture, store http.Handler, seed uint64) *history {
	h := &history{
		fixture: f, random: rand.New(rand.NewPCG(seed, 0)), store: &faultyStore{next: store},
		hasFailures: seed%3 != 0, hasRollbacks: seed%2 != 0, current: f.hub(),
		tagged: map[string]node{}, begun: map[string]node{}, reserved: map[string]bool{},
	}
	front := httptest.NewServer(h.store)
	f.t.Cleanup(front.Close)
	f.dir, f.bucket.Endpoint = "", front.URL
	h.files = f.plainDriver()
	h.start()
	return h
}

func pick[T any](h *history, choices ...T) T { return choices[h.random.IntN(len(choices))] }

func (h *history) repository() string { return pick(h, "a/model", "a/model/nested", "b/model") }

// version returns one of the versions in images, or "".
func (h *history) version(images map[string]node) string {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(images)), func(name string) bool {
		_, tag := splitName(name)
		return subjectOf(tag) != ""
	})
	if len(names) == 0 {
		return ""
	}
	return pick(h, names...)
}

func splitName(name string) (repository, tag string) {
	repository, tag, _ = strings.Cut(name, ":")
	return repository, tag
}

func (h *history) run(steps int) {
	for range steps {
		h.step(pick(h, h.pushImage, h.pushImage, h.pushImage, h.beginPush, h.endPush, h.abandon,
			h.deleteTag, h.deleteTag, h.collectAll, h.collectAll, h.collectAll, h.changeRelease))
	}
	if h.isRolledBack {
		h.start()
		h.step(h.collectAll)
	}
}

// step does something on a faulty store, and then checks all images on an honest one.
func (h *history) step(do func() error) {
	now := h.lies
	now.seed, h.unsure = h.random.Uint64(), map[string]node{}
	if h.hasFailures && h.random.IntN(3) == 0 {
		now.failAt, now.losesAnswer = 1+h.random.IntN(pick(h, 10, 50, 200)), pick(h, true, false)
		now.status = pick(h, http.StatusForbidden, http.StatusNotFound, http.StatusInternalServerError)
		now.crashes = now.status == http.StatusForbidden && pick(h, true, false) // 500 would be repeated
	}
	h.store.set(now)
	err := do()
	h.t.Logf("  with %+v: %.200v", now, err)
	if isHonest := now == (faults{seed: now.seed}); isHonest {
		must(h.t, err)
	}
	if now.crashes {
		h.start()
	}
	h.store.set(faults{})
	h.verify()
}

// start starts this release. Its list may lack keys, but it refuses one without the last keys.
func (h *history) start() {
	h.t.Log("start")
	h.store.set(faults{hides: h.lies.hides})
	h.restart()
	h.client, h.isRolledBack = h.current, false
}

func (h *history) changeRelease() error {
	if !h.hasRollbacks || h.isRolledBack || h.random.IntN(4) == 0 {
		h.start()
		return nil
	}
	h.t.Log("roll back")
	h.store.set(faults{})
	h.client, h.isRolledBack, h.wasEverRolledBack = h.rollBack(), true, true
	return nil
}

func (h *history) collectAll() error {
	if h.isRolledBack {
		h.start()
	}
	h.t.Log("collect")
	h.server.Load().tidy(h.t.Context(), time.Now())
	for h.collect(); len(h.server.Load().unchecked) > 0; {
		h.collect()
	}
	return nil
}

func (h *history) pushImage() error { return errors.Join(h.beginPush(), h.endPush()) }

func (h *history) beginPush() error {
	repository, tag := h.repository(), pick(h, "v1", "v2", "_layers")
	name := repository + ":" + tag
	layers := []string{fmt.Sprint("base ", h.random.IntN(3)), fmt.Sprint("tuned ", h.random.IntN(4))}
	image := imageOf(layers...)
	h.t.Log("begin", name, layers)
	h.reserved[name] = true
	if err := h.client.reserve(repository, tag); err != nil {
		return err
	}
	err := h.client.sendChildren(repository, h.repository(), image)
	if err == nil {
		h.begun[name] = image
	}
	return err
}

func (h *history) endPush() error {
	name := h.version(h.begun)
	if name == "" {
		return nil
	}
	repository, tag := splitName(name)
	image := h.begun[name]
	delete(h.begun, name)
	err := h.setTag(repository, tag, image)
	if tag, signature := signatureOf(image); err == nil && h.random.IntN(3) == 0 {
		if err = h.client.sendChildren(repository, "", signature); err == nil {
			err = h.setTag(repository, tag, signature)
		}
	}
	return errors.Join(err, h.client.release(repository, tag))
}

func (h *history) setTag(repository, tag string, image node) error {
	name := repository + ":" + tag
	h.t.Log("tag", name)
	err := h.client.tag(repository, tag, image)
	if err == nil {
		h.tagged[name] = image
	} else {
		h.unsure[name] = image
	}
	return err
}

// abandon gives a push up, and leaves an upload behind.
func (h *history) abandon() error {
	name := h.version(h.begun)
	if name == "" {
		return nil
	}
	h.t.Log("abandon", name)
	delete(h.begun, name)
	repository, tag := splitName(name)
	resp, _, err := h.client.do("POST", repository+"/blobs/uploads/", node{})
	if err == nil {
		_, _, err = h.client.do("PATCH", resp.Header.Get("Location"), node{content: []byte("a half")})
	}
	return errors.Join(err, h.client.release(repository, tag))
}

func (h *history) deleteTag() error {
	name := h.version(h.tagged)
	if name == "" {
		return nil
	}
	h.t.Log("delete", name)
	err := h.client.untag(splitName(name))
	if err != nil || h.isRolledBack { // that release deletes only what a list shows
		h.unsure[name] = h.tagged[name]
	}
	delete(h.tagged, name)
	return err
}

// target reads a tag from the store. Asking the registry would remind it of the tag.
func (h *history) target(name string) digest.Digest {
	repository, tag := splitName(name)
	raw, err := h.files.GetContent(h.t.Context(), path.Join(layout{}.in(repository, tagsDir), tag, currentLink))
	must(h.t, unlessMissing(err))
	return digest.Digest(raw)
}

// verify checks that all tagged images and running pushes have all their bytes.
func (h *history) verify() {
	for name, image := range h.unsure {
		if h.target(name) == image.Digest {
			h.tagged[name] = image
		}
	}
	signatures := h.possibleSignatures()
	for name, image := range h.tagged {
		repository, tag := splitName(name)
		if _, hasImage := signatures[name]; subjectOf(tag) != "" && !hasImage {
			delete(h.tagged, name) // a signature goes with its image
			continue
		}
		if err := h.client.read(repository, image); err != nil || h.target(name) != image.Digest {
			h.t.Fatalf("the image %s is damaged: its tag names %q; %v", name, h.target(name), err)
		}
	}
	for name, image := range h.begun {
		repository, _ := splitName(name)
		if err := h.client.read(repository, image.children[0]); err != nil {
			h.t.Fatalf("the running push of %s has lost something: %v", name, err)
		}
	}
}

// possibleSignatures returns the signatures that the tagged images can have.
func (h *history) possibleSignatures() map[string]node {
	signatures := map[string]node{}
	for name, image := range h.tagged {
		repository, _ := splitName(name)
		tag, signature := signatureOf(image)
		signatures[repository+":"+tag] = signature
	}
	return signatures
}

// settle ends all pushes, and lets the registry collect on an honest store. A person helps only
// if an earlier release has written.
func (h *history) settle() {
	hadFaults := h.hasFailures || h.lies != faults{}
	h.lies, h.hasFailures = faults{}, false
	clear(h.begun)
	for name := range h.reserved {
		must(h.t, h.client.release(splitName(name)))
	}
	if hadFaults { // what no list has shown is found after a start
		h.start()
	}
	h.step(h.collectAll)
	if h.wasEverRolledBack {
		h.freeKept()
		h.verify()
	}
}

// wantNoGarbage checks that only the images stay, and nothing at all once they are deleted.
func (h *history) wantNoGarbage() {
	h.settle()
	for name, signature := range h.possibleSignatures() {
		if h.target(name) != "" { // also if its image was deleted, and came back before a collection
			h.tagged[name] = signature
		}
	}
	var want int64
	counted := map[digest.Digest]bool{}
	for _, image := range h.tagged {
		for _, part := range image.all() {
			if !counted[part.Digest] {
				counted[part.Digest], want = true, want+part.Size
			}
		}
	}
	if got := h.stored(); got != want {
		h.t.Errorf("the bucket has %d bytes, and the images have %d", got, want)
	}
	h.wantCounted()
	for len(h.tagged) > 0 {
		h.step(h.deleteTag)
	}
	h.settle()
	h.wantEmptyBucket()
}

func (f *fixture) wantEmptyBucket() {
	f.t.Helper()
	left := slices.Concat(f.store.Keys("shoal/docker"), f.store.Keys("shoal/reservations"))
	if len(left) > 0 || f.stored() > 0 {
		f.t.Errorf("%d bytes are left, and these objects:\n%s", f.stored(), strings.Join(left, "\n"))
	}
}
