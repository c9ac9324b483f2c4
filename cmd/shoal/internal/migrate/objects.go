package migrate

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	kubejson "k8s.io/apimachinery/pkg/util/json"
	"k8s.io/client-go/dynamic"
	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/userinput"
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
)

// checks has a function for each kind that names the line of a wrong value.
var checks = map[string]func(userinput.Value) ([]byte, error){
	kindDeployment:   userinput.JSON[appsv1.Deployment],
	kindStatefulSet:  userinput.JSON[appsv1.StatefulSet],
	kindClaim:        userinput.JSON[corev1.PersistentVolumeClaim],
	kindVolume:       userinput.JSON[corev1.PersistentVolume],
	kindConfigMap:    userinput.JSON[corev1.ConfigMap],
	kindAccount:      userinput.JSON[corev1.ServiceAccount],
	kindService:      userinput.JSON[corev1.Service],
	kindDistribution: userinput.JSON[v1alpha1.ModelDistribution],
}

func versionOf(kind string) schema.GroupVersion {
	switch kind {
	case kindDeployment, kindStatefulSet:
		return appsv1.SchemeGroupVersion
	case kindDistribution:
		return v1alpha1.GroupVersion()
	}
	return corev1.SchemeGroupVersion
}

// Objects are the objects of one namespace, and the PersistentVolumes.
type Objects interface {
	// find returns the object with a name, if it exists, or all objects of the kind if name is empty.
	find(ctx context.Context, kind, name string) ([]json.RawMessage, error)
}

// findAll is Objects.find for a Go type.
func findAll[T any](ctx context.Context, objects Objects, kind, name string) ([]T, error) {
	found, err := objects.find(ctx, kind, name)
	all := make([]T, len(found))
	for i := 0; i < len(found) && err == nil; i++ {
		err = kubejson.Unmarshal(found[i], &all[i])
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", strings.TrimSpace(kind+" "+name), err)
	}
	return all, nil
}

// get returns an object, or nil if it does not exist.
func get[T any](ctx context.Context, objects Objects, kind, name string) (*T, error) {
	if name == "" {
		return nil, nil
	}
	all, err := findAll[T](ctx, objects, kind, name)
	if len(all) == 0 {
		return nil, err
	}
	return &all[0], nil
}

// InCluster returns the objects of a namespace of a cluster.
func InCluster(client dynamic.Interface, namespace string) Objects {
	return &cluster{client: client, namespace: namespace}
}

type cluster struct {
	client    dynamic.Interface
	namespace string
}

func (c *cluster) find(ctx context.Context, kind, name string) (found []json.RawMessage, err error) {
	all := c.client.Resource(versionOf(kind).WithResource(strings.ToLower(kind) + "s"))
	var resource dynamic.ResourceInterface = all
	if kind != kindVolume {
		resource = all.Namespace(c.namespace)
	}
	if name != "" {
		o, err := resource.Get(ctx, name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		raw, err := o.MarshalJSON()
		return []json.RawMessage{raw}, err
	}
	list, err := resource.List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	found = make([]json.RawMessage, len(list.Items))
	for i := 0; i < len(found) && err == nil; i++ {
		found[i], err = list.Items[i].MarshalJSON()
	}
	return found, err
}

// file has the objects of a file, by kind.
type file map[string][]namedObject

type namedObject struct {
	name, namespace string
	raw             json.RawMessage
}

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
	return f, f.checkNames()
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
	check, isRead := checks[kind]
	switch want := versionOf(kind); {
	case kind == "":
		return fmt.Errorf("line %d: the object has no kind", v.Line())
	case isRead && want == appsv1.SchemeGroupVersion && version != want.String():
		return fmt.Errorf("line %d: the %s has the apiVersion %q: only %s is known", v.Line(), kind, version, want)
	case !isRead || version != want.String(): // Knative has a Service, too
		return nil
	}
	if _, err := check(v); err != nil {
		return err
	}
	text, err := v.YAML()
	if err != nil {
		return err
	}
	raw, err := yaml.YAMLToJSON(text) // as kubectl does it: the mode 0644 is octal
	if err != nil {
		return err
	}
	var o metav1.PartialObjectMetadata
	switch err := kubejson.Unmarshal(raw, &o); {
	case err != nil:
		return err
	case o.Name == "":
		return fmt.Errorf("line %d: metadata.name is missing", v.Line())
	case namespace == "" || o.Namespace == "" || o.Namespace == namespace:
		f[kind] = append(f[kind], namedObject{name: o.Name, namespace: o.Namespace, raw: raw})
	}
	return nil
}

// checkNames refuses a file in which a name does not identify an object.
func (f file) checkNames() error {
	for kind, objects := range f {
		seen := map[string]string{}
		for _, o := range objects {
			switch namespace, twice := seen[o.name]; {
			case twice && namespace != o.namespace:
				return fmt.Errorf("the file has the %s %s in several namespaces: choose one with --namespace", kind, o.name)
			case twice:
				return fmt.Errorf("the file has the %s %s twice", kind, o.name)
			}
			seen[o.name] = o.namespace
		}
	}
	return nil
}

func (f file) find(_ context.Context, kind, name string) (found []json.RawMessage, _ error) {
	for _, o := range f[kind] {
		if name == "" || name == o.name {
			found = append(found, o.raw)
		}
	}
	return found, nil
}
