package controlplane

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	godigest "github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/oci/signature"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/signaturetest"
	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/tracker/wire"
)

// TestSignatures: late signatures travel without a policy. With one, a model waits for its signature, and the hub signs
// what is listed.
func TestSignatures(t *testing.T) {
	r := newIdleRegion(t)
	early, user, own := signaturetest.NewKey(t), signaturetest.NewKey(t), signaturetest.NewKey(t)
	first, second := r.open(hangzhou, "qwen/qwen3-8b"), r.open(beijing, "test/qwen3-8b")
	create := func(name, path string, files map[string][]byte) godigest.Digest {
		r.put(path, files)
		r.server.create(t, theSample(t, name, func(md *v1alpha1.ModelDistribution) {
			md.Spec.ModelVersion, md.Spec.ModelSource.OSS.Path = v1alpha1.ModelVersion(name), v1alpha1.Path(path)
			md.Spec.Targets.Clusters.PreloadConfig.NodeSelector = nil
		}))
		return godigest.Digest(r.server.until(t, name, "Synced", isTrue(v1alpha1.ConditionSynced)).Status.Digest)
	}
	arrives := func(key *signaturetest.Key, d godigest.Digest) {
		t.Helper()
		rule := signaturetest.Policy(t, signaturetest.Rule("enforce", "default", key)).RuleFor("default")
		await(t, func() string {
			found, err := signature.Gather(within(t), second, d, nil)
			if _, refusal := rule.Check(d, found); refusal != nil {
				return fmt.Sprint("the second registry: ", refusal, err)
			}
			return ""
		})
	}
	shows := func(name, kind, reason, text string) *v1alpha1.ModelDistribution {
		t.Helper()
		return r.server.until(t, name, kind+" "+reason, func(md *v1alpha1.ModelDistribution) bool {
			_, got, message := conditionOf(md, kind)
			return got == reason && strings.Contains(message, text)
		})
	}
	hub := r.start()
	one, older := create("one", "other/one", modelFiles(1, 1<<10)), create("older", "listed/older", modelFiles(2, 1<<10))
	early.Sign(t, first, one)
	arrives(early, one)
	hub.end(syscall.SIGKILL)

	keys := t.TempDir()
	writeFile(t, filepath.Join(keys, "cosign.key"), own.Private)
	r.start("--tracker", r.trackerURL, "--plaintext", "--steer-pods", "--region", "cn-hangzhou", "--recheck", "1h",
		"--signature-policy", signaturetest.PolicyFile(t, signaturetest.Rule("enforce", "default", user, own)),
		"--signing-key-dir", keys, "--signing-namespace", "default", "--signing-source", "oss://"+bucket+"/listed/*")
	arrives(own, older) // as after a crash between packing and signing

	arrives(own, create("fresh", "listed/fresh", map[string][]byte{"weights": make([]byte, 64<<10)}))
	if read := r.oss.Sent(bucket, "listed/fresh/weights"); read >= 128<<10 {
		t.Errorf("the hub has read %d bytes of a model that it has just packed from 64 KiB", read)
	}

	const command = "shoal sign one -n default -- --key cosign.key"
	md := shows("one", v1alpha1.ConditionReady, "NotSigned", command)
	r.explains(t, "one", `signing.sources lacks "oss://models-poc/other/one". To sign it, run: `+command+"\n")
	r.serves(t, md)
	r.server.apply(t, map[string]any{"apiVersion": "v1", "kind": "Node", "metadata": map[string]any{"name": "n1"}})
	r.server.admitted(t, vllm("labels: {shoal.dev/schedule: required}", "", "one"))
	all := r.startReporters(t)
	has := wire.ModelProgress{Name: "default.one", Reference: md.Status.FirstImage, State: "Ready"}
	refuses := has
	refuses.State, refuses.Stuck, refuses.Error = "Failed", stuck.NotSigned, command
	all.set("mirror", []wire.ModelProgress{has})
	all.set("n1", []wire.ModelProgress{refuses})
	r.server.shows(t, command, "events", "--field-selector=involvedObject.name=vllm,reason=NotSigned",
		"-o", "jsonpath={.items[*].message}")

	r.fail(beijing, func(req *http.Request) (f registryserver.Fault) {
		if req.Method == http.MethodPut {
			f.Status = http.StatusForbidden
		}
		return f
	})
	user.SignLegacy(t, first, one)
	md = shows("one", v1alpha1.ConditionReady, "NotCopied", beijing)
	got := md.Status.Registries[1]
	if got.State != v1alpha1.RegistrySynced || !strings.Contains(got.Message, "signatures") {
		t.Errorf("a registry that refuses signatures: %+v", got)
	}
	r.fail(beijing, nil)
	shows("one", v1alpha1.ConditionReady, "Failed", "cluster hub: node n1: "+command) // only the node still refuses
	all.set("n1", []wire.ModelProgress{has})
	shows("one", v1alpha1.ConditionReady, "Done", "")

	early.Sign(t, first, older)
	r.server.kubectl(t, "annotate", "mdist", "older", v1alpha1.SignedAtAnnotation+"=now")
	arrives(early, older)
}
