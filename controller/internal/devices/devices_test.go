package devices

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/scheme"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"
	"sigs.k8s.io/yaml"
)

// inventoryOf returns an Inventory with objects of DRA, given as "KIND NAME: FIELDS". The cluster also has two classes and
// these nodes: small has one GPU with 24 GiB, large has two with 80 GiB, and shared has one that claims can share.
func inventoryOf(t testing.TB, objects ...string) *Inventory {
	t.Helper()
	objects = append(objects,
		`DeviceClass gpu: spec: {extendedResourceName: nvidia.com/gpu, selectors: [{cel: {expression: "'memory' in device.capacity['gpu.test']"}}]}`,
		`DeviceClass share: spec: {selectors: [{cel: {expression: "'slots' in device.capacity['gpu.test']"}}]}`,
		slice("small", "{name: g0, capacity: {memory: {value: 24Gi}}}"),
		slice("large", "{name: g0, capacity: {memory: {value: 80Gi}}}, {name: g1, capacity: {memory: {value: 80Gi}}}"),
		slice("shared", "{name: g0, allowMultipleAllocations: true, capacity: {slots: {value: 5}}}"))
	var all []runtime.Object
	for _, text := range objects {
		kind, rest, _ := strings.Cut(text, " ")
		name, fields, _ := strings.Cut(rest, ": ")
		o, err := scheme.Scheme.New(resourcev1.SchemeGroupVersion.WithKind(kind))
		if err != nil {
			t.Fatal(err)
		}
		if err := yaml.UnmarshalStrict([]byte("{"+fields+"}"), o); err != nil {
			t.Fatal(err)
		}
		named, _ := meta.Accessor(o)
		if named.SetName(name); kind == "ResourceClaim" && named.GetNamespace() == "" {
			named.SetNamespace("team")
		}
		all = append(all, o)
	}
	kinds := meta.NewDefaultRESTMapper(nil)
	kinds.Add(resourcev1.SchemeGroupVersion.WithKind("ResourceSlice"), meta.RESTScopeRoot)
	cluster, err := NewCluster(fake.NewClientBuilder().WithRuntimeObjects(all...).Build(), kinds)
	if err != nil {
		t.Fatal(err)
	}
	return cluster.Inventory()
}

func slice(node, devices string) string {
	return fmt.Sprintf("ResourceSlice %[1]s: spec: {driver: gpu.test, nodeName: %[1]s, pool: {name: %[1]s, resourceSliceCount: 1}, devices: [%s]}", node, devices)
}

func claim(name, request string) string {
	return "ResourceClaim " + name + ": spec: {devices: {requests: [{name: r, exactly: {allocationMode: ExactCount, count: 1, " + request + "}}]}}"
}

func allocated(name, node, more string) string {
	return fmt.Sprintf(`ResourceClaim %s: status: {allocation: {devices: {results: [{driver: gpu.test, pool: %s, device: g0, %s}]},
nodeSelector: {nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [%[2]s]}]}]}}}`, name, node, more)
}

func claiming(name string) string {
	return "spec: {resourceClaims: [{name: gpu, resourceClaimName: " + name + "}]}"
}

func requesting(resources string) string {
	return "spec: {containers: [{resources: {requests: {" + resources + "}}}]}"
}

func podOf(t testing.TB, uid, fields string) *corev1.Pod {
	t.Helper()
	var pod corev1.Pod
	if err := yaml.UnmarshalStrict([]byte("{"+fields+"}"), &pod); err != nil {
		t.Fatal(err)
	}
	pod.Namespace, pod.UID = "team", types.UID(uid)
	return &pod
}

func node(name string) *corev1.Node {
	var n corev1.Node
	n.Name = name
	return &n
}

