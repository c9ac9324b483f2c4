package controlplane

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-logr/logr"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/clientcmd"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/config"
	metricsserver "sigs.k8s.io/controller-runtime/pkg/metrics/server"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/controller/member"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
)

// karmada is Karmada, or a stand-in for it, prepared for a hub.
type karmada struct {
	*server
	// account is the hub's kubeconfig.
	account, policyGroup string
	join                 func(t *testing.T, name, region string, member *server)
	unjoin               func(t *testing.T, name string)
}

// karmadas start the stand-in, and the original with clusters in each of its modes.
var karmadas = map[string]func(*testing.T) *karmada{
	"StandIn":     newKarmadaStandIn,
	"KarmadaPush": func(t *testing.T) *karmada { return newKarmada(t, (*cluster.Karmada).JoinPush) },
	"KarmadaPull": func(t *testing.T) *karmada { return newKarmada(t, (*cluster.Karmada).JoinPull) },
}

func skipWithoutKarmada(t *testing.T, kind string) {
	t.Helper()
	if strings.HasPrefix(kind, "Karmada") && os.Getenv("SHOAL_KARMADA") == "" {
		t.Skip("SHOAL_KARMADA is not set: run make test-karmada")
	}
}

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newKarmada(t *testing.T, join func(*cluster.Karmada, context.Context, string, string, *cluster.ControlPlane) error) *karmada {
	t.Helper()
	original, err := cluster.StartKarmada(within(t), cluster.KarmadaConfig{Tools: tools, Programs: os.Getenv("SHOAL_KARMADA"), Dir: t.TempDir(), IP: "127.0.0.1"})
	succeed(t, err)
	t.Cleanup(func() { succeed(t, original.Stop()) })
	k := &karmada{server: connect(original.ControlPlane)}
	k.join = func(t *testing.T, name, region string, member *server) {
		member.issueTokens(t)
		succeed(t, join(original, within(t), name, region, member.control))
	}
	k.unjoin = func(t *testing.T, name string) { succeed(t, original.Unjoin(within(t), name)) }
	k.prepare(t)
	return k
}

// prepare gives the hub the rights that Shoal's chart proposes, and no others.
func (k *karmada) prepare(t *testing.T) {
	t.Helper()
	k.kubectl(t, "apply", "--server-side", "-f", filepath.Join(crds, "shoal.dev_modeldeliveries.yaml"), "-f", filepath.Join(chart, "files/karmada.yaml"))
	k.kubectl(t, "wait", "--for=condition=Established", "crd", "--all")
	k.account = k.accountIn(t, metav1.NamespaceSystem, "shoal-engine")
	for _, verb := range []string{"get", "list", "patch"} { // Karmada keeps the credentials of its clusters there
		if out, _ := (&server{kubeconfig: k.account}).try(t, "auth", "can-i", verb, "secrets", "-n", "karmada-cluster"); !strings.HasPrefix(out, "no") {
			t.Errorf("may the hub %s the Secrets of clusters? %s", verb, out)
		}
	}
}

func (k *karmada) config(t *testing.T) *clusters.KarmadaConfig {
	t.Helper()
	config, err := clientcmd.BuildConfigFromFlags("", k.account)
	succeed(t, err)
	return &clusters.KarmadaConfig{REST: config, PolicyGroup: k.policyGroup}
}

// runRelay runs the relay of a cluster that has the chart, with the rights of its controller, until the test ends.
func (s *server) runRelay(t *testing.T) {
	t.Helper()
	account, err := clientcmd.BuildConfigFromFlags("", s.account(t, "shoal-controller"))
	succeed(t, err)
	account.QPS = -1
	scheme := runtime.NewScheme()
	succeed(t, clientgoscheme.AddToScheme(scheme))
	succeed(t, shoalv1alpha1.AddToScheme(scheme))
	ctrl.SetLogger(logr.Discard())
	mgr, err := ctrl.NewManager(account, ctrl.Options{
		Scheme: scheme, Cache: cache.Options{ByObject: member.CacheObjects(shoalNS)},
		Metrics: metricsserver.Options{BindAddress: "0"}, Controller: config.Controller{SkipNameValidation: new(true)},
	})
	succeed(t, err)
	succeed(t, clusters.AddRelay(t.Context(), mgr, shoalNS))
	ended := make(chan error, 1)
	go func() { ended <- mgr.Start(t.Context()) }()
	t.Cleanup(func() { succeed(t, wait.Receive(t, "the end of the relay", ended)) })
}

// karmadaStandIn does what Karmada does with the hub's objects, on a plain API server. It has ACK One's group for policies.
// The tests that use it also run against the original: make test-karmada.
type karmadaStandIn struct {
	*server
	mu      sync.Mutex
	members map[string]*server
}

var (
	engineClusters = schema.GroupVersionResource{Group: "cluster.karmada.io", Version: "v1alpha1", Resource: "clusters"}
	engineBindings = schema.GroupVersionResource{Group: "work.karmada.io", Version: "v1alpha2", Resource: "clusterresourcebindings"}
	enginePolicies = schema.GroupVersionResource{Group: "policy.one.alibabacloud.com", Version: "v1alpha1", Resource: "clusterpropagationpolicies"}
	deliveries     = shoalv1alpha1.GroupVersion().WithResource("modeldeliveries")
	secrets        = schema.GroupVersionResource{Version: "v1", Resource: "secrets"}
)

