package hub

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/registrytest"
	"github.com/shoal-project/shoal/internal/testkit/scratch"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// commit is a source on a model hub.
type commit struct {
	id    string
	files map[string][]byte
}

func (c commit) Revision() string { return strings.Repeat(c.id, 40) }

// List gives all files the same checksum, of a kind that nobody can verify.
func (c commit) List(context.Context) (all []model.File, _ error) {
	for name, content := range c.files {
		all = append(all, model.File{Path: name, Size: int64(len(content)), Checksum: "etag:1"})
	}
	return all, nil
}

func (c commit) Open(_ context.Context, name string, offset int64, _ readahead.Caller) (io.ReadCloser, error) {
	return io.NopCloser(bytes.NewReader(c.files[name][offset:])), nil
}

func (c commit) OpenHead(ctx context.Context, name string) (io.ReadCloser, error) {
	return c.Open(ctx, name, 0, readahead.Caller{})
}

// signingHub runs the operations of a hub for one model, with a real registry.
type signingHub struct {
	*reconciler
	t    *testing.T
	md   *v1alpha1.ModelDistribution
	key  *signaturetest.Key
	host string
	// main is what the model hub has. other is at all other endpoints and revisions.
	main, other   commit
	opens, writes atomic.Int64
	refuses       atomic.Bool
}

func newSigningHub(t *testing.T, mode string) *signingHub {
	h := &signingHub{
		t: t, key: signaturetest.NewKey(t), reconciler: &reconciler{},
		main:  commit{"a", map[string][]byte{"weights": []byte("good")}},
		other: commit{"a", map[string][]byte{"weights": []byte("evil")}},
	}
	server, err := registryserver.New(registryserver.Config{Dir: scratch.Dir(t), Faults: h.fault})
	must(t, err)
	var serving sync.WaitGroup
	serving.Go(func() { server.Run(t.Context()) })
	t.Cleanup(serving.Wait)
	h.host, h.cfg.StateDir = server.Addr().String(), t.TempDir()
	h.cfg.setDefaults()
	if mode != "" {
		h.cfg.Signatures = signaturetest.Policy(t, signaturetest.Rule(mode, "prod", h.key))
	}
	h.packer = &packing.Packer{Registries: registries.NewClient(nil, nil), OpenSource: h.open}
	h.md = &v1alpha1.ModelDistribution{ObjectMeta: metav1.ObjectMeta{Namespace: "prod", Name: "m", UID: "1"}}
	h.md.Spec = v1alpha1.ModelDistributionSpec{
		ModelName: "m", ModelVersion: "v1",
		ModelSource: v1alpha1.ModelSource{HuggingFace: &v1alpha1.HuggingFaceSource{Model: "Qwen/m"}, AllowIncomplete: true},
		Targets: v1alpha1.Targets{Registries: []v1alpha1.RegistryTarget{
			{Host: h.host, Repository: "first", Insecure: true}, {Host: h.host, Repository: "second", Insecure: true},
		}},
	}
	scheme := runtime.NewScheme()
	must(t, v1alpha1.AddToScheme(scheme))
	h.client = fake.NewClientBuilder().WithScheme(scheme).WithIndex(h.md, imageIndex, imageKeys).Build()
	h.restart()
	return h
}

func (h *signingHub) fault(r *http.Request) (f registryserver.Fault) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		h.writes.Add(1)
	}
	if h.refuses.Load() {
		f.Status = http.StatusForbidden
	}
	return f
}

func (h *signingHub) open(_ context.Context, s *v1alpha1.ModelSource, _ sources.Scope) (publish.Source, error) {
	if h.opens.Add(1); s.HuggingFace.Endpoint != "" || s.HuggingFace.Revision != "" {
		return h.other, nil
	}
	return h.main, nil
}

func (h *signingHub) restart() {
	h.reconciler = &reconciler{cfg: h.cfg, packer: h.packer, client: h.client}
	for _, o := range []**operations{&h.packs, &h.drafts, &h.holds, &h.rooms, &h.copies, &h.aheads, &h.replicas, &h.logins, &h.signatures, &h.proofs} {
		*o = newOperations(h.t.Context(), 2, time.Hour, func(types.UID) {})
	}
}

func (h *signingHub) signs(source string) {
	key, err := signature.LoadSigner([]byte(h.key.Private), nil)
	must(h.t, err)
	h.cfg.Signing = &Signing{Key: key, Namespaces: []string{"prod"}, Sources: []string{source}}
}

