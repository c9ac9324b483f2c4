package controlplane

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/go-logr/logr"
	"go.uber.org/goleak"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/controller-runtime/pkg/client"
	ctrllog "sigs.k8s.io/controller-runtime/pkg/log"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

const (
	hubID     = "hub-uid"
	shoalNS   = "shoal-system"
	certUser  = "hub-of-shoal"
	fleetName = "default.qwen3-8b-v1"
)

// fleet is a hub with a running Inventory, and two clusters that can be added.
type fleet struct {
	*clusters.Inventory
	hub, a, b *server
	secrets   interface { // of the hub's namespace for clusters
		Create(context.Context, *corev1.Secret, metav1.CreateOptions) (*corev1.Secret, error)
		Patch(ctx context.Context, name string, pt types.PatchType, data []byte, opts metav1.PatchOptions, subresources ...string) (*corev1.Secret, error)
		Delete(context.Context, string, metav1.DeleteOptions) error
	}
	queue workqueue.TypedRateLimitingInterface[reconcile.Request]
	log   *strings.Builder
}

// TestClusters has what only direct connections do. TestEngines has the rest. It runs alone, because it
// looks for leaked goroutines.
func TestClusters(t *testing.T) {
	ctrllog.SetLogger(logr.Discard())
	f := &fleet{hub: newMemberServer(t), a: newMemberServer(t), b: newBareServer(t), log: &strings.Builder{}}
	f.b.chart(t, asMember)
	f.b.kubectl(t, "create", "clusterrolebinding", certUser, "--clusterrole=shoal-hub", "--user="+certUser)
	defer verifyNoLeak(t, f.hub, f.a, f.b)()
	client, err := kubernetes.NewForConfig(f.hub.control.Config())
	if err != nil {
		t.Fatal(err)
	}
	f.secrets = client.CoreV1().Secrets(shoalNS)
	defer func() {
		if text := f.log.String(); strings.Contains(text, "eyJ") || strings.Contains(text, "hush-hush") { // eyJ begins a JWT
			t.Errorf("the log has credentials:\n%s", text)
		}
	}()
	defer f.run(t, nil)()

	t.Run("Hub", f.hubIsACluster)
	t.Run("Join", f.clustersJoin)
	t.Run("Match", f.targetsChoose)
	t.Run("Broken", f.brokenSecretsSayWhy)
	t.Run("Rotate", f.credentialsRotate)
	t.Run("Rights", f.rightsAreMissed)
	t.Run("Down", f.memberComesBack)
	t.Run("Leave", f.clustersLeave)
}

// verifyNoLeak returns a function that fails the test if new goroutines are still running after the connections of the
// test are closed.
func verifyNoLeak(t *testing.T, servers ...*server) func() {
	now := goleak.IgnoreCurrent()
	return func() {
		for _, s := range servers {
			transport, err := rest.TransportFor(s.control.Config()) // the library keeps one for all clients of a server
			if err != nil {
				t.Fatal(err)
			}
			utilnet.CloseIdleConnectionsFor(transport)
		}
		goleak.VerifyNone(t, now, goleak.IgnoreAnyFunction("github.com/shoal-project/shoal/test/cluster.(*Process).Start.func1"))
	}
}