func newKarmadaStandIn(t *testing.T) *karmada {
	t.Helper()
	s := &karmadaStandIn{server: newBareServer(t), members: map[string]*server{}}
	for kind, r := range map[string]schema.GroupVersionResource{"Cluster": engineClusters, "ClusterResourceBinding": engineBindings, "ClusterPropagationPolicy": enginePolicies} {
		s.apply(t, map[string]any{
			"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": map[string]any{"name": r.GroupResource().String()},
			"spec": map[string]any{"group": r.Group, "scope": "Cluster", "names": map[string]any{"kind": kind, "plural": r.Resource}, "versions": []any{map[string]any{
				"name": r.Version, "served": true, "storage": true,
				"schema": map[string]any{"openAPIV3Schema": map[string]any{"type": "object", "x-kubernetes-preserve-unknown-fields": true}},
			}}},
		})
	}
	k := &karmada{server: s.server, policyGroup: enginePolicies.Group}
	k.prepare(t)
	k.join = func(t *testing.T, name, region string, member *server) {
		s.apply(t, map[string]any{"apiVersion": "cluster.karmada.io/v1alpha1", "kind": "Cluster", "metadata": map[string]any{"name": name}, "spec": map[string]any{"region": region}})
		s.mu.Lock()
		defer s.mu.Unlock()
		s.members[name] = member
	}
	k.unjoin = func(t *testing.T, name string) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.members[name].kubectl(t, "delete", "modeldeliveries,secrets", "-n", shoalNS, "-l", "shoal.dev/cluster")
		s.kubectl(t, "delete", "clusters", name)
		delete(s.members, name)
	}
	var running sync.WaitGroup
	running.Go(func() {
		for ctx := t.Context(); retry.Sleep(ctx, 200*time.Millisecond) == nil; {
			s.mu.Lock()
			for name, member := range s.members {
				s.sync(ctx, name, member)
			}
			s.mu.Unlock()
		}
	})
	t.Cleanup(running.Wait)
	return k
}

// write creates or changes an object. The next round repeats what fails.
func write(ctx context.Context, to dynamic.ResourceInterface, o *unstructured.Unstructured) {
	_, _ = to.Apply(ctx, o.GetName(), o, metav1.ApplyOptions{FieldManager: "karmada", Force: true})
}

func newObject(r schema.GroupVersionResource, kind, name string, fields map[string]any) *unstructured.Unstructured {
	o := &unstructured.Unstructured{Object: fields}
	o.SetGroupVersionKind(r.GroupVersion().WithKind(kind))
	o.SetName(name)
	return o
}

func (s *karmadaStandIn) sync(ctx context.Context, name string, member *server) {
	_, err := member.Resource(deliveries).List(ctx, metav1.ListOptions{Limit: 1})
	ready, apis := "True", []any{map[string]any{"groupVersion": "shoal.dev/v1alpha1", "resources": []any{map[string]any{"kind": "ModelDelivery"}}}}
	switch {
	case apierrors.IsNotFound(err):
		apis = []any{}
	case err != nil:
		ready = "False"
	}
	write(ctx, s.Resource(engineClusters), newObject(engineClusters, "Cluster", name, map[string]any{"status": map[string]any{
		"apiEnablements": apis, "conditions": []any{map[string]any{"type": "Ready", "status": ready, "reason": "ClusterProbed"}},
	}}))
	policies, policyErr := s.Resource(enginePolicies).List(ctx, metav1.ListOptions{})
	if err != nil || policyErr != nil {
		return
	}
	for _, p := range policies.Items {
		targets, _, _ := unstructured.NestedStringSlice(p.Object, "spec", "placement", "clusterAffinity", "clusterNames")
		selectors, _, _ := unstructured.NestedSlice(p.Object, "spec", "resourceSelectors")
		for _, selector := range selectors {
			labels, _, _ := unstructured.NestedStringMap(selector.(map[string]any), "labelSelector", "matchLabels")
			if slices.Contains(targets, name) {
				s.propagate(ctx, name, member, selector.(map[string]any)["kind"].(string), metav1.FormatLabelSelector(&metav1.LabelSelector{MatchLabels: labels}))
			}
		}
	}
}

// propagate makes the selected objects of a cluster equal to those of the engine, and reports their status.
func (s *karmadaStandIn) propagate(ctx context.Context, name string, member *server, kind, selector string) {
	resource, namespace := deliveries, ""
	if kind == "Secret" {
		resource, namespace = secrets, shoalNS
	}
	there := member.Resource(resource).Namespace(namespace)
	templates, err := s.Resource(resource).Namespace(namespace).List(ctx, metav1.ListOptions{LabelSelector: selector})
	copies, copyErr := there.List(ctx, metav1.ListOptions{LabelSelector: selector})
	if err != nil || copyErr != nil {
		return
	}
	for _, template := range templates.Items {
		fields := maps.Clone(template.Object)
		delete(fields, "metadata")
		delete(fields, "status")
		o := newObject(resource, kind, template.GetName(), fields)
		o.SetLabels(template.GetLabels())
		o.SetAnnotations(template.GetAnnotations())
		write(ctx, there, o)
	}
	for _, c := range copies.Items {
		binding := fmt.Sprintf("%s-%s", c.GetName(), strings.ToLower(kind))
		if !slices.ContainsFunc(templates.Items, func(o unstructured.Unstructured) bool { return o.GetName() == c.GetName() }) {
			_ = s.Resource(engineBindings).Delete(ctx, binding, metav1.DeleteOptions{})
			_ = there.Delete(ctx, c.GetName(), metav1.DeleteOptions{})
		} else if status, ok := c.Object["status"]; ok {
			write(ctx, s.Resource(engineBindings), newObject(engineBindings, "ClusterResourceBinding", binding, map[string]any{"status": map[string]any{
				"aggregatedStatus": []any{map[string]any{"clusterName": name, "applied": true, "status": status}},
			}}))
		}
	}
}
