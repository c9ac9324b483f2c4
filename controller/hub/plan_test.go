package hub

import (
	"errors"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/oci/registry"
)

var (
	now            = time.Date(2026, 11, 26, 12, 0, 0, 0, time.UTC)
	succeeded      = operationState{Succeeded: true}
	running        = operationState{Running: true}
	registryFails  = operationState{Err: &registry.Error{Registry: "a", Err: &url.Error{Op: "Get", Err: errors.New("down")}}, Tries: 1}
	sourceFails    = operationState{Err: &sources.Error{Err: errors.New("no bucket")}, Tries: 5}
	imageMissing   = operationState{Err: packing.ErrImageLost, Tries: 1}
	errUnreachable = errors.New("cannot be reached")
	twoRegistries  = []registries.Location{
		{Host: "a.example.com", Repository: "ns/m", Tag: "v1", Region: "north"},
		{Host: "b.example.com", Repository: "ns/m", Tag: "v1", Region: "south"},
	}
)

const image = "sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"

// observe returns what is observed of a model with two registries. packed is "" if the model is not packed yet, copies
// are the operations that copy the image to the registries.
func observe(packed string, copies ...operationState) observed {
	o := observed{now: now, packed: "", locations: twoRegistries}
	if packed != "" {
		o.packed = image
	}
	for i := range twoRegistries {
		r := observedRegistry{}
		if i < len(copies) {
			r.copy = copies[i]
		}
		o.registries = append(o.registries, r)
	}
	return o
}

func (o observed) with(change func(*observed)) observed {
	change(&o)
	return o
}

