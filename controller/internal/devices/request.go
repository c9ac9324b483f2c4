package devices

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/dynamic-resource-allocation/resourceclaim"
	"k8s.io/dynamic-resource-allocation/structured"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/controller/internal/podview"
)

// namespaceBudget is how long an Inventory searches devices for the Pods of one namespace. A search can take exponential
// time, and one team's claims must not hold up the Pods of all others.
const namespaceBudget = 3 * time.Second

// Request is what a Pod asks of DRA: its claims, and the extended resources that a DeviceClass provides. A nil Request
// asks for nothing.
type Request struct {
	inventory *Inventory
	pod       *corev1.Pod
	claims    []client.ObjectKey
	resources corev1.ResourceList
	needs     func() [sha256.Size]byte // hash, when the Pod has its turn
	// Incomplete means that a claim does not exist. The scheduler waits for it.
	Incomplete bool
}

// attempt is a search on a node for the needs of a Pod. If it has failed for one replica, it fails for the
// next: an Inventory never gets a device back.
type attempt struct {
	node  string
	needs [sha256.Size]byte
}

// RequestOf returns the Request of a Pod, or nil.
func (v *Inventory) RequestOf(ctx context.Context, pod *corev1.Pod) (*Request, error) {
	if v.cluster.cache == nil || !podview.HasDevice(pod) {
		return nil, nil
	}
	if err := v.readClasses(ctx); err != nil {
		return nil, err
	}
	r := &Request{inventory: v, pod: pod, resources: podview.Requests(pod)}
	r.needs = sync.OnceValue(r.hash)
	maps.DeleteFunc(r.resources, func(name corev1.ResourceName, count resource.Quantity) bool {
		return count.IsZero() || v.resources.GetDeviceClass(name) == nil
	})
	if len(r.resources)+len(pod.Spec.ResourceClaims) == 0 {
		return nil, nil
	}
	if err := v.readDevices(ctx); err != nil {
		return nil, err
	}
	for i := range pod.Spec.ResourceClaims {
		name, _, err := resourceclaim.Name(pod, &pod.Spec.ResourceClaims[i])
		switch {
		case err != nil: // Kubernetes has not made it from its template yet
			r.Incomplete = true
		case name == nil: // Kubernetes has found that the Pod needs none
		case v.claims[client.ObjectKey{Namespace: pod.Namespace, Name: *name}] == nil:
			r.Incomplete = true
		case !slices.Contains(r.claims, client.ObjectKey{Namespace: pod.Namespace, Name: *name}):
			r.claims = append(r.claims, client.ObjectKey{Namespace: pod.Namespace, Name: *name})
		}
	}
	return r, nil
}

// Provides reports whether DRA provides an extended resource of the Pod on a node. If the node lists the resource, a device
// plugin does (kubernetes/kubernetes v1.37, pkg/scheduler/framework/plugins/dynamicresources/extendeddynamicresources.go).
func (r *Request) Provides(name corev1.ResourceName, n *corev1.Node) bool {
	if r == nil {
		return false
	}
	_, hasClass := r.resources[name]
	listed := n.Status.Allocatable[name]
	return hasClass && listed.IsZero()
}

// Fits reports whether a node has the devices.
func (r *Request) Fits(ctx context.Context, n *corev1.Node) bool {
	if r == nil {
		return true
	}
	open, reachable := r.openClaims(n)
	if !reachable {
		return false
	}
	_, found := r.allocate(ctx, n, open)
	return found
}

// Take takes the devices of a node on which the Pod fits, so that later Pods do not count on them. It reports whether
// the Pod needs DRA there.
func (r *Request) Take(ctx context.Context, n *corev1.Node) bool {
	if r == nil {
		return false
	}
	open, _ := r.openClaims(n)
	results, _ := r.allocate(ctx, n, open)
	for i := range results {
		r.inventory.take(&results[i])
		if key := client.ObjectKeyFromObject(open[i]); r.inventory.claims[key] != nil { // other Pods may share it
			allocated := open[i].DeepCopy()
			allocated.Status.Allocation = &results[i]
			r.inventory.claims[key] = allocated
		}
	}
	return len(r.claims)+len(open) > 0
}

