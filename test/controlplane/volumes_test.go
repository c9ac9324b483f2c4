package controlplane

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/tracker/client"
	"github.com/shoal-project/shoal/tracker/wire"
)

// region is a cluster with a running member and a tracker. The test reports to the tracker like a mirror.
type region struct {
	*surroundings
	tracker    *client.Client
	trackerURL string
	controller *hub

	mu      sync.Mutex
	reports map[string]wire.Progress // the last one of each node, see has
}

func newRegion(t *testing.T) *region {
	t.Helper()
	r := newIdleRegion(t)
	r.startController()
	return r
}

// newIdleRegion returns a region whose controller does not run yet.
func newIdleRegion(t *testing.T) *region {
	t.Helper()
	s := newSurroundings(t)
	url := "http://" + s.daemon("tracker", "tracker", "--listen", "127.0.0.1:0", "--plaintext")
	track, err := client.New(client.Config{URL: url})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(track.Close)
	s.server.driver(t, "n1")
	r := &region{surroundings: s, tracker: track, trackerURL: url, reports: map[string]wire.Progress{}}
	var repeating sync.WaitGroup
	repeating.Go(func() { r.repeatReports(t.Context()) })
	t.Cleanup(repeating.Wait)
	return r
}

func (r *region) startController() {
	r.t.Helper()
	r.controller = r.start("--tracker", r.trackerURL, "--plaintext", "--steer-pods", "--region", "cn-hangzhou")
}

// driver creates a node on which the kubelet knows the CSI driver of Shoal.
func (s *server) driver(t *testing.T, node string) {
	t.Helper()
	s.apply(t, map[string]any{
		"apiVersion": "storage.k8s.io/v1", "kind": "CSINode", "metadata": map[string]any{"name": node},
		"spec": map[string]any{"drivers": []any{map[string]any{"name": "csi.shoal.dev", "nodeID": node}}},
	})
}

// mirrorReads reports, like a mirror, that all desired images can be read, or why not.
func (r *region) mirrorReads(t *testing.T, why string) {
	t.Helper()
	var all wire.DesiredReply
	wait.Until(t, func() (err error) { // the controller may not have called the tracker yet
		all, err = r.tracker.Desired(within(t), "", "", 0)
		return err
	})
	report := wire.Progress{Node: "mirror"}
	for _, m := range all.Models {
		p := wire.ModelProgress{Name: m.Name, Cluster: m.Cluster, Reference: m.Reference, State: "Ready", Error: why}
		if why != "" {
			p.State = "Failed"
		}
		report.Models = append(report.Models, p)
	}
	if err := r.tracker.Report(within(t), report); err != nil {
		t.Fatal(err)
	}
}

// create creates a ModelReplica, as a hub would.
func (r *region) create(t *testing.T, name string, namespaces ...string) {
	t.Helper()
	r.createAs(t, "CSI", name, namespaces...)
}

// createAs is like create, for any kind of volume.
func (r *region) createAs(t *testing.T, volume, name string, namespaces ...string) {
	t.Helper()
	r.server.apply(t, map[string]any{
		"apiVersion": "shoal.dev/v1alpha1", "kind": "ModelReplica", "metadata": map[string]any{"name": "default." + name},
		"spec": map[string]any{
			"modelName": "qwen3-8b", "modelVersion": name, "reference": "registry.example.com/qwen/qwen3-8b@" + digest, "bytes": 1 << 30,
			"volume": volume, "claimName": name, "namespaces": namespaces,
		},
	})
}

// until waits until a condition of a ModelReplica has the given status, and a text in its message. The status
// "" is any.
func (r *region) until(t *testing.T, name, kind string, status metav1.ConditionStatus, text string) {
	t.Helper()
	var last shoalv1alpha1.ModelReplica
	await(t, func() string {
		o, err := r.server.replicas().Get(within(t), "default."+name, metav1.GetOptions{})
		if err != nil {
			return err.Error()
		}
		last = shoalv1alpha1.ModelReplica{}
		decode(t, o, &last)
		if c := apimeta.FindStatusCondition(last.Status.Conditions, kind); c != nil && (c.Status == status || status == "") && strings.Contains(c.Message, text) {
			return ""
		}
		raw, _ := json.MarshalIndent(last.Status.Conditions, "", "  ") // as much as there is
		return fmt.Sprintf("want %s %s %q: %s", kind, status, text, raw)
	})
}