func TestPodsTakeDevices(t *testing.T) {
	const gpu, share = "deviceClassName: gpu", "deviceClassName: share, capacity: {requests: {slots: 2}}"
	const template = "spec: {resourceClaims: [{name: gpu, resourceClaimTemplateName: t}]}"
	one := requesting("nvidia.com/gpu: 1")
	selecting := func(expression string) string {
		return claim("a", gpu+`, selectors: [{cel: {expression: "`+expression+`"}}]`)
	}
	for name, c := range map[string]struct {
		objects, pods []string
		want          string // the first node for each Pod
	}{
		"no device":              {nil, []string{requesting("cpu: 1")}, "cpu"},
		"a resource of no class": {nil, []string{requesting("rdma/hca: 1")}, "cpu"},
		"an extended resource":   {nil, []string{one, one, one, one}, "small large large -"},
		"two of it":              {nil, []string{requesting("nvidia.com/gpu: 2"), one, one}, "large small -"},
		"the name of its class":  {nil, []string{requesting("deviceclass.resource.kubernetes.io/gpu: 1")}, "small"},
		"claims":                 {[]string{claim("a", gpu), claim("b", gpu)}, []string{claiming("a"), claiming("b")}, "small large"},
		"a claim of two Pods":    {[]string{claim("a", gpu)}, []string{claiming("a"), claiming("a"), one, one}, "small small large large"},
		"a selector":             {[]string{selecting("device.capacity['gpu.test'].memory.compareTo(quantity('40Gi')) > 0")}, []string{claiming("a")}, "large"},
		"a wrong selector":       {[]string{selecting("device.nothing")}, []string{claiming("a"), one}, "- small"},
		"an unknown class":       {[]string{claim("a", "deviceClassName: other")}, []string{claiming("a")}, "-"},
		"a template": {
			[]string{claim("a", gpu)}, []string{template + ", status: {resourceClaimStatuses: [{name: gpu, resourceClaimName: a}]}"}, "small",
		},
		"its claim is not made yet": {nil, []string{template}, "incomplete"},
		"another team's claim":      {[]string{claim("a", gpu) + ", metadata: {namespace: other}"}, []string{claiming("a")}, "incomplete"},
		"another team has the GPU":  {[]string{allocated("a", "small", "") + ", metadata: {namespace: other}"}, []string{one}, "large"},
		"a monitor has it":          {[]string{allocated("a", "small", "adminAccess: true")}, []string{one}, "small"},
		"its claim has a GPU":       {[]string{allocated("a", "large", "")}, []string{claiming("a")}, "large"},
		"the scheduler is binding it": {
			[]string{allocated("a", "small", "") + `, metadata: {annotations: {resource.kubernetes.io/extended-resource-claim: "true"},
ownerReferences: [{uid: "0", controller: true}]}`}, []string{one, one}, "small large",
		},
		"shares": {
			[]string{allocated("a", "shared", "shareID: s, consumedCapacity: {slots: 2}"), claim("b", share), claim("c", share)},
			[]string{claiming("b"), claiming("c")}, "shared -",
		},
	} {
		t.Run(name, func(t *testing.T) {
			inventory := inventoryOf(t, c.objects...)
			place := func(pod *corev1.Pod) string {
				request, err := inventory.RequestOf(t.Context(), pod)
				if err != nil {
					t.Fatal(err)
				}
				if request != nil && request.Incomplete {
					return "incomplete"
				}
				for _, name := range []string{"cpu", "small", "large", "shared"} {
					if request.Fits(t.Context(), node(name)) {
						request.Take(t.Context(), node(name))
						return name
					}
				}
				return "-"
			}
			var got []string
			for i, fields := range c.pods {
				got = append(got, place(podOf(t, fmt.Sprint(i), fields)))
			}
			if strings.Join(got, " ") != c.want {
				t.Errorf("the Pods get %q, want %q", got, c.want)
			}
		})
	}
}

// While a cluster moves to DRA, some nodes still have a device plugin.
func TestDevicePluginComesFirst(t *testing.T) {
	request, err := inventoryOf(t).RequestOf(t.Context(), podOf(t, "a", requesting("nvidia.com/gpu: 1")))
	if err != nil {
		t.Fatal(err)
	}
	for listed, want := range map[string]bool{"8": false, "0": true} {
		n := node("small")
		n.Status.Allocatable = corev1.ResourceList{"nvidia.com/gpu": resource.MustParse(listed)}
		if provides, takes := request.Provides("nvidia.com/gpu", n), request.Take(t.Context(), n); provides != want || takes != want {
			t.Errorf("the node lists %s GPUs. DRA provides them: %t, and the Pod takes one: %t", listed, provides, takes)
		}
	}
}

func TestSlowNamespaceHoldsUpNoOther(t *testing.T) {
	inventory := inventoryOf(t, allocated("a", "shared", ""))
	inventory.spent["slow"] = namespaceBudget
	// In the other order, the slow namespace would get the exact answer that the team's search has left.
	for _, namespace := range []string{"slow", "team"} {
		want := namespace == "slow"
		pod := podOf(t, namespace, requesting("nvidia.com/gpu: 2"))
		pod.Namespace = namespace
		request, err := inventory.RequestOf(t.Context(), pod)
		fits := func(name string) bool { return request.Fits(t.Context(), node(name)) }
		if err != nil || fits("cpu") || fits("shared") || fits("small") != want {
			t.Errorf("%s: want no node without a free device, and the one with too few: %t; %v", namespace, want, err)
		}
	}
}

func TestFreeShares(t *testing.T) {
	got, err := inventoryOf(t, allocated("a", "small", ""), allocated("b", "large", "")).FreeShares(t.Context())
	if want := map[string]float64{"small": 0, "large": 0.5, "shared": 1}; err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, want %v: %v", got, want, err)
	}
}

func TestClusterWithoutDRA(t *testing.T) {
	cluster, err := NewCluster(fake.NewClientBuilder().Build(), meta.NewDefaultRESTMapper(nil))
	if err != nil {
		t.Fatal(err)
	}
	if request, err := cluster.Inventory().RequestOf(t.Context(), podOf(t, "a", claiming("a"))); request != nil || err != nil {
		t.Errorf("the Pod should fit anywhere: %v, %v", request, err)
	}
}

// BenchmarkFullCluster measures one pass for 200 replicas that fit on none of 1,000 nodes with 8 GPUs each.
func BenchmarkFullCluster(b *testing.B) {
	var objects, gpus []string
	var nodes []*corev1.Node
	for i := range 8 {
		gpus = append(gpus, fmt.Sprintf("{name: g%d, capacity: {memory: {value: 80Gi}}}", i))
	}
	for i := range 1000 {
		name := fmt.Sprint("n", i)
		nodes, objects = append(nodes, node(name)), append(objects, slice(name, strings.Join(gpus, ",")), allocated(name, name, ""))
	}
	pod := podOf(b, "a", requesting("nvidia.com/gpu: 8"))
	cluster := inventoryOf(b, objects...).cluster
	for b.Loop() {
		b.StopTimer()
		inventory := cluster.Inventory()
		_, _ = inventory.RequestOf(b.Context(), pod) // the fake client reads much more slowly than a cache
		b.StartTimer()
		for range 200 {
			request, _ := inventory.RequestOf(b.Context(), pod)
			if slices.ContainsFunc(nodes, func(n *corev1.Node) bool { return request.Fits(b.Context(), n) }) {
				b.Fatal("the namespace's time is used up")
			}
		}
	}
}
