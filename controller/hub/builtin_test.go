package hub

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	apimeta "k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/controller-runtime/pkg/client"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/conditions"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/builtin"
)

const ownImage = builtin.Host + "/a/m:v1"

// withoutRegistries returns an object of the namespace a. Its source is an image, or a model hub if source is "".
func withoutRegistries(source string) *v1alpha1.ModelDistribution {
	md := &v1alpha1.ModelDistribution{
		ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "m-v1"},
		Spec: v1alpha1.ModelDistributionSpec{
			ModelName: "m", ModelVersion: "v1", Targets: v1alpha1.Targets{Clusters: &v1alpha1.ClusterTargets{AllClusters: true}},
		},
	}
	if source == "" {
		md.Spec.ModelSource.HuggingFace = &v1alpha1.HuggingFaceSource{Model: "o/m"}
	} else {
		md.Spec.ModelSource.Image = &v1alpha1.ImageSource{Reference: source}
	}
	registries.SetDefaultRegistry(md)
	return md
}

// synced returns what is observed of md when its only registry has the image, and the built-in one answers.
func synced(md *v1alpha1.ModelDistribution) observed {
	o := observed{now: now, packed: image, locations: registries.Locations(&md.Spec), registries: []observedRegistry{{copy: succeeded}}}
	o.builtIn = builtInUse(md)
	o.builtIn.enabled, o.builtIn.answers, o.builtIn.cluster = true, true, "hub"
	return o
}

func reading(name, reference string) observedCluster {
	r := &shoalv1alpha1.ModelReplica{Spec: shoalv1alpha1.ModelReplicaSpec{Reference: reference}}
	return observedCluster{name: name, chosen: true, hasReplica: true, upToDate: true, replica: r, reference: reference}
}

// TestRetirement: the built-in registry keeps an image until other registries have it, and all clusters read it there.
func TestRetirement(t *testing.T) {
	md := withoutRegistries("")
	md.Status.BuiltInImage, md.Spec.Targets.Registries[0].Host = ownImage, "own.example.com"
	in := func(c observedCluster) func(*observed) {
		return func(o *observed) { o.clusters = []observedCluster{c} }
	}
	for name, c := range map[string]struct {
		change func(*observed)
		want   bool
	}{
		"moved":                 {in(reading("hub", "own.example.com/a/m@"+image)), true},
		"not copied":            {func(o *observed) { o.registries[0].copy = running }, false},
		"not checked":           {func(o *observed) { o.registries[0] = observedRegistry{before: v1alpha1.RegistrySynced} }, false},
		"still read":            {in(reading("hub", builtin.Host+"/a/m@"+image)), false},
		"a cluster is away":     {in(observedCluster{name: "c", chosen: true, hasReplica: true, unreachable: errUnreachable}), false},
		"an unfinished packing": {func(o *observed) { o.packed, o.registries[0].copy = "", operationState{} }, true},
		"turned off":            {func(o *observed) { o.builtIn.enabled = false }, false},
	} {
		if got := plan(&md.Spec, synced(md).with(c.change)).retire; got != c.want {
			t.Errorf("%s: retire is %t", name, got)
		}
	}
	md.Spec.ModelSource = withoutRegistries(ownImage).Spec.ModelSource
	if plan(&md.Spec, synced(md)).retire {
		t.Error("the source of an object is deleted")
	}
}

// TestForgedStatus: no cluster is sent to the image of another namespace, whatever the status says.
func TestForgedStatus(t *testing.T) {
	for namespace, want := range map[v1alpha1.RepositoryName]int{"a": 1, "b": 0} {
		md := withoutRegistries("")
		md.Spec.Targets.Registries[0].Namespace = namespace
		o := synced(md)
		o.registries[0], o.clusters = observedRegistry{before: v1alpha1.RegistrySynced}, []observedCluster{{name: "hub", chosen: true}}
		if got := plan(&md.Spec, o).applyReplicas; len(got) != want {
			t.Errorf("the image of %s: %v", namespace, got)
		}
	}
}

func TestDeletionInBuiltIn(t *testing.T) {
	for _, c := range []struct {
		source string
		policy v1alpha1.DeletionPolicy
		stays  bool
	}{
		{"", v1alpha1.DeletionRetain, true},
		{"", v1alpha1.DeletionDelete, false},
		{"other.example.com/m:v1", v1alpha1.DeletionRetain, true},
		{ownImage, v1alpha1.DeletionRetain, true},
		{builtin.Host + "/a/other:v1", v1alpha1.DeletionRetain, true},
		{ownImage, v1alpha1.DeletionDelete, false},
	} {
		md := withoutRegistries(c.source)
		md.Spec.DeletionPolicy = c.policy
		o := synced(md).with(func(o *observed) { o.deleting = now.Add(-time.Second) })
		if retainsImage(&md.Spec, o) != c.stays || !plan(&md.Spec, o).deleteImages {
			t.Errorf("%+v: %+v", c, plan(&md.Spec, o))
		}
		if o.builtIn.enabled = false; c.policy == v1alpha1.DeletionRetain && !plan(&md.Spec, o).release {
			t.Errorf("%+v: it waits for a registry that is turned off", c)
		}
	}
}