// run runs the Inventory and receives its changes like a controller. karmada may be nil. It returns a function that stops
// both.
func (f *fleet) run(t *testing.T, karmada *clusters.KarmadaConfig) func() {
	var err error
	f.Inventory, err = clusters.New(clusters.Config{
		REST: f.hub.control.Config(), ID: hubID, Namespace: shoalNS, Log: slog.New(slog.NewJSONHandler(f.log, nil)),
		Hub:     &clusters.Cluster{Name: "hub", Region: "cn-hangzhou", Labels: map[string]string{"env": "test"}},
		Karmada: karmada,
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- f.Run(ctx) }()
	f.queue = workqueue.NewTypedRateLimitingQueue(workqueue.DefaultTypedControllerRateLimiter[reconcile.Request]())
	source := f.Source(func(_ context.Context, c clusters.Change) []reconcile.Request {
		return []reconcile.Request{{NamespacedName: types.NamespacedName{Namespace: c.Cluster, Name: c.Replica}}}
	})
	stop := func() {
		cancel()
		f.queue.ShutDown()
		if err := wait.Receive(t, "the end of the inventory", ended); err != nil {
			t.Errorf("Run: %v", err)
		}
	}
	if err := errors.Join(source.Start(ctx, f.queue), source.WaitForSync(within(t))); err != nil {
		stop()
		t.Fatalf("%v\n%s", err, f.log)
	}
	return stop
}

// await waits until a check succeeds. It repeats the check only when the Inventory reports a change of the cluster or
// of the ModelReplica.
func (f *fleet) await(t *testing.T, cluster, replica string, seen func() bool) {
	t.Helper()
	defer context.AfterFunc(within(t), f.queue.ShutDown)()
	for !seen() {
		for {
			r, ended := f.queue.Get()
			if ended {
				t.Fatalf("waited for %s %s; the clusters are %s", cluster, replica, f)
			}
			f.queue.Done(r)
			if r.Namespace == cluster && r.Name == replica {
				break
			}
		}
	}
}

// awaitErr waits until a cluster has an error with the reason and a text. "" means no error.
func (f *fleet) awaitErr(t *testing.T, name string, reason clusters.Reason, text string) {
	t.Helper()
	f.await(t, name, "", func() bool {
		c, ok := f.find(name)
		if !ok || c.Err == nil {
			return ok && reason == ""
		}
		return c.Err.Reason == reason && strings.Contains(c.Err.Message, text)
	})
	if c, _ := f.find(name); c.Since.IsZero() {
		t.Errorf("cluster %s is so since ever", name)
	}
	_, err := f.ReplicaNames(within(t), name)
	if clusters.ReasonOf(err) != reason {
		t.Errorf("the replicas of cluster %s: %v", name, err)
	}
	if err != nil {
		t.Log(err)
	}
}

func (f *fleet) find(name string) (clusters.Cluster, bool) {
	for _, c := range f.List() {
		if c.Name == name {
			return c, true
		}
	}
	return clusters.Cluster{}, false
}

// String returns the clusters with their errors.
func (f *fleet) String() string {
	var lines []string
	for _, c := range f.List() {
		lines = append(lines, fmt.Sprintf("%s (%v)", c.Name, c.Err))
	}
	return strings.Join(lines, ", ")
}

// token returns a new token of the account for hubs in cluster a.
func (f *fleet) token(t *testing.T) string {
	t.Helper()
	return strings.TrimSpace(f.a.kubectl(t, "create", "token", "shoal-hub", "-n", shoalNS, "--duration=1h"))
}

func serverCA(t *testing.T, s *server) string {
	t.Helper()
	return read64(t, s.control.Config().CAFile)
}

// read64 returns a file in base64.
func read64(t *testing.T, file string) string {
	t.Helper()
	raw, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return base64.StdEncoding.EncodeToString(raw)
}

func argoConfig(token, ca string) string {
	return `{"bearerToken": "` + token + `", "tlsClientConfig": {"caData": "` + ca + `"}}`
}

func (f *fleet) kubeconfig(t *testing.T, user string) string {
	t.Helper()
	return `{apiVersion: v1, kind: Config, current-context: c, contexts: [{name: c, context: {cluster: c, user: u}}],
clusters: [{name: c, cluster: {server: "` + f.b.control.Config().Host + `", certificate-authority-data: ` + serverCA(t, f.b) + `}}], users: [{name: u, user: {` + user + `}}]}`
}

// create creates a Secret that describes a cluster.
func (f *fleet) create(t *testing.T, name string, labels map[string]string, data map[string]string) {
	t.Helper()
	s := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels}, StringData: data}
	if _, err := f.secrets.Create(within(t), s, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
}