func TestPlan(t *testing.T) {
	in := func(clusters ...observedCluster) func(*observed) {
		return func(o *observed) { o.clusters = clusters }
	}
	gone := func(ago time.Duration) func(*observed) {
		return func(o *observed) { o.deleting = now.Add(-ago) }
	}
	tried := func(times int) func(*observed) {
		return func(o *observed) { o.imageDeletion.Tries = times }
	}
	ending := func(reason string) observedCluster {
		r := &shoalv1alpha1.ModelReplica{ObjectMeta: metav1.ObjectMeta{DeletionTimestamp: new(metav1.Now())}}
		r.Status.Conditions = []metav1.Condition{{Type: shoalv1alpha1.ConditionVolumesReady, Reason: reason}}
		return observedCluster{name: "c", chosen: true, hasReplica: true, replica: r}
	}
	deleteImages := v1alpha1.ModelDistributionSpec{DeletionPolicy: v1alpha1.DeletionDelete}
	for name, tc := range map[string]struct {
		spec v1alpha1.ModelDistributionSpec
		o    observed
		want actions
	}{
		"new: packed into the first registry": {o: observe(""), want: actions{pack: 0, copyAhead: []int{1}}},
		"new: packed into the registry near the source": {
			o: observe("").with(func(o *observed) { o.sourceRegion = "south" }), want: actions{pack: 1, copyAhead: []int{0}},
		},
		"the registry fails: the next one is tried": {
			o: observe("").with(func(o *observed) { o.packing = registryFails }), want: actions{pack: 1, copyAhead: []int{0}},
		},
		"the source fails: the registry stays the same": {
			o: observe("").with(func(o *observed) { o.packing = sourceFails }), want: actions{pack: 0, copyAhead: []int{1}},
		},
		"paused before it was packed":         {spec: v1alpha1.ModelDistributionSpec{Paused: true}, o: observe(""), want: actions{pack: -1}},
		"paused after it was packed":          {spec: v1alpha1.ModelDistributionSpec{Paused: true}, o: observe("yes", succeeded), want: actions{pack: -1}},
		"refused because of a conflict":       {o: observe("").with(func(o *observed) { o.conflictsWith = "default/first" }), want: actions{pack: -1}},
		"packed: no registry was checked yet": {o: observe("yes"), want: actions{pack: -1, copy: []copyTask{{to: 0}, {to: 1}}}},
		"packed: copied to the other registry": {
			o: observe("yes", succeeded), want: actions{pack: -1, copy: []copyTask{{to: 0}, {to: 1, from: []int{0}}}},
		},
		"after a restart, the status counts until the registry is checked": {
			o:    observe("yes").with(func(o *observed) { o.registries[0].before = v1alpha1.RegistrySynced }),
			want: actions{pack: -1, copy: []copyTask{{to: 0}, {to: 1, from: []int{0}}}},
		},
		"a registry that is down does not delay a cluster of another registry": {
			o:    observe("yes", succeeded, registryFails).with(in(observedCluster{name: "c", region: "north", chosen: true})),
			want: actions{pack: -1, copy: []copyTask{{to: 0}, {to: 1, from: []int{0}}}, applyReplicas: []clusterTask{{"c", 0}}},
		},
		"lost in all registries: packed again": {o: observe("yes", imageMissing, imageMissing), want: actions{pack: 0, copy: []copyTask{{to: 0}, {to: 1}}}},
		"lost in one registry: copied from the other": {
			o: observe("yes", imageMissing, succeeded), want: actions{pack: -1, copy: []copyTask{{to: 0, from: []int{1}}, {to: 1}}},
		},
		"a cluster pulls from the registry of its region": {
			o:    observe("yes", succeeded, succeeded).with(in(observedCluster{name: "c", region: "south", chosen: true})),
			want: actions{pack: -1, copy: []copyTask{{to: 0, from: []int{1}}, {to: 1, from: []int{0}}}, applyReplicas: []clusterTask{{"c", 1}}},
		},
		"a cluster waits for the registry of its region": {
			o:    observe("yes", succeeded, running).with(in(observedCluster{name: "c", region: "south", chosen: true})),
			want: actions{pack: -1, copy: []copyTask{{to: 0}, {to: 1, from: []int{0}}}},
		},
		"a cluster without a region pulls from the first registry that has the image": {
			o:    observe("yes", running, succeeded).with(in(observedCluster{name: "c", chosen: true})),
			want: actions{pack: -1, copy: []copyTask{{to: 0, from: []int{1}}, {to: 1}}, applyReplicas: []clusterTask{{"c", 1}}},
		},
		"a replica that is up to date is not written": {
			o: observe("yes", succeeded, succeeded).with(in(observedCluster{
				name: "c", region: "north", chosen: true, hasReplica: true, upToDate: true, reference: "a.example.com/ns/m@" + image,
			})),
			want: actions{pack: -1, copy: []copyTask{{to: 0, from: []int{1}}, {to: 1, from: []int{0}}}},
		},
		"a cluster that has the replica gets the credentials for pulling": {
			o: observe("yes", succeeded, succeeded).with(in(observedCluster{
				name: "c", region: "north", chosen: true, hasReplica: true, upToDate: true, reference: "a.example.com/ns/m@" + image,
			})).with(func(o *observed) {
				o.locations = slices.Clone(o.locations)
				o.locations[0].PullSecret = "pull"
			}),
			want: actions{pack: -1, writeLogins: []clusterTask{{"c", 0}}, copy: []copyTask{{to: 0, from: []int{1}}, {to: 1, from: []int{0}}}},
		},
		"paused: existing replicas are updated, and no new ones are created": {
			spec: v1alpha1.ModelDistributionSpec{Paused: true},
			o: observe("yes", succeeded, succeeded).with(in(
				observedCluster{name: "c", region: "north", chosen: true, hasReplica: true}, observedCluster{name: "d", region: "north", chosen: true})),
			want: actions{pack: -1, applyReplicas: []clusterTask{{"c", 0}}},
		},
		"after a single failure of their registry, clusters do not switch": {
			o: observe("yes", registryFails, succeeded).with(func(o *observed) { o.registries[0].before = v1alpha1.RegistrySynced }).with(in(observedCluster{
				name: "c", chosen: true, hasReplica: true, upToDate: true, reference: "a.example.com/ns/m@" + image,
			})),
			want: actions{pack: -1, copy: []copyTask{{to: 0, from: []int{1}}, {to: 1}}},
		},
		"a cluster that is not chosen any more": {
			o:    observe("yes", succeeded, succeeded).with(in(observedCluster{name: "c", hasReplica: true}, observedCluster{name: "d"})),
			want: actions{pack: -1, removeReplicas: []string{"c"}, copy: []copyTask{{to: 0, from: []int{1}}, {to: 1, from: []int{0}}}},
		},
		"a cluster that is unreachable does not delay others": {
			o: observe("yes", succeeded, succeeded).with(in(
				observedCluster{name: "c", chosen: true, unreachable: errUnreachable}, observedCluster{name: "d", chosen: true})),
			want: actions{pack: -1, copy: []copyTask{{to: 0, from: []int{1}}, {to: 1, from: []int{0}}}, applyReplicas: []clusterTask{{"d", 0}}},
		},
		"deleted before anything was done": {o: observe("").with(gone(0)), want: actions{pack: -1, release: true}},
		"deleted: the replicas are deleted first": {
			o:    observe("yes", succeeded).with(gone(0)).with(in(observedCluster{name: "c", chosen: true, hasReplica: true})),
			want: actions{pack: -1, removeReplicas: []string{"c"}},
		},
		"deleted: a cluster is unreachable": {
			o:    observe("yes", succeeded).with(gone(time.Minute)).with(in(observedCluster{name: "c", hasReplica: true, unreachable: errUnreachable})),
			want: actions{pack: -1},
		},
		"deleted: a cluster is unreachable for too long": {
			o:    observe("yes", succeeded).with(gone(time.Hour)).with(in(observedCluster{name: "c", hasReplica: true, unreachable: errUnreachable})),
			want: actions{pack: -1, giveUp: []string{"c"}, release: true},
		},
		"deleted: Pods use it, which does not hold the object": {
			o:    observe("yes", succeeded).with(gone(0)).with(in(ending(conditions.ReasonInUse))),
			want: actions{pack: -1, removeReplicas: []string{"c"}, inUse: []string{"c"}, release: true},
		},
		"deleted: the member does not finish": {
			o:    observe("yes", succeeded).with(gone(time.Hour)).with(in(ending(conditions.ReasonDeleting))),
			want: actions{pack: -1, removeReplicas: []string{"c"}, giveUp: []string{"c"}, release: true},
		},
		"deleted: a cluster refuses for too long": {
			o:    observe("yes", succeeded).with(gone(time.Hour)).with(in(observedCluster{name: "c", hasReplica: true, err: errUnreachable})),
			want: actions{pack: -1, removeReplicas: []string{"c"}, giveUp: []string{"c"}, release: true},
		},
		"deleted long ago, while the hub was down": {
			o:    observe("yes", succeeded).with(gone(time.Hour)).with(in(observedCluster{name: "c", hasReplica: true})),
			want: actions{pack: -1, removeReplicas: []string{"c"}},
		},
		"applied again: the deleted replica makes way before the packing ends": {
			o: observe("").with(in(ending(conditions.ReasonInUse))), want: actions{pack: 0, copyAhead: []int{1}, announceSuccessor: []string{"c"}},
		},
		"applied again, but paused": {
			spec: v1alpha1.ModelDistributionSpec{Paused: true}, o: observe("").with(in(ending(conditions.ReasonInUse))), want: actions{pack: -1},
		},
		"deleted: the registry refuses": {
			spec: deleteImages, o: observe("yes", succeeded).with(gone(time.Minute)).with(tried(20)), want: actions{pack: -1, deleteImages: true},
		},
		"deleted long ago, and the registry has refused once": {
			spec: deleteImages, o: observe("yes", succeeded).with(gone(time.Hour)).with(tried(1)), want: actions{pack: -1, deleteImages: true},
		},
		"deleted: the registry refuses for too long": {
			spec: deleteImages, o: observe("yes", succeeded).with(gone(time.Hour)).with(tried(20)), want: actions{pack: -1, keepImages: true, release: true},
		},
		"deleted with the images": {
			spec: v1alpha1.ModelDistributionSpec{DeletionPolicy: v1alpha1.DeletionDelete},
			o:    observe("yes", succeeded).with(gone(0)), want: actions{pack: -1, deleteImages: true},
		},
		"deleted: the images are deleted": {
			spec: v1alpha1.ModelDistributionSpec{DeletionPolicy: v1alpha1.DeletionDelete},
			o:    observe("yes", succeeded).with(gone(0)).with(func(o *observed) { o.imagesDeleted = true }), want: actions{pack: -1, release: true},
		},
	} {
		got := plan(&tc.spec, tc.o)
		if diff := cmp.Diff(tc.want, got, cmp.AllowUnexported(actions{}, copyTask{}, clusterTask{})); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestUnsharedLocations(t *testing.T) {
	distribution := func(uid types.UID, hosts ...string) v1alpha1.ModelDistribution {
		md := v1alpha1.ModelDistribution{ObjectMeta: metav1.ObjectMeta{UID: uid}, Spec: v1alpha1.ModelDistributionSpec{ModelName: "m", ModelVersion: "v1"}}
		for _, host := range hosts {
			md.Spec.Targets.Registries = append(md.Spec.Targets.Registries, v1alpha1.RegistryTarget{Host: host})
		}
		return md
	}
	md := distribution("1", "a", "b")
	md.Status.Digest, md.DeletionTimestamp = image, new(metav1.Now())
	deleted, refused := distribution("2", "a"), distribution("2", "a")
	deleted.DeletionTimestamp = md.DeletionTimestamp
	refused.Spec.ModelSource.OSS = &v1alpha1.OSSSource{Bucket: "other"}
	for name, c := range map[string]struct {
		other v1alpha1.ModelDistribution
		want  string
	}{
		"another object uses the image in a": {distribution("2", "a", "c"), "b/m:v1"},
		"another object uses both images":    {distribution("2", "a", "b"), ""},
		"the other object is deleted, too":   {deleted, "a/m:v1 b/m:v1"},
		"the other object has other files":   {refused, "a/m:v1 b/m:v1"},
		"no other object uses them":          {distribution("2", "c"), "a/m:v1 b/m:v1"},
	} {
		var got []string
		for _, l := range unsharedLocations(&md, registries.Locations(&md.Spec), []v1alpha1.ModelDistribution{md, c.other}) {
			got = append(got, l.Reference())
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: %v, want %s", name, got, c.want)
		}
	}
}

func TestWantsCopyOperation(t *testing.T) {
	const a, b = "a.example.com/ns/m:v1", "b.example.com/ns/m:v1"
	for name, c := range map[string]struct {
		todo actions
		want string
	}{
		"copy to one registry": {actions{copy: []copyTask{{to: 1}}}, b},
		"delete the images":    {actions{deleteImages: true}, deleteOperation},
		"nothing":              {actions{}, ""},
	} {
		for _, operation := range []string{a, b, deleteOperation} {
			if got := c.todo.wantsCopyOperation(operation, twoRegistries); got != (operation == c.want) {
				t.Errorf("%s: %s is wanted: %t", name, operation, got)
			}
		}
	}
}

func TestSecondRegistryOfARegion(t *testing.T) {
	for want, first := range map[int]operationState{0: succeeded, -1: running, 1: registryFails} {
		o := observe("yes", first, succeeded)
		o.locations = []registries.Location{twoRegistries[0], twoRegistries[1]}
		o.locations[1].Region = "north"
		if got := choosePullRegistry(o, "north", registriesToPullFrom(o)); got != want {
			t.Errorf("the cluster pulls from registry %d, want %d", got, want)
		}
	}
}