// shows reconciles until nothing is left to do, and checks the conditions Signed and Ready.
func (h *signingHub) shows(reason, text string, ready bool) {
	h.t.Helper()
	for range 8 {
		h.recordResults(h.md)
		o, err := h.observe(h.t.Context(), h.md)
		must(h.t, err)
		updateStatus(h.md, o, &h.md.Status)
		h.startWork(h.t.Context(), h.md, o, plan(&h.md.Spec, o), false)
		for _, kind := range h.allOperations() {
			kind.wait()
		}
		h.copies.cancelUnwanted(h.md.UID, func(name string) bool { // so that they are tried again at once
			return h.refuses.Load() || h.copies.byUID[h.md.UID][name].Err == nil
		})
	}
	all, signed := h.md.Status.Conditions, metav1.Condition{}
	if c := apimeta.FindStatusCondition(all, v1alpha1.ConditionSigned); c != nil {
		signed = *c
	}
	if signed.Reason != reason || !strings.Contains(signed.Message, text) ||
		apimeta.IsStatusConditionTrue(all, v1alpha1.ConditionReady) != ready {
		h.t.Fatalf("want %s with %q, and ready=%t: %+v", reason, text, ready, all)
	}
}

func (h *signingHub) annotate(value string) {
	h.md.Annotations = map[string]string{v1alpha1.SignedAtAnnotation: value}
}

func (h *signingHub) repository(name string) *registry.Repository {
	repo, err := registry.Open(h.host+"/"+name, registry.Config{PlainHTTP: true})
	must(h.t, err)
	h.t.Cleanup(repo.Close)
	return repo
}

// push packs files as a user would.
func (h *signingHub) push(c commit, repository, tag string) digest.Digest {
	packed, err := publish.Pack(h.t.Context(), publish.PackConfig{
		Source: c, Target: h.repository(repository), Tag: tag, AllowIncomplete: true,
	})
	must(h.t, err)
	return packed.Image.Digest()
}

// TestHubSigns: signing reads the source no second time, and neither a restart nor an outage changes anything.
func TestHubSigns(t *testing.T) {
	h := newSigningHub(t, "enforce")
	h.signs("hf://Qwen/*")
	h.shows("Done", "signed by", true)
	h.writes.Store(0)
	h.restart()
	h.shows("Done", "", true)
	if h.opens.Load() != 1 || h.writes.Load() != 0 {
		t.Errorf("the source was opened %d times, and the restart has made %d writes", h.opens.Load(), h.writes.Load())
	}
	h.refuses.Store(true)
	h.annotate("1")
	h.shows("Done", "", true)
	h.restart()
	h.shows("Done", "", true)
}

func TestHubSignsOnlyTheSource(t *testing.T) {
	report := func(h *signingHub, c commit) { // as a Job does, or whoever may write the status
		h.md.Status.Digest, h.md.Status.Revision = h.push(c, "first", "v1").String(), c.Revision()
	}
	for name, tc := range map[string]struct {
		prepare func(*signingHub)
		why     string
	}{
		"a true report":  {func(h *signingHub) { report(h, h.main) }, ""},
		"a reused layer": {func(h *signingHub) { h.push(h.main, "first", "v0") }, ""},
		"a false report": {func(h *signingHub) { report(h, h.other) }, "parts from elsewhere"},
		"a report with the commit of a pull request": {func(h *signingHub) {
			h.other.id = "b"
			report(h, h.other)
		}, "its revision is aaa"},
		"a layer with the same checksums": {func(h *signingHub) { h.push(h.other, "first", "v0") }, "parts from elsewhere"},
		"a tag with the same checksums":   {func(h *signingHub) { h.push(h.other, "first", "v1") }, "parts from elsewhere"},
		"an endpoint that is removed after the packing": {func(h *signingHub) {
			h.md.Spec.ModelSource.HuggingFace.Endpoint = "mine.example"
			h.shows("NotSigned", `lacks "hf://Qwen/m endpoint=https://mine.example"`, false)
			h.md.Spec.ModelSource.HuggingFace.Endpoint = ""
		}, "parts from elsewhere"},
		"progress that was saved with another endpoint": {func(h *signingHub) {
			_, err := publish.Pack(h.t.Context(), publish.PackConfig{
				Source: h.other, Target: h.repository("first"), Tag: "v1", AllowIncomplete: true,
				StateDir: h.stateDir(h.md), Expect: image,
			})
			if err == nil {
				h.t.Fatal("the packing was not interrupted")
			}
		}, "parts from elsewhere"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newSigningHub(t, "enforce")
			h.signs("hf://Qwen/*")
			if tc.prepare(h); tc.why == "" {
				h.shows("Done", "", true)
			} else {
				h.shows("NotSigned", tc.why, false)
			}
			if h.opens.Load() > 2 {
				t.Errorf("the source was opened %d times", h.opens.Load())
			}
		})
	}
}