// set changes a key of such a Secret.
func (f *fleet) set(t *testing.T, name, key, value string) {
	t.Helper()
	patch := fmt.Sprintf(`{"data": {%q: %q}}`, key, base64.StdEncoding.EncodeToString([]byte(value)))
	f.patch(t, name, patch)
}

func (f *fleet) patch(t *testing.T, name, patch string) {
	t.Helper()
	if _, err := f.secrets.Patch(within(t), name, types.MergePatchType, []byte(patch), metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
}

func (f *fleet) hubIsACluster(t *testing.T) {
	f.awaitErr(t, "hub", "", "")
	c, _ := f.find("hub")
	if !c.Hub || c.Region != "cn-hangzhou" || c.Labels["env"] != "test" || len(f.List()) != 1 {
		t.Errorf("the hub is %+v, the clusters are %s", c, f)
	}
}

// clustersJoin: one cluster is added with a Secret of Argo CD and a token, another one with a kubeconfig and a client
// certificate before Shoal is installed in it.
func (f *fleet) clustersJoin(t *testing.T) {
	f.create(t, "argo-a", map[string]string{"argocd.argoproj.io/secret-type": "cluster", "shoal.dev/region": "cn-beijing", "env": "production"}, map[string]string{
		"name": "a", "server": f.a.control.Config().Host, "config": argoConfig(f.token(t), serverCA(t, f.a)),
	})
	f.awaitErr(t, "a", "", "")
	if c, _ := f.find("a"); c.Region != "cn-beijing" || c.Secret != shoalNS+"/argo-a" || c.Hub || c.Insecure {
		t.Errorf("%+v", c)
	}
	cert, key, err := f.b.control.Certificate(certUser)
	if err != nil {
		t.Fatal(err)
	}
	user := "client-certificate-data: " + read64(t, cert) + ", client-key-data: " + read64(t, key)
	f.create(t, "b", map[string]string{"sigs.k8s.io/multicluster-runtime-kubeconfig": "true"}, map[string]string{"kubeconfig": f.kubeconfig(t, user)})
	f.awaitErr(t, "b", clusters.NotInstalled, "kubectl apply --server-side -f charts/shoal/files/crds/shoal.dev_modelreplicas.yaml")
	f.b.install(t)
	f.awaitErr(t, "b", "", "")
}

func (f *fleet) targetsChoose(t *testing.T) {
	for want, targets := range map[string]*v1alpha1.ClusterTargets{
		"a b hub":       {AllClusters: true},
		"b hub nowhere": {Names: []v1alpha1.ClusterName{"nowhere", "hub", "b"}},
		"a":             {Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"env": "production"}}},
		"a hub":         {Selector: &metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{{Key: "env", Operator: metav1.LabelSelectorOpExists}}}},
	} {
		chosen, err := f.Match(targets)
		var names []string
		for _, c := range chosen {
			names = append(names, c.Name)
			if (c.Err != nil) != (c.Name == "nowhere") {
				t.Errorf("cluster %s: %v", c.Name, c.Err)
			}
		}
		if err != nil || strings.Join(names, " ") != want {
			t.Errorf("got %v (%v), want %s", names, err, want)
		}
	}
	// A label changes what a selector chooses, and nothing about the connection.
	before, err := f.Client("b")
	if err != nil {
		t.Fatal(err)
	}
	f.patch(t, "b", `{"metadata": {"labels": {"env": "production"}, "annotations": {"topology.kubernetes.io/region": "cn-shanghai"}}}`)
	f.await(t, "b", "", func() bool {
		c, _ := f.find("b")
		return c.Labels["env"] == "production" && c.Region == "cn-shanghai"
	})
	if after, err := f.Client("b"); after != before {
		t.Errorf("a label cost the connection (%v)", err)
	}
}