func (r *region) bound(t *testing.T, namespace, claim string) {
	t.Helper()
	await(t, func() string {
		phase, err := r.server.tryGet(t, "pvc", "-n", namespace, claim, "-o", "jsonpath={.status.phase}")
		if err != nil || phase != "Bound" {
			return fmt.Sprintf("PVC %s/%s is %s", namespace, claim, phase)
		}
		return ""
	})
}

func (r *region) gone(t *testing.T, args ...string) {
	t.Helper()
	await(t, func() string {
		return r.server.get(t, append([]string{"--ignore-not-found"}, args...)...)
	})
}

// policy creates an admission policy, and waits until it is enforced.
func (s *server) policy(t *testing.T, name, resource, valid, message string) {
	t.Helper()
	const group = "admissionregistration.k8s.io/v1"
	s.apply(t, map[string]any{
		"apiVersion": group, "kind": "ValidatingAdmissionPolicy", "metadata": map[string]any{"name": name},
		"spec": map[string]any{
			"matchConstraints": map[string]any{"resourceRules": []any{map[string]any{
				"apiGroups": []string{"*"}, "apiVersions": []string{"*"}, "resources": []string{resource, "configmaps"}, "operations": []string{"CREATE", "UPDATE"},
			}}},
			"validations": []any{map[string]any{"expression": `object.kind == "ConfigMap" ? object.metadata.name != "refused" : ` + valid, "message": message}},
		},
	})
	s.apply(t, map[string]any{
		"apiVersion": group, "kind": "ValidatingAdmissionPolicyBinding", "metadata": map[string]any{"name": name},
		"spec": map[string]any{"policyName": name, "validationActions": []string{"Deny"}},
	})
	await(t, func() string {
		if out, err := s.try(t, "create", "configmap", "refused", "--dry-run=server"); err == nil || !strings.Contains(out, message) {
			return "the policy does not hold yet: " + out
		}
		return ""
	})
}