func TestSignedCondition(t *testing.T) {
	for name, run := range map[string]func(*testing.T){
		"no policy": func(t *testing.T) {
			h := newSigningHub(t, "")
			h.shows("", "", true)
			h.signs("upload")
			h.shows("NotRequired", `lacks "hf://Qwen/m"`, true)
			h.signs("hf://Qwen/m")
			h.md.Spec.Paused = true
			h.shows("NotEnforced", "spec.paused", true)
			h.md.Spec.Paused, h.md.Generation = false, 1
			h.shows("Done", "", true)
		},
		"a warning": func(t *testing.T) { newSigningHub(t, "warn").shows("NotEnforced", "shoal sign m -n prod", true) },
		"the source is signed later": func(t *testing.T) {
			h := newSigningHub(t, "enforce")
			d := h.push(h.main, "source", "v1")
			h.md.Spec.ModelSource.Image = &v1alpha1.ImageSource{Reference: h.host + "/source:v1", Insecure: true}
			h.shows("NotSigned", "has no signature", false)
			h.key.Sign(t, h.repository("source"), d)
			h.annotate("1")
			h.shows("Done", "", true)
		},
		"the hub signs a copy": func(t *testing.T) {
			h := newSigningHub(t, "enforce")
			h.push(h.main, "source", "v1")
			h.md.Spec.ModelSource.Image = &v1alpha1.ImageSource{Reference: h.host + "/source:v1", Insecure: true}
			h.signs("oci://" + h.host + "/source:* endpoint=http://" + h.host)
			h.shows("Done", "", true)
		},
		"the key cannot be read": func(t *testing.T) {
			h := newSigningHub(t, "enforce")
			h.signs("hf://Qwen/*")
			h.cfg.Signing.Key, h.cfg.Signing.KeyErr = nil, io.ErrUnexpectedEOF
			must(t, h.cfg.Signing.Check())
			h.shows("NotSigned", "keySecret", false)
		},
		"a source is retired": func(t *testing.T) {
			h := newSigningHub(t, "")
			d := h.push(h.main, "first", "v1").String()
			h.md.Status.Digest, h.md.Status.Revision = d, d
			h.md.Spec.ModelSource.Image = &v1alpha1.ImageSource{Reference: builtin.Host + "/prod/off:v1"}
			if h.shows("", "", true); h.md.Status.Registries[0].Message != "" {
				t.Errorf("%+v", h.md.Status.Registries)
			}
		},
		"a target is a listed source": func(t *testing.T) {
			for _, name := range []string{"first", "second"} {
				h := newSigningHub(t, "")
				h.signs("oci://" + h.host + "/" + name + ":*")
				h.shows("NotRequired", "", false)
				if _, err := h.repository(name).Resolve(t.Context(), "v1"); err == nil {
					t.Errorf("the hub has written to %s", name)
				}
			}
		},
		"model.sig": func(t *testing.T) {
			h := newSigningHub(t, "enforce")
			h.main.files["model.sig"] = h.key.ModelSig(t, h.main.files)
			h.shows("Done", "Nodes hash the files", true)
		},
		"model.sig of other files": func(t *testing.T) {
			h := newSigningHub(t, "enforce")
			h.main.files["model.sig"] = h.key.ModelSig(t, h.other.files)
			h.shows("NotSigned", "weights", false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run(t)
		})
	}
}

