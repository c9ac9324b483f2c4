package migrate

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	kubejson "k8s.io/apimachinery/pkg/util/json"
	"k8s.io/client-go/dynamic"
	ctrlclient "sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

// The kinds that are read. Secrets are not among them.
const (
	kindDeployment   = "Deployment"
	kindStatefulSet  = "StatefulSet"
	kindClaim        = "PersistentVolumeClaim"
	kindVolume       = "PersistentVolume"
	kindConfigMap    = "ConfigMap"
	kindAccount      = "ServiceAccount"
	kindService      = "Service"
	kindDistribution = "ModelDistribution"
	kindAutoscaler   = "HorizontalPodAutoscaler"
	kindKEDA         = "ScaledObject"
)

// kinds has the version of each kind, and a function that names the line of a wrong value.
var kinds = map[string]struct {
	version schema.GroupVersion
	toJSON  func(userinput.Value) ([]byte, error)
}{
	kindDeployment:   {appsv1.SchemeGroupVersion, userinput.JSON[appsv1.Deployment]},
	kindStatefulSet:  {appsv1.SchemeGroupVersion, userinput.JSON[appsv1.StatefulSet]},
	kindClaim:        {corev1.SchemeGroupVersion, userinput.JSON[corev1.PersistentVolumeClaim]},
	kindVolume:       {corev1.SchemeGroupVersion, userinput.JSON[corev1.PersistentVolume]},
	kindConfigMap:    {corev1.SchemeGroupVersion, userinput.JSON[corev1.ConfigMap]},
	kindAccount:      {corev1.SchemeGroupVersion, userinput.JSON[corev1.ServiceAccount]},
	kindService:      {corev1.SchemeGroupVersion, userinput.JSON[corev1.Service]},
	kindDistribution: {v1alpha1.GroupVersion(), userinput.JSON[v1alpha1.ModelDistribution]},
	kindAutoscaler:   {autoscalingv2.SchemeGroupVersion, userinput.JSON[autoscalingv2.HorizontalPodAutoscaler]},
	kindKEDA:         {schema.GroupVersion{Group: "keda.sh", Version: "v1alpha1"}, userinput.JSON[metav1.PartialObjectMetadata]},
}

// object keeps all fields that it was read with. Go's types would add defaults, and lose those of a newer Kubernetes.
type object = unstructured.Unstructured

// Objects finds objects in one namespace, and PersistentVolumes. It returns the one with a name, if that exists, or all
// of the kind if name is empty.
type Objects func(ctx context.Context, kind, name string) ([]object, error)

// decode converts through JSON, whose errors name the field.
func decode[T any](o *object, to *T) error {
	raw, err := o.MarshalJSON()
	return cmp.Or(err, kubejson.Unmarshal(raw, to))
}

// findAll calls m.objects for a Go type. The user need not have the right to read the kinds that only add detail.
func findAll[T any](ctx context.Context, m *migration, kind, name string) []T {
	if m.err != nil {
		return nil
	}
	found, err := m.objects(ctx, kind, name)
	all := make([]T, len(found))
	for i := range found {
		err = cmp.Or(err, decode(&found[i], &all[i]))
	}
	isDetail := kind == kindVolume || kind == kindDistribution || kind == kindKEDA // a ScaledObject also has an HPA
	if err != nil && (!isDetail || !apierrors.IsForbidden(err)) {
		m.fail(fmt.Errorf("read %s: %w", strings.TrimSpace(kind+" "+name), err))
	}
	return all
}

// get returns an object, or nil if it does not exist.
func get[T any](ctx context.Context, m *migration, kind, name string) *T {
	if name != "" {
		if all := findAll[T](ctx, m, kind, name); len(all) > 0 {
			return &all[0]
		}
	}
	return nil
}

// InCluster returns the objects of a namespace of a cluster.
func InCluster(client dynamic.Interface, namespace string) Objects {
	return func(ctx context.Context, kind, name string) ([]object, error) {
		all := client.Resource(kinds[kind].version.WithResource(strings.ToLower(kind) + "s"))
		var resource dynamic.ResourceInterface = all
		if kind != kindVolume {
			resource = all.Namespace(namespace)
		}
		if name == "" {
			list, err := resource.List(ctx, metav1.ListOptions{})
			return cmp.Or(list, &unstructured.UnstructuredList{}).Items, ctrlclient.IgnoreNotFound(err)
		}
		one, err := resource.Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return nil, ctrlclient.IgnoreNotFound(err)
		}
		return []object{*one}, nil
	}
}