// TestVolumes: the PVCs of a model while namespaces and Pods are created and deleted.
func TestVolumes(t *testing.T) {
	r := newRegion(t)
	for _, n := range []string{"accepts", "refuses"} {
		r.server.kubectl(t, "create", "namespace", n)
	}
	r.server.kubectl(t, "label", "namespace", "accepts", "shoal.dev/models=true")
	r.create(t, "one", "default", "accepts", "refuses", "missing")
	r.bound(t, "default", "one")
	r.bound(t, "accepts", "one") // problems of other namespaces have no effect
	r.until(t, "one", shoalv1alpha1.ConditionVolumesReady, metav1.ConditionFalse, "kubectl label namespace refuses shoal.dev/models=true; this cluster has no namespace missing: create it")
	r.server.kubectl(t, "label", "namespace", "refuses", "shoal.dev/models=true")
	r.server.apply(t, map[string]any{"apiVersion": "v1", "kind": "Namespace", "metadata": map[string]any{"name": "missing", "labels": map[string]string{"shoal.dev/models": "true"}}})
	r.until(t, "one", shoalv1alpha1.ConditionVolumesReady, metav1.ConditionTrue, "4 namespaces")

	t.Run("Ready", func(t *testing.T) { // only when the mirror can read the image
		r.until(t, "one", shoalv1alpha1.ConditionReady, "", "no mirror ") // Unknown at first, then False
		r.mirrorReads(t, "registry.example.com refuses the login: correct the pullSecret")
		r.until(t, "one", shoalv1alpha1.ConditionReady, metav1.ConditionFalse, "correct the pullSecret")
		await(t, func() string {
			if events := r.server.get(t, "events.events.k8s.io", "-A", "-o", "jsonpath={.items[*].note}"); !strings.Contains(events, "correct the pullSecret") {
				return "no Event says it: " + events
			}
			return ""
		})
		r.mirrorReads(t, "")
		r.until(t, "one", shoalv1alpha1.ConditionReady, metav1.ConditionTrue, "")
	})
	t.Run("Idle", func(t *testing.T) { // nothing is written while nothing changes
		// The last change of the status comes when the tracker has waited for the reports of all nodes.
		r.until(t, "one", shoalv1alpha1.ConditionHealthy, metav1.ConditionTrue, "")
		versions := func() string {
			return r.server.get(t, "pv,pvc,modelreplica", "-A", "-o", "jsonpath={range .items[*]}{.metadata.name} {.metadata.resourceVersion}\n{end}")
		}
		before := versions()
		r.server.kubectl(t, "create", "namespace", "unrelated") // causes a reconciliation
		r.server.kubectl(t, "label", "namespace", "unrelated", "a=b")
		r.create(t, "look", "default")
		r.bound(t, "default", "look")
		r.server.kubectl(t, "delete", "modelreplica", "default.look")
		if after := versions(); after != before {
			t.Errorf("before:\n%s\nafter:\n%s", before, after)
		}
	})
	t.Run("Refused", func(t *testing.T) { // by a policy of the cluster, which concerns one namespace and one model
		r.server.apply(t, map[string]any{"apiVersion": "v1", "kind": "Namespace", "metadata": map[string]any{"name": "strict", "labels": map[string]string{"shoal.dev/models": "true"}}})
		r.server.policy(t, "strict", "persistentvolumeclaims", `object.metadata.namespace != "strict"`, "no claims here")
		r.create(t, "refused", "strict", "default")
		r.bound(t, "default", "refused")
		r.until(t, "refused", shoalv1alpha1.ConditionReady, metav1.ConditionFalse, "the cluster refuses the PersistentVolumeClaim strict/refused: ")
		r.server.kubectl(t, "delete", "modelreplica", "default.refused")
	})
	t.Run("Recreated", func(t *testing.T) {
		r.server.kubectl(t, "delete", "namespace", "accepts")
		r.until(t, "one", shoalv1alpha1.ConditionVolumesReady, metav1.ConditionFalse, "no namespace accepts")
		r.server.apply(t, map[string]any{"apiVersion": "v1", "kind": "Namespace", "metadata": map[string]any{"name": "accepts", "labels": map[string]string{"shoal.dev/models": "true"}}})
		r.bound(t, "accepts", "one")
		r.server.kubectl(t, "delete", "pvc", "one", "-n", "default")
		r.bound(t, "default", "one")
		r.until(t, "one", shoalv1alpha1.ConditionVolumesReady, metav1.ConditionTrue, "")
	})
	t.Run("Unwanted", func(t *testing.T) {
		r.create(t, "one", "default", "accepts")
		r.gone(t, "pvc", "one", "-n", "refuses")
		r.gone(t, "pv", "default.one.refuses")
		r.bound(t, "default", "one")
	})
	t.Run("InUse", func(t *testing.T) {
		r.server.runPod(t, "vllm", "one")
		r.server.kubectl(t, "delete", "modelreplica", "default.one", "--wait=false")
		r.until(t, "one", shoalv1alpha1.ConditionReady, metav1.ConditionFalse, "these Pods, which use it: default/vllm")
		r.gone(t, "pvc", "one", "-n", "accepts")
		if pv := r.server.get(t, "pv", "default.one.default", "-o", "jsonpath={.status.phase}{.metadata.deletionTimestamp}"); pv != "Bound" {
			t.Errorf("the volume of a Pod is %s", pv)
		}
		if set, err := r.tracker.Desired(within(t), "", "", 0); err != nil || len(set.Models) != 1 {
			t.Errorf("it left the desired set: %v, %v", set.Models, err)
		}
		r.server.finishPod(t, "vllm", "Succeeded")
		r.gone(t, "modelreplica", "default.one")
		r.gone(t, "pv", "default.one.default")
	})
}

// TestRefusedReplica: the status mentions a change that a cluster has rejected, but only as long as the change is
// wanted.
func TestRefusedReplica(t *testing.T) {
	r := newRegion(t)
	r.put(folder, modelFiles(1, 1<<20))
	md := theSample(t, "one")
	md.Spec.Targets.Registries = md.Spec.Targets.Registries[:1]
	r.server.create(t, md)
	distributed := func(want string) {
		t.Helper()
		await(t, func() string {
			out := r.server.get(t, "mdist", "one", "-o", "jsonpath={.status.observedGeneration}={.metadata.generation} {.status.conditions[?(@.type=='Distributed')]}")
			if generations, _, _ := strings.Cut(out, " "); !strings.Contains(out, want) || generations[:len(generations)/2] != generations[len(generations)/2+1:] {
				return out
			}
			return ""
		})
	}
	distributed(`"status":"True"`)
	r.server.policy(t, "never-paused", "modelreplicas", `!has(object.spec.paused) || !object.spec.paused`, "no pauses here")
	r.server.kubectl(t, "patch", "mdist", "one", "--type=merge", "-p", `{"spec":{"paused":true}}`)
	distributed("no pauses here")
	r.server.kubectl(t, "patch", "mdist", "one", "--type=merge", "-p", `{"spec":{"paused":false}}`)
	distributed(`"status":"True"`)

	// An older version knows fewer fields.
	r.server.kubectl(t, "patch", "crd", "modelreplicas.shoal.dev", "--type=json", "-p",
		`[{"op":"remove","path":"/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/acrInstance"}]`)
	r.server.kubectl(t, "patch", "mdist", "one", "--type=merge", "-p", `{"spec":{"targets":{"clusters":{"preloadConfig":{"priority":1}}}}}`)
	distributed("cluster hub: its Shoal is older than the hub")
}