func fleetReplica() *shoalv1alpha1.ModelReplica {
	return &shoalv1alpha1.ModelReplica{
		ObjectMeta: metav1.ObjectMeta{Name: fleetName, Labels: map[string]string{"app": "qwen"}},
		Spec: shoalv1alpha1.ModelReplicaSpec{
			ModelName: "qwen3-8b", ModelVersion: "v1", Reference: "registry.example.com/qwen/qwen3-8b@" + digest, Bytes: 16 << 30,
			Volume: v1alpha1.VolumeCSI, ClaimName: sampleName, Namespaces: []v1alpha1.NamespaceName{"default"},
			PreloadConfig: &v1alpha1.PreloadConfig{Tier: v1alpha1.TierDisk},
		},
	}
}

// version returns the resource version of the ModelReplica, "" if there is none.
func version(t *testing.T, s *server) string {
	t.Helper()
	return s.get(t, "--ignore-not-found", "-o", "jsonpath={.metadata.resourceVersion}", "modelreplica", fleetName)
}

func (f *fleet) brokenSecretsSayWhy(t *testing.T) {
	argo := map[string]string{"argocd.argoproj.io/secret-type": "cluster"}
	kube := map[string]string{"sigs.k8s.io/multicluster-runtime-kubeconfig": "true"}
	const never = "https://127.0.0.1:1"
	for _, tc := range []struct {
		name   string
		labels map[string]string
		data   map[string]string
		reason clusters.Reason
		want   string
	}{
		{"wrong-token", argo, map[string]string{"server": f.a.control.Config().Host, "config": argoConfig("hush-hush", serverCA(t, f.a))}, clusters.Denied, "does not know the credentials in Secret shoal-system/wrong-token"},
		{"wrong-ca", argo, map[string]string{"server": f.a.control.Config().Host, "config": argoConfig("hush-hush", serverCA(t, f.b))}, clusters.Unreachable, "not signed by the CA in Secret shoal-system/wrong-ca"},
		{"wrong-port", argo, map[string]string{"server": never, "config": argoConfig("hush-hush", serverCA(t, f.b))}, clusters.Unreachable, "127.0.0.1:1 does not answer"},
		{"exec", argo, map[string]string{"server": never, "config": `{"execProviderConfig": {"command": "id"}}`}, clusters.Invalid, "run programs on the hub"},
		{"exec-kubeconfig", kube, map[string]string{"kubeconfig": f.kubeconfig(t, "exec: {apiVersion: client.authentication.k8s.io/v1, command: id, interactiveMode: Never}")}, clusters.Invalid, "run programs on the hub"},
		{"broken-kubeconfig", kube, map[string]string{"kubeconfig": "hush-hush"}, clusters.Invalid, "is no kubeconfig"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			tc.data["name"] = tc.name
			f.create(t, tc.name, tc.labels, tc.data)
			f.awaitErr(t, tc.name, tc.reason, tc.want)
			err := f.ApplyReplica(within(t), tc.name, fleetReplica())
			if clusters.ReasonOf(err) != tc.reason || strings.Contains(err.Error(), "hush-hush") {
				t.Errorf("Apply: %v", err)
			}
			if err := f.secrets.Delete(within(t), tc.name, metav1.DeleteOptions{}); err != nil {
				t.Fatal(err)
			}
			f.await(t, tc.name, "", func() bool { _, found := f.find(tc.name); return !found })
		})
	}
	// A second Secret with the name of a cluster does not replace the first one.
	f.create(t, "zz-second", argo, map[string]string{"name": "a", "server": never, "config": argoConfig("hush-hush", serverCA(t, f.b))})
	f.await(t, "a", "", func() bool {
		return slices.ContainsFunc(f.List(), func(c clusters.Cluster) bool {
			return c.Secret == shoalNS+"/zz-second" && c.Err != nil && strings.Contains(c.Err.Message, "a name that Secret shoal-system/argo-a already uses")
		})
	})
	if _, err := f.Client("a"); err != nil {
		t.Errorf("the first Secret: %v", err)
	}
	if err := f.secrets.Delete(within(t), "zz-second", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
}

