// Package devices tells package scheduling on which nodes Dynamic Resource Allocation (DRA) has the devices of a Pod.
// It runs the allocator of Kubernetes' scheduler on the controller's cache, and changes nothing in the cluster.
//
// It does not read DeviceTaintRules, so the scheduler may still refuse a node.
package devices

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/go-logr/logr"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/dynamic-resource-allocation/cel"
	"k8s.io/dynamic-resource-allocation/deviceclass/extendedresourcecache"
	"k8s.io/dynamic-resource-allocation/structured"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

const (
	// readTimeout limits the wait for the cache, which begins to watch a kind when it is first read.
	readTimeout = 20 * time.Second
	// maxSelectors is how many compiled selectors are kept. The replicas of a workload have the same ones.
	maxSelectors = 100
)

// Cluster makes the inventories of one cluster.
type Cluster struct {
	cache     client.Reader // nil if the cluster has no DRA
	selectors func() *cel.Cache
}

// NewCluster returns a Cluster that reads from a cache. Before Kubernetes 1.34, which has brought version v1 of the API,
// its inventories know no devices.
func NewCluster(cache client.Reader, kinds meta.RESTMapper) (*Cluster, error) {
	kind := resourcev1.SchemeGroupVersion.WithKind("ResourceSlice")
	switch _, err := kinds.RESTMapping(kind.GroupKind(), kind.Version); {
	case meta.IsNoMatchError(err):
		return &Cluster{}, nil
	case err != nil:
		return nil, fmt.Errorf("asking whether the cluster has DRA: %w", err)
	}
	return &Cluster{cache, sync.OnceValue(func() *cel.Cache {
		return cel.NewCache(maxSelectors, cel.Features{EnableConsumableCapacity: true, EnableListTypeAttributes: true})
	})}, nil
}

// Inventory is the devices of a cluster at one moment, without those that the caller has taken in thought. It reads
// slices and claims only when they are needed, so other clusters spend no memory on them. It serves one goroutine.
type Inventory struct {
	cluster *Cluster
	classes classes // nil until they are read
	// resources knows which class provides an extended resource, such as nvidia.com/gpu.
	resources *extendedresourcecache.ExtendedResourceCache

	slices []*resourcev1.ResourceSlice
	byNode map[string][]*resourcev1.ResourceSlice         // nil until slices and claims are read
	claims map[client.ObjectKey]*resourcev1.ResourceClaim // those of the cache must not be changed
	// ofResources are the claims that the scheduler has made for extended resources, by their Pod.
	ofResources map[types.UID]*resourcev1.ResourceClaim
	taken       structured.AllocatedState

	allocator structured.Allocator     // nil if taken has changed
	lacking   map[attempt]bool         // these have failed
	spent     map[string]time.Duration // by namespace
}

// Inventory returns a new Inventory.
func (c *Cluster) Inventory() *Inventory {
	return &Inventory{cluster: c, lacking: map[attempt]bool{}, spent: map[string]time.Duration{}}
}

func (v *Inventory) list(ctx context.Context, list client.ObjectList) error {
	if v.cluster.cache == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	if err := v.cluster.cache.List(ctx, list, client.UnsafeDisableDeepCopy); err != nil {
		return fmt.Errorf("reading the devices of DRA: %w", err)
	}
	return nil
}

func (v *Inventory) readClasses(ctx context.Context) error {
	if v.classes != nil {
		return nil
	}
	var all resourcev1.DeviceClassList
	if err := v.list(ctx, &all); err != nil {
		return err
	}
	v.classes, v.resources = classes{}, extendedresourcecache.NewExtendedResourceCache(logr.Discard())
	for i := range all.Items {
		class := &all.Items[i]
		v.classes[class.Name] = class
		v.resources.OnAdd(class, true)
	}
	return nil
}