// TestPullSecret: the hub's credentials for pulling reach the mirror. Credentials for pushing reach no cluster.
func TestPullSecret(t *testing.T) {
	r := newRegion(t)
	member := newMemberServer(t)
	r.put(folder, modelFiles(1, 1<<20))
	raw, err := json.Marshal(map[string]any{"auths": map[string]any{
		hangzhou:              map[string]string{"username": "puller", "password": "pull-pass"},
		"another.example.com": map[string]string{"username": "other", "password": "other-pass"},
	}})
	if err != nil {
		t.Fatal(err)
	}
	r.join("member-1", "", member)
	md := theSample(t, "one")
	md.Spec.Targets.Registries = md.Spec.Targets.Registries[:1]
	md.Spec.Targets.Registries[0].PullSecret = "pull"
	r.server.create(t, md)
	await(t, func() string { // a message for users who forgot the Secret
		if out := r.server.get(t, "mdist", "one", "-o", "jsonpath={.status.conditions[?(@.type=='Distributed')].message}"); !strings.Contains(out, "there is no Secret pull in namespace default: create it") {
			return out
		}
		return ""
	})
	r.server.secret(t, "pull", "kubernetes.io/dockerconfigjson", map[string]string{".dockerconfigjson": string(raw)})
	login := func(want string) {
		t.Helper()
		await(t, func() string {
			set, err := r.tracker.Desired(within(t), "", "", 0)
			if err != nil || len(set.Models) != 1 {
				return fmt.Sprint(set, err)
			}
			if l := set.Models[0].Login; l == nil || l.Username != "puller" || l.Password != want {
				return fmt.Sprintf("the mirror is told %v", l)
			}
			return ""
		})
	}
	login("pull-pass")
	for _, cluster := range []*server{r.server, member} {
		var text string
		await(t, func() string {
			text = cluster.get(t, "secret", "-n", shoalNS, "-l", "shoal.dev/hub", "-o", "jsonpath={range .items[*]}{.type} {.metadata.ownerReferences[0].name} {.data.\\.dockerconfigjson}{end}")
			if len(strings.Fields(text)) != 3 { // an announcement has no owner
				return "no Secret for pulling"
			}
			return ""
		})
		parts := strings.Fields(text)
		config, err := base64.StdEncoding.DecodeString(parts[2])
		want := fmt.Sprintf(`{"auths":{%q:{"auth":%q}}}`, hangzhou, base64.StdEncoding.EncodeToString([]byte("puller:pull-pass")))
		if err != nil || parts[0] != "kubernetes.io/dockerconfigjson" || parts[1] != "default.one" || string(config) != want {
			t.Errorf("%v: %s", parts[:2], config)
		}
	}
	r.server.kubectl(t, "delete", "mdist", "one")
	r.gone(t, "secret", "-n", shoalNS, "-l", "shoal.dev/hub")
}

