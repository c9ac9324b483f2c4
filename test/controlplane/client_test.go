package controlplane

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/util/jsonpath"
)

// This file reads and writes objects through a client. A start of kubectl costs 0.1 s of CPU time, so
// it is for what users type and see.

// resource returns the client for a name that kubectl knows, such as pvc.
func (s *server) resource(name, namespace string) (dynamic.ResourceInterface, error) {
	resource := schema.ParseGroupResource(name).WithVersion("")
	kind, err := s.kinds.KindFor(resource)
	if err != nil {
		meta.MaybeResetRESTMapper(s.kinds) // its CRD may be new
		if kind, err = s.kinds.KindFor(resource); err != nil {
			return nil, err
		}
	}
	mapping, err := s.kinds.RESTMapping(kind.GroupKind(), kind.Version)
	if err != nil {
		return nil, err
	}
	if mapping.Scope.Name() == meta.RESTScopeNameRoot {
		namespace = ""
	}
	return s.Resource(mapping.Resource).Namespace(namespace), nil
}

// apply does what kubectl apply --server-side --force-conflicts does.
func (s *server) apply(t *testing.T, object any) {
	t.Helper()
	raw, err := json.Marshal(object)
	succeed(t, err)
	var o unstructured.Unstructured
	succeed(t, o.UnmarshalJSON(raw))
	kind := strings.ToLower(o.GroupVersionKind().GroupKind().String())
	objects, err := s.resource(kind, cmp.Or(o.GetNamespace(), "default"))
	succeed(t, err)
	_, err = objects.Apply(within(t), o.GetName(), &o, metav1.ApplyOptions{FieldManager: "kubectl", Force: true})
	succeed(t, err)
}

// query has the arguments of kubectl get.
type query struct {
	targets           []string // KIND, or KIND/NAME
	namespace, output string
	selectors         metav1.ListOptions
	ignoreNotFound    bool
}

func parseQuery(t *testing.T, args []string) (q query) {
	t.Helper()
	flags := pflag.NewFlagSet("get", pflag.ContinueOnError)
	flags.StringVarP(&q.namespace, "namespace", "n", "default", "")
	flags.StringVarP(&q.output, "output", "o", "name", "")
	flags.StringVarP(&q.selectors.LabelSelector, "selector", "l", "", "")
	flags.StringVar(&q.selectors.FieldSelector, "field-selector", "", "")
	flags.BoolVar(&q.ignoreNotFound, "ignore-not-found", false, "")
	everywhere := flags.BoolP("all-namespaces", "A", false, "")
	succeed(t, flags.Parse(args))
	if *everywhere {
		q.namespace = ""
	}
	switch first, names := flags.Arg(0), flags.Args()[1:]; {
	case strings.Contains(first, "/"):
		q.targets = flags.Args()
	case len(names) == 0:
		q.targets = strings.Split(first, ",")
	default:
		for _, name := range names {
			q.targets = append(q.targets, first+"/"+name)
		}
	}
	return q
}

// get returns what kubectl get prints for the outputs name, which is the default, json and jsonpath.
func (s *server) get(t *testing.T, args ...string) string {
	t.Helper()
	out, err := s.tryGet(t, args...)
	if err != nil {
		t.Fatalf("get %v: %v", args, err)
	}
	return out
}

// shows waits until the result of get contains a text.
func (s *server) shows(t *testing.T, want string, args ...string) {
	t.Helper()
	await(t, func() string {
		if out, err := s.tryGet(t, args...); err != nil || !strings.Contains(out, want) {
			return fmt.Sprintf("get %v returns %q, want %q (%v)", args, out, want, err)
		}
		return ""
	})
}

func (s *server) tryGet(t *testing.T, args ...string) (string, error) {
	t.Helper()
	q := parseQuery(t, args)
	all := &unstructured.UnstructuredList{Object: map[string]any{"apiVersion": "v1", "kind": "List"}}
	for _, target := range q.targets {
		found, err := s.find(t, q, target)
		if q.ignoreNotFound && apierrors.IsNotFound(err) {
			continue
		}
		if err != nil {
			return "", err
		}
		all.Items = append(all.Items, found...)
	}
	return q.format(all)
}

func (s *server) find(t *testing.T, q query, target string) ([]unstructured.Unstructured, error) {
	kind, name, isNamed := strings.Cut(target, "/")
	objects, err := s.resource(kind, q.namespace)
	if err != nil {
		return nil, err
	}
	if isNamed {
		o, err := objects.Get(within(t), name, metav1.GetOptions{})
		if err != nil {
			return nil, err
		}
		return []unstructured.Unstructured{*o}, nil
	}
	list, err := objects.List(within(t), q.selectors)
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}

func (q query) format(all *unstructured.UnstructuredList) (string, error) {
	var out strings.Builder
	for _, o := range all.Items {
		o.SetManagedFields(nil)
		fmt.Fprintf(&out, "%s/%s\n", strings.ToLower(o.GroupVersionKind().GroupKind().String()), o.GetName())
	}
	content := all.UnstructuredContent()
	if len(q.targets) == 1 && strings.Contains(q.targets[0], "/") && len(all.Items) == 1 {
		content = all.Items[0].Object
	}
	switch format, template, _ := strings.Cut(q.output, "="); format {
	case "name":
		return out.String(), nil
	case "json":
		raw, err := json.Marshal(content)
		return string(raw), err
	case "jsonpath":
		path := jsonpath.New("output").AllowMissingKeys(true)
		if err := path.Parse(template); err != nil {
			return "", err
		}
		out.Reset()
		err := path.Execute(&out, content)
		return out.String(), err
	}
	return "", fmt.Errorf("the output %s needs kubectl", q.output)
}

func TestGetAgreesWithKubectl(t *testing.T) {
	t.Parallel()
	s := newHubServer(t)
	s.create(t, theSample(t, "one"))
	for _, command := range []string{
		"mdist,deployments,pv -A -o name",
		"mdist one --output=jsonpath={.spec.targets}{.absent}",
		"mdist/one namespace/default -o jsonpath={.items[*].metadata.uid}",
		"mdist other --ignore-not-found -o jsonpath={.metadata.name}",
		"secrets -n shoal-system -l owner=helm -o name",
		"secrets -A --field-selector=type!=helm.sh/release.v1 -o name",
	} {
		args := strings.Fields("get " + command)
		if got, want := s.get(t, args[1:]...), s.kubectl(t, args...); got != want {
			t.Errorf("%s: %q, want %q", command, got, want)
		}
	}
}
