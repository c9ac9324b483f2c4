package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/cmd/shoal/internal/distribution"
	"github.com/shoal-project/shoal/cmd/shoal/internal/firstobject"
)

// model is a ModelDistribution that is printed.
type model struct {
	// from is the source as the workload tells it. volume is the name of its volume in the changed workload.
	from   origin
	volume string
	object *v1alpha1.ModelDistribution
}

// addModel returns the model of a source, and gives the Pod a volume for it.
func (m *migration) addModel(ctx context.Context, from origin) (*model, error) {
	if i := slices.IndexFunc(m.models, func(known *model) bool { return reflect.DeepEqual(known.from, from) }); i >= 0 {
		return m.models[i], nil
	} else if len(m.models) > 0 && m.Object.Name+m.Object.ModelName+m.Source != "" {
		return nil, errors.New("it has several models: remove --name, --model-name and --source, and edit the output")
	}
	md, err := m.newObject(ctx, m.withOptions(from))
	if err != nil {
		return nil, err
	}
	added := &model{from: from, object: md, volume: volumeName}
	for n := 2; m.volume(added.volume).Name != ""; n++ {
		added.volume = fmt.Sprint(volumeName, "-", n)
	}
	m.pod.Volumes = append(m.pod.Volumes, corev1.Volume{Name: added.volume, VolumeSource: corev1.VolumeSource{
		PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: md.Name, ReadOnly: true},
	}})
	m.models, m.shoals[md.Name] = append(m.models, added), true
	return added, nil
}

// maxModels limits the models of a workload.
const maxModels = 32

func (m *migration) newObject(ctx context.Context, from origin) (*v1alpha1.ModelDistribution, error) {
	if len(m.models) == maxModels {
		return nil, fmt.Errorf("it has more than %d models", maxModels)
	}
	source, err := from.source()
	if err != nil {
		return nil, err
	}
	name := from.modelName()
	md, err := firstobject.ForSource(source, name, m.Object)
	if err == nil && m.shoals[md.Name] && m.Object.Name+m.Object.ModelName == "" {
		md, err = firstobject.ForSource(source, fmt.Sprintf("%.40s-%d", name, len(m.shoals)+1), m.Object)
	}
	if err != nil {
		return nil, err
	}
	if preload := md.Spec.Targets.Clusters.PreloadConfig; preload != nil && len(m.pod.NodeSelector) > 0 {
		preload.NodeSelector = map[string]v1alpha1.LabelValue{}
		for key, value := range m.pod.NodeSelector {
			preload.NodeSelector[key] = v1alpha1.LabelValue(value)
		}
	}
	// Another source in its place could cost an upload its only copy.
	old := get[v1alpha1.ModelDistribution](ctx, m, kindDistribution, md.Name)
	if old != nil && !equality.Semantic.DeepDerivative(source, old.Spec.ModelSource) {
		return nil, fmt.Errorf("the ModelDistribution %s exists with another source: give another --name or --version", md.Name)
	}
	other := get[corev1.PersistentVolumeClaim](ctx, m, kindClaim, md.Name)
	isMounted := slices.ContainsFunc(m.template.Spec.Volumes, func(v corev1.Volume) bool { return m.claimOf(v.Name) == md.Name })
	if other != nil && !isShoals(other) || isMounted {
		return nil, fmt.Errorf("the claim %s exists, and Shoal needs that name: give another --name or --version", md.Name)
	}
	return md, nil
}

// distributions returns the ModelDistributions as YAML.
func (m *migration) distributions() (documents [][]byte) {
	for _, model := range m.models {
		m.extendTargets(&model.object.Spec.Targets)
		text, err := distribution.Manifest(model.object)
		m.fail(err)
		documents = append(documents, text)
	}
	for _, o := range m.existing {
		var md v1alpha1.ModelDistribution
		m.fail(decode(o, &md))
		m.extendTargets(&md.Spec.Targets)
		targets, err := runtime.DefaultUnstructuredConverter.ToUnstructured(&md.Spec.Targets)
		m.fail(cmp.Or(err, unstructured.SetNestedMap(o.Object, targets, "spec", "targets")))
		o.SetFinalizers(nil)
		documents = append(documents, m.manifest(o))
	}
	return documents
}

// extendTargets adds the registries and clusters of the options. It takes none away.
func (m *migration) extendTargets(t *v1alpha1.Targets) {
	for _, r := range m.registries {
		if !slices.ContainsFunc(t.Registries, func(has v1alpha1.RegistryTarget) bool { return has.Host == r.Host && has.Namespace == r.Namespace }) {
			t.Registries = append(t.Registries, r)
		}
	}
	if len(t.Registries) == 0 && len(m.Object.Clusters) > 1 {
		m.note("only clusters that use the mirrors of the hub's cluster reach the built-in registry: for others, give --registry")
	}
	switch c := t.Clusters; {
	case len(m.Object.Clusters) == 0 || c != nil && c.AllClusters:
	case c == nil || c.Selector != nil:
		m.note("check that spec.targets.clusters of the ModelDistribution selects all clusters of the workload")
	default:
		for _, name := range m.Object.Clusters {
			if !slices.Contains(c.Names, v1alpha1.ClusterName(name)) {
				c.Names = append(c.Names, v1alpha1.ClusterName(name))
			}
		}
	}
}