// openClaims returns the claims that have no devices yet, and whether a node can reach the devices of the others.
func (r *Request) openClaims(n *corev1.Node) (open []*resourcev1.ResourceClaim, reachable bool) {
	var all []*resourcev1.ResourceClaim
	for _, key := range r.claims {
		all = append(all, r.inventory.claims[key])
	}
	if claim := r.claimForResources(n); claim != nil {
		all = append(all, claim)
	}
	for _, claim := range all {
		switch allocation := claim.Status.Allocation; {
		case allocation == nil:
			open = append(open, claim)
		case allocation.NodeSelector != nil:
			if matches, _ := nodeaffinity.NewLazyErrorNodeSelector(allocation.NodeSelector).Match(n); !matches {
				return nil, false
			}
		}
	}
	return open, true
}

// claimForResources returns the claim that stands for the Pod's extended resources on a node, or nil.
func (r *Request) claimForResources(n *corev1.Node) *resourcev1.ResourceClaim {
	// The scheduler writes its claim before it binds the Pod. Counted twice, the Pod would seem to need another node.
	if made := r.inventory.ofResources[r.pod.UID]; made != nil {
		return made
	}
	var requests []resourcev1.DeviceRequest
	for i, name := range slices.Sorted(maps.Keys(r.resources)) {
		if count := r.resources[name]; r.Provides(name, n) {
			requests = append(requests, resourcev1.DeviceRequest{Name: fmt.Sprint("resource-", i), Exactly: &resourcev1.ExactDeviceRequest{
				DeviceClassName: r.inventory.resources.GetDeviceClass(name).Name,
				AllocationMode:  resourcev1.DeviceAllocationModeExactCount, Count: count.Value(),
			}})
		}
	}
	if len(requests) == 0 {
		return nil
	}
	return &resourcev1.ResourceClaim{Spec: resourcev1.ResourceClaimSpec{Devices: resourcev1.DeviceClaim{Requests: requests}}}
}

// allocate searches devices on a node. If the namespace's time is used up, every node with a free device of its own is
// said to fit, and there are no results.
func (r *Request) allocate(ctx context.Context, n *corev1.Node, claims []*resourcev1.ResourceClaim) (_ []resourcev1.AllocationResult, found bool) {
	if len(claims) == 0 {
		return nil, true
	}
	v, this := r.inventory, attempt{n.Name, r.needs()}
	if v.lacking[this] {
		return nil, false
	}
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, namespaceBudget-v.spent[r.pod.Namespace])
	defer cancel()
	results, err := v.search(ctx, n, claims)
	v.spent[r.pod.Namespace] += time.Since(began)
	if err != nil && ctx.Err() != nil {
		free, hasDevices := v.freeShare(n.Name)
		return nil, hasDevices && free > 0
	}
	// Other errors are about the claim or the node's slices, such as a wrong selector. The scheduler reports them.
	v.lacking[this] = len(results) == 0
	return results, len(results) > 0
}

func (v *Inventory) search(ctx context.Context, n *corev1.Node, claims []*resourcev1.ResourceClaim) ([]resourcev1.AllocationResult, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if v.allocator == nil {
		// The API server drops the fields of features that the cluster lacks, so all of them can be on here.
		features := structured.Features{
			AdminAccess: true, CompatibilityGroups: true, ConsumableCapacity: true, DerivedAttributes: true,
			DeviceBindingAndStatus: true, DeviceTaints: true, FractionalCapacityRange: true, ListTypeAttributes: true,
			OptionalNodeOperations: true, PartitionableDevices: true, PrioritizedList: true,
		}
		var err error
		if v.allocator, err = structured.NewAllocator(ctx, features, v.taken, v.classes, v.slices, v.cluster.selectors()); err != nil {
			return nil, err
		}
	}
	return v.allocator.Allocate(ctx, n, claims)
}

// hash is the same for Pods that still need the same devices.
func (r *Request) hash() [sha256.Size]byte {
	needed := struct {
		Resources corev1.ResourceList
		Claims    []resourcev1.ResourceClaimSpec
	}{Resources: r.resources}
	for _, key := range r.claims {
		if claim := r.inventory.claims[key]; claim.Status.Allocation == nil {
			needed.Claims = append(needed.Claims, claim.Spec)
		}
	}
	text, _ := json.Marshal(needed) // cannot fail
	return sha256.Sum256(text)
}
