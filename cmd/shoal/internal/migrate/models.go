package migrate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/cmd/shoal/internal/firstobject"
	"github.com/shoal-project/shoal/controller/distribution"
)

// model is a model that the workload uses.
type model struct {
	source v1alpha1.ModelSource
	// hubName is set if containers expect the model in a cache of Hugging Face.
	hubName string
	// volume is the name of its volume in the changed workload.
	volume string
	object *v1alpha1.ModelDistribution
}

// addModel returns the model of a source, and gives the Pod a volume for it. It returns an error of type unclear if the
// source cannot be used.
func (m *migration) addModel(ctx context.Context, from origin, hubName string) (*model, error) {
	source, err := from.source()
	if err != nil {
		return nil, err
	}
	for _, known := range m.models {
		if reflect.DeepEqual(known.source, source) && known.hubName == hubName {
			return known, nil
		}
	}
	md, err := m.newObject(ctx, source, from.modelName())
	if err != nil {
		return nil, err
	}
	md.Spec.Targets.Clusters.HuggingFaceName = v1alpha1.HuggingFaceName(hubName)
	added := &model{source: source, hubName: hubName, object: md, volume: volumeName}
	for n := 2; m.volume(added.volume) != nil; n++ {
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

func (m *migration) newObject(ctx context.Context, source v1alpha1.ModelSource, name string) (*v1alpha1.ModelDistribution, error) {
	if len(m.models) == maxModels {
		return nil, fmt.Errorf("it has more than %d models", maxModels)
	}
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
	other, err := get[corev1.PersistentVolumeClaim](ctx, m.objects, kindClaim, md.Name)
	isMounted := slices.ContainsFunc(m.template.Spec.Volumes, func(v corev1.Volume) bool { return m.claimOf(v.Name) == md.Name })
	if other != nil && !isShoals(other) || isMounted {
		return nil, fmt.Errorf("the claim %s exists, and Shoal needs that name: give another --name or --version", md.Name)
	}
	return md, err
}

// distributions returns the ModelDistributions as YAML.
func (m *migration) distributions() (documents [][]byte, err error) {
	for _, model := range m.models {
		m.extendTargets(&model.object.Spec.Targets)
		text, err := distribution.Manifest(model.object)
		if err != nil {
			return nil, err
		}
		documents = append(documents, text)
	}
	for _, o := range m.existing {
		if err := errors.Join(o.removeState(), o.edit(removing("finalizers"), "metadata"), o.edit(m.editTargets, "spec")); err != nil {
			return nil, err
		}
		text, err := o.yaml()
		if err != nil {
			return nil, err
		}
		documents = append(documents, text)
	}
	return documents, nil
}

func (m *migration) editTargets(spec object) error {
	var targets v1alpha1.Targets
	if err := json.Unmarshal(spec["targets"], &targets); err != nil {
		return fmt.Errorf("spec.targets of a ModelDistribution: %w", err)
	}
	m.extendTargets(&targets)
	return set(spec, "targets", targets)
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