// credentialsRotate: the token of a running cluster is replaced by a wrong one, and then by a right one.
func (f *fleet) credentialsRotate(t *testing.T) {
	old, err := f.Client("a")
	if err != nil {
		t.Fatal(err)
	}
	f.set(t, "argo-a", "config", argoConfig("hush-hush", serverCA(t, f.a)))
	f.awaitErr(t, "a", clusters.Denied, "put new ones there")
	err = old.Get(within(t), client.ObjectKey{Name: fleetName}, &shoalv1alpha1.ModelReplica{})
	if err == nil || !strings.Contains(err.Error(), "no longer used") {
		t.Errorf("a client with former credentials: %v", err)
	}
	f.set(t, "argo-a", "config", argoConfig(f.token(t), serverCA(t, f.a)))
	f.awaitErr(t, "a", "", "")
	if err := f.ApplyReplica(within(t), "a", fleetReplica()); err != nil {
		t.Fatal(err)
	}
}

// rightsAreMissed: the error after the account has lost its role.
func (f *fleet) rightsAreMissed(t *testing.T) {
	f.a.kubectl(t, "delete", "clusterrolebinding", "shoal-hub")
	// The API server notices the change only after a moment, so the first error counts.
	err := f.ApplyReplica(within(t), "a", fleetReplica())
	for err == nil {
		err = f.ApplyReplica(within(t), "a", fleetReplica())
	}
	if clusters.ReasonOf(err) != clusters.Denied || !strings.Contains(err.Error(), "the ServiceAccount shoal-hub") {
		t.Errorf("without any right: %v", err)
	}
	f.a.chart(t, asMember)
}

// memberComesBack: a cluster that is killed is Unreachable, and does not affect the others. When it is back, the hub
// receives the changes.
func (f *fleet) memberComesBack(t *testing.T) {
	if err := f.ApplyReplica(within(t), "b", fleetReplica()); err != nil {
		t.Fatal(err)
	}
	if err := f.b.control.APIServer.Kill(); err != nil {
		t.Fatal(err)
	}
	f.awaitErr(t, "b", clusters.Unreachable, "does not answer")
	if err := f.ApplyReplica(within(t), "b", fleetReplica()); clusters.ReasonOf(err) != clusters.Unreachable {
		t.Errorf("Apply into a cluster that is down: %v", err)
	}
	if chosen, err := f.Match(&v1alpha1.ClusterTargets{AllClusters: true}); err != nil || len(chosen) != 3 {
		t.Errorf("all clusters are %v (%v)", chosen, err)
	}
	warm := []byte(`{"status": {"inMemory": "2/3"}}`)
	must(f.a.replicas().Patch(within(t), fleetName, types.MergePatchType, warm, metav1.PatchOptions{}, "status"))(t)
	f.await(t, "a", fleetName, func() bool {
		r, err := f.Replica(within(t), "a", fleetName)
		return err == nil && r.Status.InMemory == "2/3"
	})
	if err := f.b.control.APIServer.Start(within(t)); err != nil {
		t.Fatal(err)
	}
	f.awaitErr(t, "b", "", "")
	must(f.b.replicas().Patch(within(t), fleetName, types.MergePatchType, warm, metav1.PatchOptions{}, "status"))(t)
	f.await(t, "b", fleetName, func() bool {
		r, err := f.Replica(within(t), "b", fleetName)
		return err == nil && r.Status.InMemory == "2/3"
	})
}

func (f *fleet) clustersLeave(t *testing.T) {
	for _, name := range []string{"argo-a", "b"} {
		if err := f.secrets.Delete(within(t), name, metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"a", "b"} {
		f.await(t, name, "", func() bool { _, found := f.find(name); return !found })
	}
	if _, err := f.Client("a"); clusters.ReasonOf(err) != clusters.Unknown {
		t.Errorf("a cluster that left: %v", err)
	}
}