// TestAccounts: the hub's account in a cluster and the controller's account can write the Secrets for pulling, but
// cannot read or change other Secrets. The controller can create no volumes except those of models.
func TestAccounts(t *testing.T) {
	t.Parallel()
	s := newHubServer(t)
	s.kubectl(t, "create", "secret", "generic", "shoal-ca", "-n", shoalNS, "--from-literal=tls.key=hush-hush")
	s.kubectl(t, "create", "secret", "generic", "cluster-b", "-n", shoalNS, "--from-literal=tls.key=hush-hush")
	hub := &server{kubeconfig: s.account(t, "shoal-hub")}
	controller := &server{kubeconfig: s.account(t, "shoal-controller")}
	patch := func(s *server, name, patch string) error {
		config, err := clientcmd.BuildConfigFromFlags("", s.kubeconfig)
		if err != nil {
			t.Fatal(err)
		}
		client, err := kubernetes.NewForConfig(config)
		if err != nil {
			t.Fatal(err)
		}
		_, err = client.CoreV1().Secrets(shoalNS).Patch(within(t), name, types.MergePatchType, []byte(patch), metav1.PatchOptions{})
		return err
	}
	create := func(name string, more ...string) (string, error) {
		args := []string{"create", "secret", "docker-registry", name, "-n", shoalNS, "--docker-server=a", "--docker-username=b", "--docker-password=c"}
		return hub.try(t, append(args, more...)...)
	}
	await(t, func() string { // the API server enforces a new policy only after a moment
		if out, err := create("other", "--dry-run=server"); err == nil || !strings.Contains(out, "begin with shoal-pull-") {
			return out
		}
		return ""
	})
	if out, err := create("shoal-pull-1"); err != nil {
		t.Errorf("a Secret for pulling: %s", out)
	}
	for name, args := range map[string][]string{
		"reads the CA":                {"get", "secret", "shoal-ca", "-n", shoalNS},
		"reads a Secret for pulling":  {"get", "secret", "shoal-pull-1", "-n", shoalNS},
		"lists Secrets":               {"get", "secret", "-n", shoalNS},
		"deletes the CA":              {"delete", "secret", "shoal-ca", "-n", shoalNS},
		"makes another type":          {"create", "secret", "generic", "shoal-pull-2", "-n", shoalNS, "--from-literal=a=b"},
		"writes to another namespace": {"create", "secret", "docker-registry", "shoal-pull-1", "-n", "default", "--docker-server=a", "--docker-username=b", "--docker-password=c"},
	} {
		if out, err := hub.try(t, args...); err == nil || strings.Contains(out, "hush-hush") {
			t.Errorf("the hub %s: %s", name, out)
		}
	}
	// kubectl reads an object before it patches it. The answer to a patch without a change would be the whole Secret.
	for _, change := range []string{`{}`, `{"metadata":{"labels":{"a":"b"}}}`} {
		for what, err := range map[string]error{
			"the hub patches the CA":                              patch(hub, "shoal-ca", change),
			"the controller patches the credentials of a cluster": patch(controller, "cluster-b", change),
		} {
			if err == nil || strings.Contains(err.Error(), "tls.key") {
				t.Errorf("%s with %s: %v", what, change, err)
			}
		}
	}
	if err := patch(controller, "shoal-ca", `{"metadata":{"labels":{"a":"b"}}}`); err != nil {
		t.Errorf("the controller cannot renew its CA: %v", err)
	}
	volume := func(source string) string {
		return fmt.Sprintf(`{"apiVersion":"v1","kind":"PersistentVolume","metadata":{"name":"v"},"spec":{"capacity":{"storage":"1"},"accessModes":["ReadOnlyMany"],%s}}`, source)
	}
	token := fmt.Sprintf(`{"apiVersion":"v1","kind":"Secret","metadata":{"name":"t","namespace":%q,"annotations":{"kubernetes.io/service-account.name":"default"}},"type":"kubernetes.io/service-account-token"}`, shoalNS)
	for _, c := range []struct{ name, object, refused string }{
		{"a folder of a node", volume(`"hostPath":{"path":"/etc"}`), "makes only volumes of the CSI driver csi.shoal.dev"},
		{"another driver's volume", volume(`"csi":{"driver":"other.example.com","volumeHandle":"v"}`), "makes only volumes of the CSI driver csi.shoal.dev"},
		{"a token of an account", token, "begin with shoal-pull-"},
		{"a model", volume(`"csi":{"driver":"csi.shoal.dev","volumeHandle":"v"}`), ""},
	} {
		file := filepath.Join(t.TempDir(), "object.json")
		writeFile(t, file, c.object)
		if out, err := controller.try(t, "create", "--dry-run=server", "-f", file); (err != nil) != (c.refused != "") || !strings.Contains(out, c.refused) {
			t.Errorf("the controller makes %s: %v, %s", c.name, err, out)
		}
	}
	s.applyText(t, volume(`"hostPath":{"path":"/a"},"persistentVolumeReclaimPolicy":"Delete","claimRef":{"namespace":"`+shoalNS+`","name":"shoal-registry"}`))
	const retain = `"spec":{"persistentVolumeReclaimPolicy":"Retain"`
	for change, isAllowed := range map[string]bool{
		`{` + retain + `}}`: true, `{` + retain + `,"claimRef":{"name":"other"}}}`: false, `{` + retain + `,"mountOptions":["a"]}}`: false,
		`{` + retain + `},"metadata":{"labels":{"shoal.dev/replica":"a"}}}`: false,
	} {
		if out, err := controller.try(t, "patch", "pv", "v", "--dry-run=server", "--type=merge", "--patch", change); (err == nil) != isAllowed {
			t.Errorf("the controller changes the registry's volume with %s: %v, %s", change, err, out)
		}
	}
	if _, err := hub.try(t, "delete", "secret", "shoal-pull-1", "-n", shoalNS); err != nil {
		t.Error("the hub cannot delete its own Secret")
	}
}