func TestStatusOfBuiltIn(t *testing.T) {
	failing := func(name string) func(*observed) {
		c := reading(name, builtin.Host+"/a/m@"+image)
		for _, kind := range []string{shoalv1alpha1.ConditionImageReadable, shoalv1alpha1.ConditionReady} {
			c.replica.Status.Conditions = append(c.replica.Status.Conditions,
				metav1.Condition{Type: kind, Status: metav1.ConditionFalse, Reason: conditions.ReasonFailed, Message: "no such host"})
		}
		return func(o *observed) { o.clusters = []observedCluster{c} }
	}
	for name, c := range map[string]struct {
		change     func(*observed)
		kind, want string
	}{
		"another region":    {failing("far"), v1alpha1.ConditionReady, "False cluster far: " + unreachableAdvice + "no such host"},
		"the hub's cluster": {failing("hub"), v1alpha1.ConditionReady, "False cluster hub: no such host"},
		"durable":           {func(o *observed) { o.builtIn.storage.Bound = true }, v1alpha1.ConditionDurable, "True"},
		"on a node":         {func(o *observed) { o.builtIn.storage.NotDurable = "one node" }, v1alpha1.ConditionDurable, "False one node. If"},
		"a restart":         {func(o *observed) { o.builtIn.answers = false }, v1alpha1.ConditionHealthy, "True"},
		"away":              {func(o *observed) { o.builtIn.lost = true }, v1alpha1.ConditionHealthy, "False the built-in registry does not answer"},
		"its node is away": {func(o *observed) {
			o.builtIn.storage, o.builtIn.isUpload = builtin.Storage{Problem: "n1 is cordoned", NodeAway: true}, true
		}, v1alpha1.ConditionHealthy, "False the built-in registry: n1 is cordoned. You then have to upload this model again"},
		"turned off": {func(o *observed) {
			o.builtIn.enabled, o.registries[0].copy = false, operationState{Err: registries.ErrBuiltInOff}
		}, v1alpha1.ConditionSynced, "False " + ownImage + ": the built-in registry is turned off"},
	} {
		md := withoutRegistries("")
		md.Status.Registries = []v1alpha1.RegistryStatus{{Reference: ownImage, State: v1alpha1.RegistrySynced}}
		md.Status.Revision = "r"
		updateStatus(md, synced(md).with(c.change), &md.Status)
		found := apimeta.FindStatusCondition(md.Status.Conditions, c.kind)
		if got := string(found.Status) + " " + found.Message; !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

// oneObject is a cache with one ModelDistribution.
type oneObject struct {
	client.Reader
	md *v1alpha1.ModelDistribution
}

func (c oneObject) Get(_ context.Context, key client.ObjectKey, into client.Object, _ ...client.GetOption) error {
	md, ok := into.(*v1alpha1.ModelDistribution)
	if !ok || key != client.ObjectKeyFromObject(c.md) {
		return apierrors.NewNotFound(schema.GroupResource{}, key.Name)
	}
	c.md.DeepCopyInto(md)
	return nil
}

func TestUploadLogins(t *testing.T) {
	for name, c := range map[string]struct {
		source, namespace, password string
		annotated, granted          bool
	}{
		"an upload":         {ownImage, "a", "right", true, true},
		"a wrong password":  {ownImage, "a", "wrong", true, false},
		"the hash itself":   {ownImage, "a", builtin.KeyOf("right"), true, false},
		"after the upload":  {ownImage, "a", "", false, false},
		"another namespace": {ownImage, "b", "right", true, false},
		"another's image":   {builtin.Host + "/b/m:v1", "a", "right", true, false},
		"a model on a hub":  {"", "a", "right", true, false},
	} {
		md := withoutRegistries(c.source)
		if c.annotated {
			md.Annotations = map[string]string{builtin.UploadAnnotation: builtin.KeyOf("right")}
		}
		path, _ := builtin.LoginPath(builtin.UploadUser(c.namespace, md.Name))
		request, answer := httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, http.NoBody), httptest.NewRecorder()
		request.Header.Set("Authorization", "Bearer "+c.password)
		NewUploadServer(oneObject{md: md}).ServeHTTP(answer, request)
		if granted := answer.Body.String() == `{"repository":"a/m","tag":"v1"}`+"\n"; granted != c.granted || !granted && answer.Code != http.StatusForbidden {
			t.Errorf("%s: %d %s", name, answer.Code, answer.Body)
		}
	}
}
