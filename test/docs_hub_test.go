package test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/tracker/wire"
)

// hubServer answers the requests of shoal status, explain, apply and plan as an API server with a single ModelDistribution does. The
// status of this object comes from testdata/docs/status.yaml, by the name of a state. The tests in test/controlplane use real API servers.
type hubServer struct {
	t        *testing.T
	sample   v1alpha1.ModelDistribution // without status
	statuses map[string]v1alpha1.ModelDistributionStatus

	mu     sync.Mutex
	states []string // the current state, and those that follow while a program watches
	nodes  []corev1.Node
}

// absent is the state in which there is no ModelDistribution yet. It ends when one is applied.
const absent = "absent"

// hubStage runs the commands of pages about ModelDistributions.
func hubStage(t *testing.T) *stage {
	s := &hubServer{t: t, states: []string{absent}, nodes: []corev1.Node{newNode("large", "1Gi", "512Mi"), newNode("small", "30Mi", "64Mi")}}
	readYAML(t, "../examples/modeldistribution.yaml", &s.sample)
	readYAML(t, "testdata/docs/status.yaml", &s.statuses)
	server := httptest.NewServer(s.handler())
	t.Cleanup(server.Close)

	dir := t.TempDir()
	root, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	for link, target := range map[string]string{
		"examples": filepath.Join(root, "examples"),
		"v1.yaml":  filepath.Join(root, "test/testdata/docs/v1.yaml"),
		"v2.yaml":  filepath.Join(root, "test/testdata/docs/v2.yaml"),
	} {
		if err := os.Symlink(target, filepath.Join(dir, link)); err != nil {
			t.Fatal(err)
		}
	}
	kubeconfig := filepath.Join(dir, "kubeconfig")
	writeFile(t, kubeconfig, fmt.Appendf(nil, `{apiVersion: v1, kind: Config, current-context: hub, contexts: [{name: hub, context: {cluster: hub, user: me}}],
clusters: [{name: hub, cluster: {server: %q}}], users: [{name: me}]}`, server.URL))

	push, reach := planServers(t)
	return &stage{
		dir: dir, env: []string{"KUBECONFIG=" + kubeconfig},
		command: strings.NewReplacer("shoal plan", "shoal plan"+reach),
		enter: func(state string) {
			if state == "version 1 is in the registries" {
				push()
				return
			}
			s.mu.Lock()
			defer s.mu.Unlock()
			s.states = strings.Fields(strings.ReplaceAll(state, ",", " "))
		},
	}
}

func newNode(name, disk, memory string) corev1.Node {
	return corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"nodegroup": "dev"}},
		Status: corev1.NodeStatus{Allocatable: corev1.ResourceList{
			corev1.ResourceEphemeralStorage: resource.MustParse(disk), corev1.ResourceMemory: resource.MustParse(memory),
		}},
	}
}

func readYAML(t *testing.T, file string, v any) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if err := yaml.UnmarshalStrict(text, v); err != nil {
		t.Fatalf("%s: %v", file, err)
	}
}

// planServers are the bucket and the registries of v1.yaml and v2.yaml. push brings version 1 to both registries. reach are the flags by
// which shoal plan finds the servers.
func planServers(t *testing.T) (push func(), reach string) {
	const shard = 16 << 20
	oss := osstest.New(osstest.Config{Keys: map[string]osstest.Key{"id": {Secret: "secret"}}})
	server := httptest.NewServer(oss)
	t.Cleanup(server.Close)
	for i, name := range []string{"v1/model-00001-of-00002.safetensors", "v1/model-00002-of-00002.safetensors", "v2/model-00002-of-00002.safetensors"} {
		object := osstest.Bytes(safetensors(byte(i), shard))
		oss.Put("models-poc", "qwen3-8b/"+name, object)
		if i == 0 {
			oss.Put("models-poc", "qwen3-8b/v2/model-00001-of-00002.safetensors", object)
		}
	}
	for _, version := range []string{"v1", "v2"} {
		oss.Put("models-poc", "qwen3-8b/"+version+"/config.json", osstest.Bytes([]byte(`{"model_type": "qwen3"}`)))
	}
	registries := map[string]*upstream{"hangzhou.example.com": newUpstream(t, nil), "beijing.example.com": newUpstream(t, nil)}
	reach = " --reach oss-cn-hangzhou.aliyuncs.com=" + server.URL
	for name, r := range registries {
		reach += " --reach " + name + "=http://" + r.host
	}
	push = func() {
		for _, r := range registries {
			cmd := shoal(t, "push", "oss://models-poc/qwen3-8b/v1", r.host+"/models/qwen3-8b:v1", "--plain-http", "--state", t.TempDir(),
				"--oss-endpoint", server.URL, "--oss-insecure", "--oss-region", "cn-hangzhou")
			cmd.Env = append(cmd.Env, "OSS_ACCESS_KEY_ID=id", "OSS_ACCESS_KEY_SECRET=secret")
			if res := finish(t, cmd); res.code != 0 {
				t.Fatal(res.stderr)
			}
		}
	}
	return push, reach
}

const distributionsPath = "/apis/ack.alibabacloud.com/v1alpha1/namespaces/default/modeldistributions"

