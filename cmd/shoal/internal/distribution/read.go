package distribution

import (
	"errors"
	"fmt"
	"io"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

// readFile returns the ModelDistributions of a file, or of stdin if file is "-". It checks all documents before the caller
// sends the first one, and sets the namespace of those that have none.
func (c *Client) readFile(stdin io.Reader, file string) ([]*unstructured.Unstructured, error) {
	documents, err := userinput.ReadYAML(file, stdin, userinput.MaxObjects)
	if err != nil {
		return nil, err
	}
	name := userinput.Name(file)
	var all []*unstructured.Unstructured
	seen := map[selection]bool{}
	for _, d := range documents {
		objects, err := c.parseObjects(d.Value)
		if err != nil {
			return nil, fmt.Errorf("%s, document %d: %w", name, d.Number, err)
		}
		for _, o := range objects {
			key := selection{o.GetNamespace(), o.GetName()}
			if seen[key] {
				return nil, fmt.Errorf("%s, document %d: %s/%s is in the file twice",
					name, d.Number, key.namespace, key.name)
			}
			seen[key] = true
		}
		all = append(all, objects...)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("%s contains no ModelDistribution", name)
	}
	return all, nil
}

// parseObjects reads one ModelDistribution, or a list of them as kubectl get writes it.
func (c *Client) parseObjects(v userinput.Value) ([]*unstructured.Unstructured, error) {
	fields, err := v.Fields()
	if err != nil {
		return nil, fmt.Errorf("not a Kubernetes object: %w", err)
	}
	version, kind := fields["apiVersion"].String(), fields["kind"].String()
	if items, ok := fields["items"]; ok && (kind == "List" || kind == "ModelDistributionList") {
		return c.parseItems(items)
	}
	if want := v1alpha1.GroupVersion().String(); version != want || kind != "ModelDistribution" {
		return nil, fmt.Errorf("it is apiVersion %q, kind %q: this command takes only %s, "+
			"kind ModelDistribution; use kubectl apply for others", version, kind, want)
	}
	o, err := c.parseDistribution(v)
	return []*unstructured.Unstructured{o}, err
}

func (c *Client) parseItems(items userinput.Value) ([]*unstructured.Unstructured, error) {
	var all []*unstructured.Unstructured
	for i, item := range items.Items() {
		objects, err := c.parseObjects(item)
		if err != nil {
			return nil, fmt.Errorf("item %d: %w", i+1, err)
		}
		all = append(all, objects...)
	}
	return all, nil
}

// parseDistribution leaves unknown fields to the API server, whose CRD may be newer.
func (c *Client) parseDistribution(v userinput.Value) (*unstructured.Unstructured, error) {
	raw, err := userinput.JSON[v1alpha1.ModelDistribution](v)
	if err != nil {
		return nil, err
	}
	o := &unstructured.Unstructured{}
	if err := o.UnmarshalJSON(raw); err != nil {
		return nil, err
	}
	if o.GetName() == "" {
		return nil, errors.New("metadata.name is missing")
	}
	delete(o.Object, "status") // the output of kubectl get has one, but only the controller writes it
	o.SetManagedFields(nil)
	switch ns := o.GetNamespace(); {
	case ns == "":
		o.SetNamespace(c.namespace)
	case c.fixed && ns != c.namespace:
		return nil, fmt.Errorf("%s is in namespace %s, but --namespace is %s", o.GetName(), ns, c.namespace)
	}
	return o, nil
}