// TestSignaturesDue: a hub without a policy hurries while a cluster misses a signature.
func TestSignaturesDue(t *testing.T) {
	h, o, r := newSigningHub(t, ""), observe(image, succeeded, succeeded), readyReplica(0, 0)
	o.clusters = []observedCluster{{chosen: true, replica: r}}
	dueAfter := func(waited time.Duration) time.Time {
		h.observeSignatures(h.md, &o)
		s := o.signatures
		o.registries[1].signatures = signatureState{
			occasion: s.occasion, missed: s.missed, ended: now, since: now.Add(-waited),
		}
		return signaturesDue(o, 1)
	}
	if due := dueAfter(0); !due.IsZero() {
		t.Errorf("nobody waits, and a run is due at %s", due)
	}
	r.Status.Conditions = []metav1.Condition{{Type: shoalv1alpha1.ConditionSigned, Status: metav1.ConditionFalse}}
	for waited, want := range map[time.Duration]float64{0: 2, 5 * time.Minute: 15, 24 * time.Hour: 60} {
		if got := dueAfter(waited).Sub(now); got.Seconds() != want {
			t.Errorf("after %s, the pause is %s", waited, got)
		}
	}
	if r.Status.Conditions[0].Reason = "NotEnforced"; !dueAfter(0).IsZero() {
		t.Error("the hub hurries because of a warning")
	}
}

// TestLeftoverKeepsSignatures: the built-in registry keeps an image until its signatures were copied.
func TestLeftoverKeepsSignatures(t *testing.T) {
	h, o := newSigningHub(t, ""), observe(image, succeeded, succeeded)
	o.packed, o.locations = h.push(h.main, "first", "v1"), registries.Locations(&h.md.Spec)
	h.key.Sign(t, h.repository("leftover"), h.push(h.main, "leftover", "v1"))
	o.builtIn.enabled, o.builtIn.isLeftover = true, true
	o.builtIn.location = registries.Location{Host: h.host, Repository: "leftover", Insecure: true}
	if h.observeSignatures(h.md, &o); canRetire(o) {
		t.Error("it is deleted before the copy")
	}
	for _, fails := range []bool{true, false} {
		h.refuses.Store(fails)
		got := h.updateSignatures(t.Context(), h.md, o, 0)
		if o.registries[0].signatures = got; canRetire(o) == fails || got.changed.IsZero() != fails {
			t.Errorf("the copy fails: %t; %+v", fails, got)
		}
	}
}

// TestSigningLogin: the password of shoal sign needs a packed image, and is no upload.
func TestSigningLogin(t *testing.T) {
	md := &v1alpha1.ModelDistribution{Spec: v1alpha1.ModelDistributionSpec{ModelName: "m", ModelVersion: "v1"}}
	md.Namespace, md.Annotations = "prod", map[string]string{builtin.UploadAnnotation: builtin.SigningKeyOf("right")}
	md.Status.BuiltInImage = registries.BuiltInLocation(md).Reference()
	md.Spec.ModelSource.Image = &v1alpha1.ImageSource{Reference: md.Status.BuiltInImage}
	_, early := grantOf(md, "right")
	md.Status.Digest = image
	_, wrong := grantOf(md, "wrong")
	if grant, _ := grantOf(md, "right"); early || wrong || grant != builtin.SigningGrant("prod/m", image) {
		t.Errorf("before the packing: %t; a wrong password: %t; %+v", early, wrong, grant)
	}
	o := observed{builtIn: builtInUse(md)}
	if describeBuiltIn(o, &md.Status); o.builtIn.uploadKey != "" || md.Status.Upload == nil {
		t.Errorf("%+v, %+v", o.builtIn, md.Status.Upload)
	}
}

// behind puts a rule in front of both registries.
func (h *signingHub) behind(rule registrytest.Rule) *signingHub {
	h.host = registrytest.Front(h.t, h.host, rule)
	for i := range h.md.Spec.Targets.Registries {
		h.md.Spec.Targets.Registries[i].Host = h.host
	}
	return h
}

func TestHubWithReferrerHabits(t *testing.T) {
	tier.Slow(t)
	habits := registrytest.ReferrerHabits()
	habits["cached"] = registrytest.ReferrersAPI(2)
	for name, habit := range habits {
		t.Run(name, func(t *testing.T) {
			newSigningHub(t, "").behind(habit).shows("", "", true)

			h := newSigningHub(t, "enforce").behind(habit)
			if name == "403" { // the hub cannot tell whether it has signed before
				h.key.SignLegacy(t, h.repository("first"), h.push(h.main, "first", "v1"))
			} else {
				h.signs("hf://Qwen/*")
			}
			h.shows("Done", "signed by", true)
			rule, d := h.cfg.Signatures.RuleFor("prod"), digest.Digest(h.md.Status.Digest)
			found, err := rule.Gather(t.Context(), h.repository("second"), d, nil)
			if n := len(found.Bundles) + len(found.Legacy); n != 1 || err != nil {
				t.Errorf("the second registry has %d signatures: %v", n, err)
			}
		})
	}
}
