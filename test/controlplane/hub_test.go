package controlplane

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// theSample returns examples/modeldistribution.yaml with changes.
func theSample(t *testing.T, name string, change ...func(*v1alpha1.ModelDistribution)) *v1alpha1.ModelDistribution {
	t.Helper()
	raw, err := os.ReadFile(filepath.Join(examples, "modeldistribution.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	var md v1alpha1.ModelDistribution
	if err := yaml.UnmarshalStrict(raw, &md); err != nil {
		t.Fatal(err)
	}
	md.Name = name
	for _, c := range change {
		c(&md)
	}
	return &md
}

// create applies a ModelDistribution without a status, as a user would.
func (s *server) create(t *testing.T, md *v1alpha1.ModelDistribution) {
	t.Helper()
	raw, err := json.Marshal(md)
	if err != nil {
		t.Fatal(err)
	}
	var object map[string]any
	if err := json.Unmarshal(raw, &object); err != nil {
		t.Fatal(err)
	}
	delete(object, "status")
	delete(object["metadata"].(map[string]any), "creationTimestamp")
	s.apply(t, object)
}

// TestSample: the model of the example is packed into one registry and copied to the other, without any difference.
func TestSample(t *testing.T) {
	s := newSurroundings(t)
	files := modelFiles(1, tier.Pick(1<<20, 20<<20))
	s.put(folder, files)
	s.put("qwen3-8b/v10", map[string][]byte{"other": []byte("of another version")})
	s.start()
	s.server.kubectl(t, "apply", "-f", filepath.Join(examples, "modeldistribution.yaml"))
	md := s.server.until(t, sampleName, "Synced", isTrue(v1alpha1.ConditionSynced))
	s.holds(hangzhou, "qwen/qwen3-8b", "v1", files)
	s.holds(beijing, "test/qwen3-8b", "v1", files)
	var size int64
	for _, content := range files {
		size += int64(len(content))
	}
	if read := s.read(folder, files); read != size+headerBytes {
		t.Errorf("%d bytes were read from the bucket, of %d", read, size)
	}
	if md.Status.Bytes < size || md.Status.Digest == "" || md.Status.Revision == "" || md.Status.ObservedGeneration != md.Generation {
		t.Errorf("status %+v", md.Status)
	}
	if p := md.Status.Packing; p == nil || p.DoneBytes < size || p.ReusedBytes != 0 {
		t.Errorf("packing %+v", p)
	}
	for _, r := range md.Status.Registries {
		if r.State != v1alpha1.RegistrySynced || r.Digest != md.Status.Digest || r.Bytes != md.Status.Bytes {
			t.Errorf("registry %+v", r)
		}
	}
	if table := s.server.kubectl(t, "get", "mdist", sampleName); !strings.Contains(table, "100%") || !strings.Contains(table, "2/2") {
		t.Errorf("kubectl get says\n%s", table)
	}
	events := s.server.kubectl(t, "get", "events", "-o", "custom-columns=R:.reason,M:.message")
	for _, reason := range []string{"SourceResolved", "Packaged", "Synced"} {
		if !strings.Contains(events, reason) {
			t.Errorf("no event %s:\n%s", reason, events)
		}
	}
	t.Logf("%s", s.server.kubectl(t, "get", "mdist"))
}

// TestBusyObjects: somebody changes the objects all the time while they are packed, so the controller's cache is
// outdated and its writes are rejected. Each model is still packed only once.
func TestBusyObjects(t *testing.T) {
	s := newSurroundings(t)
	files := modelFiles(1, 1<<20)
	const models, writes = 8, 100
	objects := s.server.distributions()
	seen, err := objects.Watch(within(t), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer seen.Stop()
	go func() { // each write causes the next one
		written := map[string]int{}
		for e := range seen.ResultChan() {
			object, ok := e.Object.(*unstructured.Unstructured)
			if !ok || written[object.GetName()] == writes {
				continue
			}
			written[object.GetName()]++
			change := fmt.Appendf(nil, `{"metadata":{"annotations":{"busy":%q}}}`, object.GetResourceVersion())
			_, _ = objects.Patch(t.Context(), object.GetName(), types.MergePatchType, change, metav1.PatchOptions{}) // the test may have ended
		}
	}()
	s.start("--packs", "8")
	for i := range models {
		name := fmt.Sprintf("busy-%d", i)
		s.put(name, files)
		s.server.create(t, theSample(t, name, func(md *v1alpha1.ModelDistribution) {
			md.Spec.ModelName, md.Spec.ModelSource.OSS.Path = v1alpha1.ModelName(name), v1alpha1.Path(name)
		}))
	}
	for i := range models {
		name := fmt.Sprintf("busy-%d", i)
		md := s.server.until(t, name, "Synced", isTrue(v1alpha1.ConditionSynced))
		if p := md.Status.Packing; p == nil || p.DoneBytes < 4<<20 || p.ReusedBytes != 0 {
			t.Errorf("packing of %s %+v", name, p)
		}
	}
}

// TestSecondVersion: if one of four shards has changed, only this shard is read and sent.
func TestSecondVersion(t *testing.T) {
	tier.Long(t)
	s := newSurroundings(t)
	files := modelFiles(1, 20<<20)
	s.put(folder, files)
	s.start()
	s.server.create(t, theSample(t, "one"))
	s.server.until(t, "one", "Synced", isTrue(v1alpha1.ConditionSynced))
	changed := modelFiles(2, 20<<20)
	second := maps.Clone(files)
	second["model-2.safetensors"] = changed["model-2.safetensors"]
	const folder2 = "qwen3-8b/v2"
	s.put(folder2, second)
	received := map[string]int64{hangzhou: s.members[hangzhou].Received(), beijing: s.members[beijing].Received()}
	s.server.create(t, theSample(t, "two", func(md *v1alpha1.ModelDistribution) {
		md.Spec.ModelVersion, md.Spec.ModelSource.OSS.Path = "v2", "/"+folder2
	}))
	md := s.server.until(t, "two", "Synced", isTrue(v1alpha1.ConditionSynced))
	s.holds(hangzhou, "qwen/qwen3-8b", "v2", second)
	s.holds(beijing, "test/qwen3-8b", "v2", second)
	const shard = 20 << 20
	if read := s.read(folder2, second); read != shard+headerBytes {
		t.Errorf("%d bytes were read of version two, of which %d are new", read, shard)
	}
	for host, before := range received {
		if sent := s.members[host].Received() - before; sent > shard+1<<20 {
			t.Errorf("%s received %d bytes of version two, of which %d are new", host, sent, shard)
		}
	}
	if p := md.Status.Packing; p.ReusedBytes < 3*shard {
		t.Errorf("packing %+v", p)
	}
}

// TestSourceFaults: the status names each fault and its place, no tag is left behind, and the packing continues when
// the fault is corrected.
func TestSourceFaults(t *testing.T) {
	tier.Long(t)
	s := newSurroundings(t)
	s.start()
	files := modelFiles(1, 1<<20)
	get := func(r *http.Request) bool {
		return r.Method == http.MethodGet && strings.Contains(r.URL.Path, "model-1.safetensors")
	}
	for name, tc := range map[string]struct {
		change func(*v1alpha1.ModelDistribution)
		fault  func(*http.Request) osstest.Fault
		want   []string
		mend   func(name string, md *v1alpha1.ModelDistribution)
	}{
		"no-secret": {
			change: func(md *v1alpha1.ModelDistribution) { md.Spec.ModelSource.OSS.Secret = "gone" },
			want:   []string{"Secret gone", "create it"},
			mend: func(string, *v1alpha1.ModelDistribution) {
				s.server.secret(t, "gone", "Opaque", map[string]string{"AccessKeyId": accessKey, "AccessKeySecret": accessPass})
			},
		},
		"odd-secret": {
			change: func(md *v1alpha1.ModelDistribution) { md.Spec.ModelSource.OSS.Secret = "odd" },
			want:   []string{"Secret odd", "akId", "OSS_ACCESS_KEY_ID", "password"},
			mend: func(string, *v1alpha1.ModelDistribution) {
				s.server.secret(t, "odd", "Opaque", map[string]string{"OSS_ACCESS_KEY_ID": accessKey, "OSS_ACCESS_KEY_SECRET": accessPass})
			},
		},
		"wrong-key": {
			change: func(md *v1alpha1.ModelDistribution) { md.Spec.ModelSource.OSS.Secret = "wrong" },
			want:   []string{bucket, "SignatureDoesNotMatch"},
			mend: func(string, *v1alpha1.ModelDistribution) {
				s.server.secret(t, "wrong", "Opaque", map[string]string{"akId": accessKey, "akSecret": accessPass})
			},
		},
		"no-bucket": {
			change: func(md *v1alpha1.ModelDistribution) { md.Spec.ModelSource.OSS.Bucket = "nobodys" },
			want:   []string{"nobodys", "bucket"},
			mend: func(name string, md *v1alpha1.ModelDistribution) {
				md.Spec.ModelSource.OSS.Bucket = bucket
				s.server.create(t, md)
			},
		},
		"empty": {
			change: func(md *v1alpha1.ModelDistribution) { md.Spec.ModelSource.OSS.Path = "/nothing" },
			want:   []string{"nothing/", "there is no object"},
			mend: func(name string, _ *v1alpha1.ModelDistribution) {
				pause := func(paused string) {
					s.server.kubectl(t, "patch", "mdist", name, "--type=merge", "-p", `{"spec":{"paused":`+paused+`}}`)
				}
				pause("true") // or the hub could pack the first of the files alone
				s.server.until(t, name, "paused", func(md *v1alpha1.ModelDistribution) bool { return md.Status.Phase == v1alpha1.PhasePaused })
				s.put("nothing", files)
				pause("false")
			},
		},
		"truncated": {
			fault: func(r *http.Request) osstest.Fault {
				if get(r) {
					return osstest.Fault{Fault: faults.Fault{Cut: true}}
				}
				return osstest.Fault{}
			},
			want: []string{"model-1.safetensors"},
		},
		"checksum": {
			fault: func(r *http.Request) osstest.Fault {
				if get(r) {
					return osstest.Fault{Fault: faults.Fault{Flip: true, At: 100}}
				}
				return osstest.Fault{}
			},
			want: []string{"model-1.safetensors", "crc64-ecma", "damaged"},
		},
		"changing": {
			fault: func(r *http.Request) osstest.Fault {
				if get(r) {
					return osstest.Fault{Fault: faults.Fault{Status: http.StatusPreconditionFailed}, Code: "PreconditionFailed"}
				}
				return osstest.Fault{}
			},
			want: []string{"model-1.safetensors", "changed"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			const at = "faulty"
			s.put(at, files)
			s.server.secret(t, "wrong", "Opaque", map[string]string{"akId": accessKey, "akSecret": "guess"})
			s.server.secret(t, "odd", "Opaque", map[string]string{"user": "u", "password": "p"})
			s.failOSS(tc.fault)
			md := theSample(t, name, func(md *v1alpha1.ModelDistribution) {
				md.Spec.ModelName, md.Spec.ModelSource.OSS.Path = v1alpha1.ModelName(name), at
			})
			if tc.change != nil {
				tc.change(md)
			}
			s.server.create(t, md)
			got := s.server.until(t, name, "its failure", func(md *v1alpha1.ModelDistribution) bool {
				for _, kind := range []string{v1alpha1.ConditionSourceResolved, v1alpha1.ConditionPackaged} {
					status, _, message := conditionOf(md, kind)
					all := status == "False"
					for _, word := range tc.want {
						all = all && strings.Contains(message, word)
					}
					if all {
						return true
					}
				}
				return false
			})
			for _, c := range got.Status.Conditions {
				t.Logf("%s %s %s: %s", c.Type, c.Status, c.Reason, c.Message)
				if strings.Contains(c.Message, accessPass) || strings.Contains(c.Message, "guess") {
					t.Error("the condition tells a secret")
				}
			}
			if got.Status.Phase != v1alpha1.PhaseFailed && got.Status.Phase != v1alpha1.PhasePacking && got.Status.Phase != v1alpha1.PhasePending {
				t.Errorf("phase %s", got.Status.Phase)
			}
			if s.tagged(hangzhou, "qwen/"+name, "v1") {
				t.Error("there is a tag")
			}
			s.failOSS(nil)
			if tc.mend != nil {
				tc.mend(name, md)
			}
			s.server.until(t, name, "Synced after it was mended", isTrue(v1alpha1.ConditionSynced))
			s.holds(hangzhou, "qwen/"+name, "v1", files)
			s.server.kubectl(t, "delete", "mdist", name)
		})
	}
}

// TestRegistryFaults: a registry that is down or rejects requests delays no other registry, and gets the image when it
// works again.
func TestRegistryFaults(t *testing.T) {
	tier.Long(t)
	s := newSurroundings(t)
	files := modelFiles(1, 1<<20)
	s.put(folder, files)
	state := func(md *v1alpha1.ModelDistribution, host string) v1alpha1.RegistryStatus {
		for _, r := range md.Status.Registries {
			if strings.HasPrefix(r.Reference, host) {
				return r
			}
		}
		return v1alpha1.RegistryStatus{}
	}
	s.start()

	t.Run("Down", func(t *testing.T) {
		s.fail(beijing, down)
		s.server.create(t, theSample(t, "one"))
		md := s.server.until(t, "one", "one registry of two", func(md *v1alpha1.ModelDistribution) bool {
			return state(md, hangzhou).State == v1alpha1.RegistrySynced && state(md, beijing).State == v1alpha1.RegistryFailed
		})
		t.Logf("%s", state(md, beijing).Message)
		if _, reason, _ := conditionOf(md, v1alpha1.ConditionSynced); reason != "Failed" {
			t.Errorf("Synced for the reason %s", reason)
		}
		s.fail(beijing, nil)
		s.server.until(t, "one", "Synced after it is up again", isTrue(v1alpha1.ConditionSynced))
		s.holds(beijing, "test/qwen3-8b", "v1", files)
	})

	t.Run("FirstDown", func(t *testing.T) { // the registry near the source is down: the model is packed into the other one
		s.fail(hangzhou, down)
		s.server.create(t, theSample(t, "two", func(md *v1alpha1.ModelDistribution) { md.Spec.ModelName = "two" }))
		s.server.until(t, "two", "packed into the other registry", func(md *v1alpha1.ModelDistribution) bool {
			return state(md, beijing).State == v1alpha1.RegistrySynced && state(md, hangzhou).State == v1alpha1.RegistryFailed
		})
		s.fail(hangzhou, nil)
		s.server.until(t, "two", "Synced after it is up again", isTrue(v1alpha1.ConditionSynced))
		s.holds(hangzhou, "qwen/two", "v1", files)
	})

	t.Run("WrongSecret", func(t *testing.T) {
		s.server.pushSecret(t, "push-secret", pushUser, "guess")
		s.server.create(t, theSample(t, "three", func(md *v1alpha1.ModelDistribution) { md.Spec.ModelName = "three" }))
		md := s.server.until(t, "three", "one registry of two", func(md *v1alpha1.ModelDistribution) bool {
			return state(md, beijing).State == v1alpha1.RegistrySynced && state(md, hangzhou).State == v1alpha1.RegistryFailed
		})
		if m := state(md, hangzhou).Message; !strings.Contains(m, "login") || strings.Contains(m, "guess") {
			t.Errorf("it says %q", m)
		}
		s.server.pushSecret(t, "push-secret", pushUser, pushPass)
		s.server.until(t, "three", "Synced with the right secret", isTrue(v1alpha1.ConditionSynced))
	})

	t.Run("Lost", func(t *testing.T) { // somebody deletes the tags
		repo := s.open(hangzhou, "qwen/three")
		if err := repo.Untag(within(t), "v1"); err != nil {
			t.Fatal(err)
		}
		// The status does not show it.
		wait.For(t, "the tag to come back", func() bool { return s.tagged(hangzhou, "qwen/three", "v1") })
	})
}

// killedShard is the size in bytes of each of the four shards in TestKilled. SHOAL_TEST_SHARD_MIB sets another size,
// for measurements.
func killedShard(t *testing.T) int64 {
	t.Helper()
	s := os.Getenv("SHOAL_TEST_SHARD_MIB")
	if s == "" {
		return 64 << 20
	}
	mib, err := strconv.Atoi(s)
	if err != nil {
		t.Fatal(err)
	}
	return int64(mib) << 20
}

// TestKilled: after the controller was killed during a packing, the next one continues at the same place.
func TestKilled(t *testing.T) {
	tier.Long(t)
	s := newSurroundings(t)
	shard := killedShard(t)
	files := modelFiles(1, int(shard))
	s.put(folder, files)
	// The first three quarters of each shard are sent. The rest waits until the first controller is dead.
	gate := make(chan struct{})
	s.failOSS(func(r *http.Request) osstest.Fault {
		var off, end int64
		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "safetensors") && rangeOf(r, &off, &end) && end > shard*3/4 {
			return osstest.Fault{Fault: faults.Fault{Wait: gate}}
		}
		return osstest.Fault{}
	})
	first := s.start()
	s.server.create(t, theSample(t, "one"))
	s.server.until(t, "one", "half of it is packed", func(md *v1alpha1.ModelDistribution) bool {
		return md.Status.Packing != nil && md.Status.Packing.DoneBytes > 2*shard
	})
	first.end(syscall.SIGKILL)
	close(gate)
	s.failOSS(nil)
	if s.tagged(hangzhou, "qwen/qwen3-8b", "v1") {
		t.Error("half an image has a tag")
	}
	received, read := s.members[hangzhou].Received(), s.read(folder, files)
	s.start()
	s.server.until(t, "one", "Synced", isTrue(v1alpha1.ConditionSynced))
	s.holds(hangzhou, "qwen/qwen3-8b", "v1", files)
	again, sent := s.read(folder, files)-read, s.members[hangzhou].Received()-received
	t.Logf("before the kill %d MiB were read and %d received, after it %d and %d, of %d", read>>20, received>>20, again>>20, sent>>20, 4*shard>>20)
	if again > 3*shard || sent > 3*shard {
		t.Errorf("after the kill %d bytes were read and %d sent, of %d", again, sent, 4*shard)
	}
}

// TestConflictingDistributions: if two objects push different files to the same image, the newer one is refused.
func TestConflictingDistributions(t *testing.T) {
	s := newSurroundings(t)
	s.put(folder, modelFiles(1, 1<<20))
	s.put("other", modelFiles(2, 1<<20))
	s.start()
	s.server.create(t, theSample(t, "first"))
	s.server.until(t, "first", "Packaged", isTrue(v1alpha1.ConditionPackaged))
	s.server.create(t, theSample(t, "same", func(md *v1alpha1.ModelDistribution) { md.Spec.ModelSource.OSS.Path = folder + "/" }))
	s.server.create(t, theSample(t, "later", func(md *v1alpha1.ModelDistribution) { md.Spec.ModelSource.OSS.Path = "other" }))
	md := s.server.until(t, "later", "refused", func(md *v1alpha1.ModelDistribution) bool {
		_, reason, message := conditionOf(md, v1alpha1.ConditionPackaged)
		// Creation times have a resolution of one second, and the other two objects must not have the same one.
		return reason == "Refused" && (strings.Contains(message, "default/first") || strings.Contains(message, "default/same"))
	})
	if md.Status.Phase != v1alpha1.PhaseFailed {
		t.Errorf("phase %s", md.Status.Phase)
	}
	same := s.server.until(t, "same", "Synced: it has the same bytes", isTrue(v1alpha1.ConditionSynced))
	if first := s.server.until(t, "first", "Synced", isTrue(v1alpha1.ConditionSynced)); first.Status.Digest != same.Status.Digest {
		t.Error("the same bytes have two digests")
	}
	// The second of the two equal objects is deleted with its images. They must stay, because the first one names them
	// too.
	s.server.kubectl(t, "delete", "mdist", "same")
	s.server.kubectl(t, "patch", "mdist", "first", "--type=merge", "-p", `{"spec":{"deletionPolicy":"Delete"}}`)
	if !s.tagged(hangzhou, "qwen/qwen3-8b", "v1") {
		t.Error("the tag is gone")
	}
	s.server.kubectl(t, "delete", "mdist", "later")
	s.server.kubectl(t, "delete", "mdist", "first")
	if s.tagged(hangzhou, "qwen/qwen3-8b", "v1") || s.tagged(beijing, "test/qwen3-8b", "v1") {
		t.Error("deletionPolicy Delete leaves a tag")
	}
}

// TestPaused: nothing starts while the object is paused.
func TestPaused(t *testing.T) {
	s := newSurroundings(t)
	s.put(folder, modelFiles(1, 1<<20))
	s.start()
	s.server.create(t, theSample(t, "one", func(md *v1alpha1.ModelDistribution) { md.Spec.Paused = true }))
	s.server.until(t, "one", "Paused", func(md *v1alpha1.ModelDistribution) bool { return md.Status.Phase == v1alpha1.PhasePaused })
	if n := s.oss.Requests(); len(n) > 0 {
		t.Errorf("the source was asked: %v", n)
	}
	s.server.kubectl(t, "patch", "mdist", "one", "--type=merge", "-p", `{"spec":{"paused":false}}`)
	s.server.until(t, "one", "Synced", isTrue(v1alpha1.ConditionSynced))
}

// rangeOf parses the Range header of a request. off is the first byte, end the byte after the last one.
func rangeOf(r *http.Request, off, end *int64) bool {
	n, err := fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-%d", off, end)
	*end++
	return err == nil && n == 2
}

// TestMount: with two repositories in one registry, the model is sent only once.
func TestMount(t *testing.T) {
	tier.Long(t)
	s := newSurroundings(t)
	const shard = 5 << 20
	files := modelFiles(1, shard)
	s.put(folder, files)
	s.start()
	s.server.create(t, theSample(t, "one", func(md *v1alpha1.ModelDistribution) {
		second := md.Spec.Targets.Registries[0]
		second.Namespace = "other"
		md.Spec.Targets.Registries = append(md.Spec.Targets.Registries, second)
	}))
	s.server.until(t, "one", "Synced", isTrue(v1alpha1.ConditionSynced))
	s.holds(hangzhou, "other/qwen3-8b", "v1", files)
	if received := s.members[hangzhou].Received(); received > 4*shard+1<<20 {
		t.Errorf("the registry received %d bytes for two repositories, of a model of %d", received, 4*shard)
	}
}

// TestNewerFields: the controller keeps fields that a newer version of Shoal has written.
func TestNewerFields(t *testing.T) {
	s := newSurroundings(t)
	const crd = "modeldistributions.ack.alibabacloud.com"
	s.server.kubectl(t, "patch", "crd", crd, "--type=json", "-p",
		`[{"op":"add","path":"/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/newer","value":{"type":"string"}}]`)
	o := encode(t, theSample(t, "one", func(md *v1alpha1.ModelDistribution) { md.Spec.Paused = true }))
	delete(o.Object, "status")
	o.Object["spec"].(map[string]any)["newer"] = "kept"
	await(t, func() string { // the API server knows the new field only after a moment
		if _, err := s.server.distributions().Create(within(t), o, metav1.CreateOptions{FieldValidation: metav1.FieldValidationStrict}); err != nil {
			return err.Error()
		}
		return ""
	})
	h := s.start()
	await(t, func() string {
		if seen := s.server.get(t, "mdist", "one", "-o", "jsonpath={.metadata.finalizers} {.status.observedGeneration}"); seen != `["shoal.dev/hub"] 1` {
			return "the hub has not looked at it: " + seen
		}
		return ""
	})
	if kept := s.server.get(t, "mdist", "one", "-o", "jsonpath={.spec.newer}"); kept != "kept" {
		t.Errorf("the field is %q", kept)
	}
	h.end(syscall.SIGTERM)
	if logs := h.logs.String(); strings.Contains(logs, `"WARN"`) || strings.Contains(logs, `"ERROR"`) {
		t.Errorf("a fresh start warns:\n%s", logs)
	}
}
