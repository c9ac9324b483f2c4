package server

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func (f *fixture) check() builtin.Report {
	f.t.Helper()
	report, err := f.as("registry").Check(wait.Context(f.t))
	must(f.t, err)
	return report
}

func (f *fixture) free(code string) error {
	_, err := f.as("registry").Free(wait.Context(f.t), code)
	return err
}

// freeKept does what a person does who has read the report.
func (f *fixture) freeKept() {
	f.t.Helper()
	if code := f.check().Code; code != "" {
		must(f.t, f.free(code))
	}
	f.collect()
	if kept, size := f.check().Kept, f.server.Load().kept.bytes.Load(); len(kept) > 0 || size > 0 {
		f.t.Errorf("the registry still keeps %v, and reports %d bytes", kept, size)
	}
}

// hide lets all lists lack the keys that contain one of the parts.
func (f *fixture) hide(parts ...string) {
	f.store.Lists.Store(new(func(keys []string) []string {
		for _, part := range parts {
			keys = slices.DeleteFunc(keys, func(key string) bool { return strings.Contains(key, part) })
		}
		return keys
	}))
}

// upgraded is a bucket in which release 0.4.0 has stored two signed versions, and v1 is deleted.
type upgraded struct {
	*fixture
	v1, v2 node
}

func newUpgraded(t *testing.T) upgraded {
	u := upgraded{newBucketFixture(t), imageOf("base", "one"), imageOf("base", "two")}
	earlier := u.rollBack()
	for version, image := range map[string]node{"v1": u.v1, "v2": u.v2} {
		tag, signature := signatureOf(earlier.push("a/model", version, image))
		earlier.push("a/model", tag, signature)
	}
	u.restart()
	must(t, u.hub().untag("a/model", "v1"))
	return u
}

func (u upgraded) wantV2() {
	u.t.Helper()
	tag, signature := signatureOf(u.v2)
	must(u.t, u.hub().read("a/model", u.v2))
	must(u.t, u.hub().read("a/model", signature))
	must(u.t, u.hub().call("HEAD", "a/model/manifests/"+tag))
}

// TestKeptUntilFreed: data without records is reported, while later images are freed without help.
func TestKeptUntilFreed(t *testing.T) {
	t.Parallel()
	u := newUpgraded(t)
	before := u.stored()
	u.hub().push("a/model", "v3", imageOf("base", "three"))
	must(t, u.hub().untag("a/model", "v3"))
	u.collect()
	if u.stored() != before {
		t.Errorf("the bucket has %d bytes, want %d", u.stored(), before)
	}
	report, size := u.check(), u.server.Load().kept.bytes.Load()
	if diff := cmp.Diff([]builtin.KeptData{{Repository: "a/model", Bytes: size}}, report.Kept); diff != "" {
		t.Error(diff)
	}
	wantError(t, u.open("hub", "b/model").Reserve(wait.Context(t), "v1", u.bucket.Limit), builtin.CheckCommand)
	wantError(t, u.free(""), "nothing was freed")
	u.freeKept()
	if freed := before - u.stored(); freed != size || freed == 0 {
		t.Errorf("%d bytes were reported, and %d freed", size, freed)
	}
	u.wantV2()
	must(t, u.hub().untag("a/model", "v2"))
	u.freeKept()
	u.wantEmptyBucket()
}

// TestFreeLaterSignature: it goes with its image, although its links are recorded and its blobs are not.
func TestFreeLaterSignature(t *testing.T) {
	t.Parallel()
	f := newBucketFixture(t)
	earlier := f.rollBack()
	tag, signature := signatureOf(earlier.push("a/model", "v1", imageOf("one")))
	must(t, earlier.sendChildren("b/model", "", signature))
	f.restart()
	f.hub().push("a/model", tag, signature)
	must(t, f.hub().untag("a/model", "v1"))
	f.freeKept()
	f.wantEmptyBucket()
}