func (s *hubServer) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /api", answer(metav1.APIVersions{TypeMeta: metav1.TypeMeta{Kind: "APIVersions"}, Versions: []string{"v1"}}))
	mux.HandleFunc("GET /apis", answer(metav1.APIGroupList{TypeMeta: metav1.TypeMeta{Kind: "APIGroupList", APIVersion: "v1"}}))
	mux.HandleFunc("GET /api/v1", answer(metav1.APIResourceList{
		TypeMeta: metav1.TypeMeta{Kind: "APIResourceList", APIVersion: "v1"}, GroupVersion: "v1",
		APIResources: []metav1.APIResource{{Name: "nodes", Kind: "Node"}, {Name: "secrets", Kind: "Secret", Namespaced: true}},
	}))
	mux.HandleFunc("GET /api/v1/nodes", answer(corev1.NodeList{TypeMeta: metav1.TypeMeta{Kind: "NodeList", APIVersion: "v1"}, Items: s.nodes}))
	mux.HandleFunc("GET /api/v1/namespaces/default/secrets/access", answer(corev1.Secret{
		TypeMeta: metav1.TypeMeta{Kind: "Secret", APIVersion: "v1"}, ObjectMeta: metav1.ObjectMeta{Name: "access", Namespace: "default"},
		Data: map[string][]byte{"akId": []byte("id"), "akSecret": []byte("secret")},
	}))
	mux.HandleFunc("GET /apis/apps/v1/namespaces/shoal-system/deployments/shoal-controller", answer(json.RawMessage(
		`{"spec": {"template": {"spec": {"containers": [{"name": "controller", "args": ["--region=cn-hangzhou"]}]}}}}`)))
	mux.HandleFunc("GET /api/v1/namespaces/shoal-system/secrets", answer(corev1.SecretList{}))
	mux.HandleFunc("GET /apis/ack.alibabacloud.com/v1alpha1/modeldistributions", s.list)
	mux.HandleFunc("GET "+distributionsPath, s.list)
	mux.HandleFunc("GET "+distributionsPath+"/{name}", s.get)
	mux.HandleFunc("PATCH "+distributionsPath+"/{name}", s.apply)
	const shoalPath = "/api/v1/namespaces/shoal-system"
	mux.HandleFunc("POST "+shoalPath+"/serviceaccounts/shoal-viewer/token",
		answer(metav1.TypeMeta{Kind: "TokenRequest", APIVersion: "authentication.k8s.io/v1"}))
	beijing := nodeview.Cluster{Name: "beijing", NodesReply: wire.NodesReply{
		Settled: true, Models: []wire.ModelUse{{Name: "default.qwen3-8b-v1", Pods: 4}},
		Nodes: slices.Repeat([]wire.NodeState{{Places: string(wire.PlaceDisk)}}, 7),
	}}
	mux.HandleFunc("GET "+shoalPath+"/services/{name}/proxy"+nodeview.Path,
		answer(nodeview.Fleet{Version: "test", Clusters: []nodeview.Cluster{beijing}}))
	return mux
}

func answer(v any) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, http.StatusOK, v) }
}

func writeJSON(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // the client may have ended
}

// object is the ModelDistribution in a state. It was created twelve minutes ago.
func (s *hubServer) object(state string) *v1alpha1.ModelDistribution {
	status, ok := s.statuses[state]
	if !ok {
		s.t.Errorf("testdata/docs/status.yaml has no state %q", state)
	}
	d := s.sample.DeepCopy()
	d.Status = status
	d.Generation, d.ResourceVersion, d.UID = 1, "1", "1"
	d.CreationTimestamp = metav1.NewTime(time.Now().Add(-12*time.Minute - 30*time.Second))
	return d
}

func (s *hubServer) get(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.states[0] == absent || r.PathValue("name") != s.sample.Name {
		writeJSON(w, http.StatusNotFound, metav1.Status{
			TypeMeta: metav1.TypeMeta{Kind: "Status", APIVersion: "v1"}, Status: metav1.StatusFailure, Reason: metav1.StatusReasonNotFound, Code: http.StatusNotFound,
		})
		return
	}
	writeJSON(w, http.StatusOK, s.object(s.states[0]))
}

// list also answers watches: it reports one state after the other.
func (s *hubServer) list(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.URL.Query().Get("watch") == "" {
		list := v1alpha1.ModelDistributionList{
			TypeMeta: metav1.TypeMeta{Kind: "ModelDistributionList", APIVersion: "ack.alibabacloud.com/v1alpha1"}, ListMeta: metav1.ListMeta{ResourceVersion: "1"},
		}
		if s.states[0] != absent {
			list.Items = append(list.Items, *s.object(s.states[0]))
		}
		writeJSON(w, http.StatusOK, list)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	for i, state := range s.states[1:] {
		d := s.object(state)
		d.ResourceVersion = fmt.Sprint(i + 2)
		_ = json.NewEncoder(w).Encode(map[string]any{"type": "MODIFIED", "object": d}) // the client may have ended
	}
}

// apply accepts every object. Without a dry run, the state after absent begins.
func (s *hubServer) apply(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.URL.Query().Get("dryRun") == "" && s.states[0] == absent {
		s.states = s.states[1:]
	}
	var d v1alpha1.ModelDistribution
	if err := json.NewDecoder(r.Body).Decode(&d); err != nil {
		s.t.Error(err)
	}
	writeJSON(w, http.StatusCreated, d)
}
