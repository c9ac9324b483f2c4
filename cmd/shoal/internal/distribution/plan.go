package distribution

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/kubernetes"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/text/words"
)

// PlanOptions are the options of Plan.
type PlanOptions struct {
	File  string    // with ModelDistributions; "-" is Stdin
	Stdin io.Reader // for File "-"
	Out   io.Writer
	Force bool              // plan for an apply with ApplyOptions.Force
	Reach map[string]string // address overrides for registries and sources: HOST[:PORT] to http(s)://HOST[:PORT]
	JSON  bool
	// ShoalNamespace has the hub's controller. Default: shoal-system.
	ShoalNamespace string
	// HubRegion replaces the region of that controller.
	HubRegion string
}

// Plan prints what applying the ModelDistributions of a file would transfer, and whether it fits. It changes nothing. It
// returns an error if there is a problem that would keep one of them from becoming Ready.
func (c *Client) Plan(ctx context.Context, opts PlanOptions) error {
	objects, err := c.readFile(opts.Stdin, opts.File)
	if err != nil {
		return err
	}
	reader, err := client.New(c.config, client.Options{Scheme: clientgoscheme.Scheme})
	if err != nil {
		return readable(err)
	}
	kube, err := kubernetes.NewForConfig(c.config)
	if err != nil {
		return readable(err)
	}
	p := &planner{Client: c, reader: reader, force: opts.Force, reach: opts.Reach, hub: readHub(ctx, kube, opts)}
	plans := []*estimate{}
	var errs []error
	for _, object := range objects {
		e, err := p.plan(ctx, object)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("modeldistribution %s/%s: %w", object.GetNamespace(), object.GetName(), err))
			continue
		}
		if n := len(e.Problems); n > 0 {
			errs = append(errs, fmt.Errorf("modeldistribution %s/%s: %s", e.Namespace, e.Name, words.Count(n, "problem", "problems")))
		}
		if !opts.JSON {
			if len(plans) > 0 {
				fmt.Fprintln(opts.Out, "\n---")
			}
			if _, err := io.WriteString(opts.Out, e.page()); err != nil {
				return err
			}
		}
		plans = append(plans, e)
	}
	if opts.JSON {
		errs = append(errs, json.NewEncoder(opts.Out).Encode(map[string]any{"plans": plans}))
	}
	return errors.Join(errs...)
}

// planner collects what an estimate needs.
type planner struct {
	*Client
	reader client.Reader // of Secrets and nodes
	force  bool
	reach  map[string]string
	hub    hubFacts
}

// plan estimates what applying o would do.
func (p *planner) plan(ctx context.Context, o *unstructured.Unstructured) (*estimate, error) {
	result, after, notes, err := p.dryRun(ctx, o)
	if err != nil {
		return nil, err
	}
	md, err := decode(after)
	if err != nil {
		return nil, err
	}
	all, more, err := p.visible(ctx, md.Namespace)
	if err != nil {
		return nil, err
	}
	registries.SetDefaultRegistry(md)
	survey := registries.TakeSurvey(ctx, registries.SurveyConfig{
		OpenSource: sources.Opener{Reach: p.reach}.Open, Secrets: p.reader, Reach: p.reach,
		Order: registries.BordersOf(&md.Spec, p.hub.region).PackOrder(),
	}, md, all)
	e := newEstimate(md, survey, p.nodes(ctx, md.Spec.Targets.Clusters))
	e.addTraffic(md, survey, p.hub)
	e.Result = result
	for _, n := range slices.Concat(deprecatedFields(o), notes, more) {
		e.note("%s", n)
	}
	return e, nil
}

// dryRun lets the API server check o, and returns what o would become. Without the permission for that, it returns o and a
// note.
func (p *planner) dryRun(ctx context.Context, o *unstructured.Unstructured) (result string, after *unstructured.Unstructured, notes []string, err error) {
	before, after, err := p.send(ctx, o, p.force, true)
	switch {
	case apierrors.IsForbidden(err):
		return "", o, []string{"the API server has not checked the file: " + readable(err).Error()}, nil
	case err != nil:
		return "", nil, nil, readable(err)
	}
	return compare(before, after), after, nil, nil
}

// visible returns the ModelDistributions that the user can see: those of all namespaces, or only those of the given
// namespace if listing all is forbidden. Earlier versions of a model are among them.
func (p *planner) visible(ctx context.Context, namespace string) (all []v1alpha1.ModelDistribution, notes []string, err error) {
	for _, ns := range []string{"", namespace} {
		found, err := p.distributions.Namespace(ns).List(ctx, selection{}.options())
		if apierrors.IsForbidden(err) {
			notes = append(notes, "less may be sent than shown here: earlier versions of the model in other namespaces could save more, but you may not list them: "+readable(err).Error())
			continue
		}
		if err != nil {
			return nil, nil, readable(err)
		}
		for i := range found.Items {
			d, err := decode(&found.Items[i])
			if err != nil {
				return nil, nil, err
			}
			all = append(all, *d)
		}
		break
	}
	return all, notes, nil
}

// nodes returns the nodes of the kubeconfig's cluster that match the preloadConfig.
func (p *planner) nodes(ctx context.Context, t *v1alpha1.ClusterTargets) matchingNodes {
	if t == nil || t.PreloadConfig == nil {
		return matchingNodes{}
	}
	labels := client.MatchingLabels{}
	for key, value := range t.PreloadConfig.NodeSelector {
		labels[key] = string(value)
	}
	var list corev1.NodeList
	if err := p.reader.List(ctx, &list, labels); err != nil {
		return matchingNodes{err: readable(err)}
	}
	var found matchingNodes
	for i := range list.Items {
		allocatable := list.Items[i].Status.Allocatable
		found.nodes = append(found.nodes, nodeEstimate{
			Name: list.Items[i].Name, DiskBytes: bytesOf(allocatable.StorageEphemeral()), MemoryBytes: bytesOf(allocatable.Memory()),
		})
	}
	return found
}

func bytesOf(q *resource.Quantity) int64 { return max(q.Value(), 0) }