// reference names an object in the workload's namespace.
type reference struct{ kind, name string }

// file has the objects of a file.
type file map[reference]*object

// InFile returns the objects of a file, or of stdin if name is "-". If namespace is not empty, it leaves out the objects
// that name another one.
func InFile(name string, stdin io.Reader, namespace string) (Objects, error) {
	documents, err := userinput.ReadYAML(name, stdin, userinput.MaxObjects)
	if err != nil {
		return nil, err
	}
	f := file{}
	for _, d := range documents {
		if err := f.add(d.Value, namespace); err != nil {
			return nil, fmt.Errorf("%s, document %d: %w", userinput.Name(name), d.Number, err)
		}
	}
	return f.find, nil
}

func (f file) add(v userinput.Value, namespace string) error {
	fields, err := v.Fields()
	if err != nil {
		return fmt.Errorf("not a Kubernetes object: %w", err)
	}
	kind, version := fields["kind"].String(), fields["apiVersion"].String()
	if items, ok := fields["items"]; ok && strings.HasSuffix(kind, "List") {
		for _, item := range items.Items() {
			if err := f.add(item, namespace); err != nil {
				return err
			}
		}
		return nil
	}
	known, isRead := kinds[kind]
	switch group, _, _ := strings.Cut(version, "/"); {
	case kind == "":
		return fmt.Errorf("line %d: the object has no kind", v.Line())
	case known.version.Group == appsv1.GroupName && version != known.version.String():
		return fmt.Errorf("line %d: the %s has the apiVersion %q: only %s is known", v.Line(), kind, version, known.version)
	case !isRead || version != known.version.String() && group != autoscalingv2.GroupName: // Knative has a Service, too
		return nil
	}
	o := new(object)
	raw, err := known.toJSON(v)
	if err := cmp.Or(err, kubejson.Unmarshal(raw, &o.Object)); err != nil {
		return err
	}
	switch other := f[reference{kind, o.GetName()}]; {
	case o.GetName() == "":
		return fmt.Errorf("line %d: metadata.name is missing", v.Line())
	case namespace != "" && cmp.Or(o.GetNamespace(), namespace) != namespace:
	case other != nil && other.GetNamespace() != o.GetNamespace():
		return fmt.Errorf("the file has the %s %s in several namespaces: choose one with --namespace", kind, o.GetName())
	case other != nil:
		return fmt.Errorf("the file has the %s %s twice", kind, o.GetName())
	default:
		f[reference{kind, o.GetName()}] = o
	}
	return nil
}

func (f file) find(_ context.Context, kind, name string) (found []object, _ error) {
	for r, o := range f {
		if r.kind == kind && (name == "" || r.name == name) {
			found = append(found, *o.DeepCopy())
		}
	}
	slices.SortFunc(found, func(a, b object) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return found, nil
}

// remove removes fields below a path, and the field there if it is empty then. "a/" stands for all that begin with it.
func remove(o *object, names string, path ...string) {
	field, _, _ := unstructured.NestedFieldNoCopy(o.Object, path...)
	fields, _ := field.(map[string]any)
	for key := range fields {
		if prefix, _, _ := strings.Cut(key, "/"); oneOf(key, names) || oneOf(prefix+"/", names) {
			if delete(fields, key); len(fields) == 0 {
				unstructured.RemoveNestedField(o.Object, path...)
			}
		}
	}
}

// manifest returns an object as YAML, without what a cluster has added to it.
func (m *migration) manifest(o *object) []byte {
	delete(o.Object, "status")
	remove(o, "uid resourceVersion generation creationTimestamp managedFields selfLink", "metadata")
	remove(o, corev1.LastAppliedConfigAnnotation+" deployment.kubernetes.io/revision", "metadata", "annotations")
	text, err := yaml.Marshal(o.Object)
	m.fail(err)
	return text
}