// TestFreeWithShortLists: the command takes nothing from an image that the report has shown.
func TestFreeWithShortLists(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		hidden   string
		restarts bool
		refusal  string
	}{
		"a link":                     {"_layers/sha256/" + digest.FromString("two").Encoded(), false, ""},
		"a known tag":                {"/tags/v2/", false, "lists lack a/model:v2"},
		"a known repository":         {"/a/model/", false, "lists lack a/model:"},
		"a signature after a start":  {".sig/", true, "lists lack a/model:sha256-"},
		"a tag after a start":        {"/tags/v2/", true, "lists lack a/model:v2"},
		"a repository after a start": {"/a/model/", true, "check again"},
	} {
		t.Run(name, func(t *testing.T) {
			u := newUpgraded(t)
			code := u.check().Code
			u.hide(c.hidden)
			if c.restarts {
				u.restart()
			}
			if err := u.free(code); c.refusal == "" {
				must(t, err)
			} else {
				wantError(t, err, "nothing was freed", c.refusal)
			}
			u.collect()
			u.wantV2()
		})
	}
}

// TestReadTagIsKnown: the hub reads the tags of its models, so no list can hide them from the check.
func TestReadTagIsKnown(t *testing.T) {
	t.Parallel()
	u := newUpgraded(t)
	u.hide("/tags/v2/")
	must(t, u.hub().call("HEAD", "a/model/manifests/v2"))
	if report := u.check(); report.Code != "" || !slices.Equal(report.Unlisted, []string{"a/model:v2"}) {
		t.Errorf("the report is %+v", report)
	}
}

// TestFreeSparesRepositories: one with a reservation or a lost manifest keeps even unlisted links.
func TestFreeSparesRepositories(t *testing.T) {
	t.Parallel()
	u := newUpgraded(t)
	earlier := u.rollBack()
	begun, damaged := imageOf("begun"), earlier.push("c/model", "v1", imageOf("damaged"))
	must(t, earlier.reserve("b/model", "v1"))
	must(t, earlier.sendChildren("b/model", "", begun))
	must(t, u.plainDriver().Delete(t.Context(), layout{}.blob(damaged.Digest)))
	u.hide("b/model/_layers", "c/model/_layers")
	u.restart()
	must(t, u.free(u.check().Code))
	must(t, u.hub().read("b/model", begun.children[0]))
	must(t, u.hub().read("c/model", damaged.children[0]))
}

// TestDamagedImages: the check finds each kind of loss, and another push repairs it.
func TestDamagedImages(t *testing.T) { inBothStorages(t, testDamagedImages) }

func testDamagedImages(t *testing.T, f *fixture) {
	image, l := f.push("a", "v1", 1).Image, f.server.Load().layout
	f.hub().push("b/model", "v1", imageOf("whole"))
	for lost, want := range map[string]string{
		l.blob(image.Layers[0].Digest):                         "it lacks 1 of",
		l.link("a/model", layersDir, image.Layers[0].Digest):   "it lacks 1 of",
		l.blob(image.Manifest.Digest):                          "a manifest is missing",
		l.blob(image.Index.Digest):                             "a manifest is missing",
		l.link("a/model", revisionsDir, image.Manifest.Digest): "a manifest is missing",
	} {
		must(t, l.files.Delete(t.Context(), lost))
		found := f.check().Images
		if len(found) != 3 || !strings.Contains(found[0].Damage, want) || found[2].Damage != "" {
			t.Errorf("without %s: %v", lost, found)
		}
		f.push("a", "v1", 1)
		whole := []builtin.CheckedImage{{Name: "a/model:v1"}, {Name: "a/model:v1-modelpack"}, {Name: "b/model:v1"}}
		if diff := cmp.Diff(whole, f.check().Images); diff != "" {
			t.Errorf("after the repair of %s: %s", lost, diff)
		}
	}
}
