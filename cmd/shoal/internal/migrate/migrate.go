// Package migrate implements `shoal migrate`. It finds the models that a Deployment or StatefulSet uses, and returns
// ModelDistributions for them and the workload with their claims.
//
// It only reads, and never reads a Secret. Its notes quote no command line and no value of a variable, which can hold
// passwords. What it does not understand stays as it is, and gets a note.
package migrate

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/cmd/shoal/internal/firstobject"
)

// Options are the arguments of the command.
type Options struct {
	// Workload is KIND/NAME or NAME. It may be empty if a file has only one.
	Workload string
	// Object names the ModelDistributions, and has their clusters and Secret.
	Object firstobject.Options
	// Source and Endpoint say where the model is, instead of the workload. They may be empty.
	Source, Endpoint string
	// Volume names the volume with the model. It may be empty.
	Volume string
	// Registries are HOST[/NAMESPACE] of the registries that get the models. PushSecret and PullSecret are for all of them.
	Registries             []string
	PushSecret, PullSecret string
	// PolicyGroup is the API group of the engine's policy.
	PolicyGroup string
}

// Result is what the command prints.
type Result struct {
	// Models are YAML documents for the hub's cluster.
	Models [][]byte
	// Workload are YAML documents for the workload's cluster, or for the engine if there are several clusters.
	Workload [][]byte
	// Notes say what has changed, what is left to do, and what was not understood.
	Notes []string
}

// Join returns documents as one YAML text.
func Join(documents [][]byte) []byte { return bytes.Join(documents, []byte("---\n")) }

// migration is one call of Run.
type migration struct {
	Options
	objects Objects
	*workload
	models []*model
	// existing are the ModelDistributions of claims that the workload mounts already.
	existing   []object
	registries []v1alpha1.RegistryTarget
	notes      []string
	// shoals are the claims of the workload that belong to Shoal, before or after the migration.
	shoals map[string]bool
	// replaced are the places at which containers now see a model.
	replaced []place
	// hasServer means that a container runs vLLM or SGLang.
	hasServer bool
}

// volumeName begins the names of the volumes that are added.
const volumeName = "shoal-model"

// Run migrates a workload. The Result has notes even if there is an error.
func Run(ctx context.Context, objects Objects, opts Options) (result Result, err error) {
	m := &migration{Options: opts, objects: objects, shoals: map[string]bool{}}
	if err := m.checkOptions(); err != nil {
		return result, err
	}
	if m.workload, err = findWorkload(ctx, objects, opts.Workload); err != nil {
		return result, err
	}
	m.Object.Namespace = cmp.Or(m.meta.Namespace, opts.Object.Namespace)
	if err = m.findModels(ctx); err == nil {
		err = m.render(ctx, &result)
	}
	result.Notes = m.notes
	if err != nil {
		return result, fmt.Errorf("%s %s: %w", m.kind, m.meta.Name, err)
	}
	return result, nil
}

func (m *migration) note(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(m.notes, text) {
		m.notes = append(m.notes, text)
	}
}

// findModels changes m.pod so that it mounts the claims of its models.
func (m *migration) findModels(ctx context.Context) error {
	for _, step := range []func(context.Context) error{m.findShoalClaims, m.replaceDownloads, m.replaceServedModels, m.replaceVolumes} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	m.removeUnusedVolumes()
	switch o := m.Object; {
	case len(m.models) == 0 && len(m.shoals) == 0:
		return errors.New("found no model that Shoal can read: name its volume with --volume, or its source with --source")
	case len(m.models) > 1 && o.Name+o.ModelName+m.Source != "":
		return fmt.Errorf("it has %d models: remove --name, --model-name and --source, and edit the output", len(m.models))
	}
	return nil
}

func (m *migration) render(ctx context.Context, result *Result) error {
	var err error
	if result.Models, err = m.distributions(); err != nil {
		return err
	}
	changed, err := m.changed()
	if err != nil {
		return err
	}
	documents := []object{changed}
	if len(m.Object.Clusters) > 1 {
		if documents, err = m.forFleet(ctx, changed); err != nil {
			return err
		}
	}
	for _, o := range documents {
		text, err := o.yaml()
		if err != nil {
			return err
		}
		result.Workload = append(result.Workload, text)
	}
	m.adviseOnApplying()
	return nil
}

// adviseOnApplying says what could go wrong when the user applies the output.
func (m *migration) adviseOnApplying() {
	if len(m.models) == 0 {
		return
	}
	if m.stopsFirst {
		m.note("this %s stops a Pod before it starts the next one: apply --part=model, wait until the model is Ready, "+
			"and then apply --part=workload", m.kind)
	}
	_, applied := m.meta.Annotations[corev1.LastAppliedConfigAnnotation]
	switch {
	case len(m.meta.OwnerReferences) > 0:
		m.note("the %s %s owns this %s, and may undo the change: make it there", m.meta.OwnerReferences[0].Kind, m.meta.OwnerReferences[0].Name, m.kind)
	case strings.EqualFold(m.meta.Labels["app.kubernetes.io/managed-by"], "Helm"):
		m.note("the next helm upgrade undoes the change: make it in the chart, too")
	}
	if m.meta.UID != "" && !applied && len(m.Object.Clusters) < 2 {
		m.note("kubectl apply has not created this %s, so it may leave what was removed: "+
			"use kubectl replace for --part=workload", m.kind)
	}
}

// unclear says why a part of a workload is not understood. Other errors end the migration.
type unclear string

// Error implements error.
func (u unclear) Error() string { return string(u) }

func unclearf(format string, args ...any) error { return unclear(fmt.Sprintf(format, args...)) }

// noteIfUnclear turns an error of type unclear into a note, and returns any other one.
func (m *migration) noteIfUnclear(what string, err error) error {
	if why, ok := errors.AsType[unclear](err); ok {
		m.note("not understood: %s stays as it is: %s", what, why)
		return nil
	}
	return err
}