func (v *Inventory) readDevices(ctx context.Context) error {
	if v.byNode != nil {
		return nil
	}
	var published resourcev1.ResourceSliceList
	var claims resourcev1.ResourceClaimList
	if err := errors.Join(v.list(ctx, &published), v.list(ctx, &claims)); err != nil {
		return err
	}
	v.byNode = map[string][]*resourcev1.ResourceSlice{}
	for i := range published.Items {
		slice := &published.Items[i]
		v.slices = append(v.slices, slice)
		if node := slice.Spec.NodeName; node != nil {
			v.byNode[*node] = append(v.byNode[*node], slice)
		}
	}
	v.claims, v.ofResources = map[client.ObjectKey]*resourcev1.ResourceClaim{}, map[types.UID]*resourcev1.ResourceClaim{}
	v.taken = structured.AllocatedState{
		AllocatedDevices: sets.New[structured.DeviceID](), AllocatedSharedDeviceIDs: sets.New[structured.SharedDeviceID](),
		AggregatedCapacity: structured.NewConsumedCapacityCollection(),
	}
	for i := range claims.Items {
		claim := &claims.Items[i]
		v.claims[client.ObjectKeyFromObject(claim)] = claim
		if claim.Status.Allocation == nil {
			continue
		}
		v.take(claim.Status.Allocation)
		if pod := metav1.GetControllerOf(claim); pod != nil && claim.Annotations[resourcev1.ExtendedResourceClaimAnnotation] != "" {
			v.ofResources[pod.UID] = claim
		}
	}
	return nil
}

// take counts the devices of an allocation as the scheduler does (kubernetes/kubernetes v1.37,
// pkg/scheduler/framework/plugins/dynamicresources/allocateddevices.go).
func (v *Inventory) take(allocation *resourcev1.AllocationResult) {
	v.allocator = nil
	for _, result := range allocation.Devices.Results {
		switch id := structured.MakeDeviceID(result.Driver, result.Pool, result.Device); {
		case result.AdminAccess != nil && *result.AdminAccess: // a monitor leaves the device to others
		case result.ShareID != nil:
			v.taken.AllocatedSharedDeviceIDs.Insert(structured.MakeSharedDeviceID(id, result.ShareID))
			v.taken.AggregatedCapacity.Insert(structured.NewDeviceConsumedCapacity(id, result.ConsumedCapacity))
		default:
			v.taken.AllocatedDevices.Insert(id)
		}
	}
}

// FreeShares returns, by node, the free share of the devices of the driver that is most in use. For example, a node with
// 6 of 8 GPUs in use has 0.25. Nodes without devices of their own are missing.
func (v *Inventory) FreeShares(ctx context.Context) (map[string]float64, error) {
	if err := v.readClasses(ctx); err != nil || len(v.classes) == 0 {
		return nil, err
	}
	if err := v.readDevices(ctx); err != nil {
		return nil, err
	}
	shares := map[string]float64{}
	for node := range v.byNode {
		if share, hasDevices := v.freeShare(node); hasDevices {
			shares[node] = share
		}
	}
	return shares, nil
}

func (v *Inventory) freeShare(node string) (_ float64, hasDevices bool) {
	all, taken := map[string]float64{}, map[string]float64{} // by driver
	for _, slice := range v.byNode[node] {
		s := &slice.Spec
		for i := range s.Devices {
			all[s.Driver]++
			if v.taken.AllocatedDevices.Has(structured.MakeDeviceID(s.Driver, s.Pool.Name, s.Devices[i].Name)) {
				taken[s.Driver]++
			}
		}
	}
	least := 1.0
	for driver, count := range taken {
		least = min(least, 1-count/all[driver])
	}
	return least, len(all) > 0
}

// classes implements structured.DeviceClassLister.
type classes map[string]*resourcev1.DeviceClass

func (c classes) List() ([]*resourcev1.DeviceClass, error) {
	return slices.Collect(maps.Values(c)), nil
}

func (c classes) Get(name string) (*resourcev1.DeviceClass, error) {
	if class := c[name]; class != nil {
		return class, nil
	}
	return nil, fmt.Errorf("there is no DeviceClass %s", name)
}
