// Package migrate implements `shoal migrate`. It finds the models that a Deployment or StatefulSet uses, and returns
// ModelDistributions for them and the workload with their claims.
//
// It rewrites only what is certain, and checks the result. Otherwise it returns a proposal and an error. It only reads, and
// never reads a Secret. Its notes quote only names and paths, because command lines and variables can hold passwords.
package migrate

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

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
	// Volume is the VOLUME or VOLUME/FOLDER with the model. It may be empty.
	Volume string
	// RemoveInit names init containers that are removed, whatever else they do.
	RemoveInit []string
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
	// Proposal is set instead of both if the workload cannot be changed with certainty. It is YAML without the workload.
	Proposal []byte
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
	containers []*container
	// found are the models that are certain. proposed are those of init containers that stay.
	found, proposed []*finding
	models          []*model
	// existing are the ModelDistributions of claims that the workload mounts already.
	existing   []*object
	registries []v1alpha1.RegistryTarget
	// advice becomes notes only with a proposal.
	notes, advice []string
	// shoals are the claims of the workload that belong to Shoal, before or after the migration.
	shoals map[string]bool
	// isUncertain means that the workload must not be changed. leavesDownload means that a known download stays.
	isUncertain, leavesDownload bool
	// hasServer means that a container runs vLLM or SGLang.
	hasServer bool
	// err is the first error that ends the migration. After it, nothing more is read or noted.
	err error
}

func (m *migration) fail(err error) { m.err = cmp.Or(m.err, err) }

// finding is a model, and how the workload gets it.
type finding struct {
	from origin
	// at is where containers see the folder part of the source. It is empty if server fetches the model by its name.
	at   place
	part string
	// downloader puts the model there, and reader names it. Each of the three may be nil.
	downloader, reader, server *container
	model                      *model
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
	m.noteAnnotation()
	if m.findModels(ctx); m.err == nil && !m.isUncertain {
		result = m.render(ctx)
	}
	if m.err == nil && m.isUncertain {
		result.Proposal = m.propose(ctx)
		m.fail(errors.New("found no model that is certain, and changed nothing: see the notes"))
	}
	if result.Notes = m.notes; m.err != nil {
		return Result{Proposal: result.Proposal, Notes: m.notes}, fmt.Errorf("%s %s: %w", m.kind, m.meta.Name, m.err)
	}
	return result, nil
}

// findModels sets m.found.
func (m *migration) findModels(ctx context.Context) {
	for _, name := range m.RemoveInit {
		if !slices.ContainsFunc(m.pod.InitContainers, func(c corev1.Container) bool { return c.Name == name }) {
			m.fail(fmt.Errorf("it has no init container %s: correct --remove-init", name))
			return
		}
	}
	m.findShoalClaims(ctx)
	m.readContainers(ctx)
	m.findDownloads()
	for _, c := range m.containers {
		if c.server != nil && !c.isRemoved {
			m.doubt(c, m.findServed(ctx, c), true)
		}
	}
	m.findVolumes(ctx)
	m.isUncertain = m.isUncertain || len(m.found)+len(m.shoals) == 0 || m.leavesDownload && !m.hasServer
}

// mountClaims changes m.pod so that it mounts the claims of some findings.
func (m *migration) mountClaims(ctx context.Context, findings []*finding) (err error) {
	for _, f := range findings {
		if f.model, err = m.addModel(ctx, f.from); err != nil {
			return err
		}
		for _, c := range m.containers {
			if c == f.server {
				m.doubt(c, c.giveClaim(f.model), true)
			} else if c.sees(f.at) && !c.keepsVolume(f.at) {
				m.mountInstead(c, f)
			}
		}
	}
	return nil
}

// render changes the workload, and returns its documents if the check passes.
func (m *migration) render(ctx context.Context) (result Result) {
	m.fail(m.mountClaims(ctx, m.found))
	printed, err := m.changed(m.withoutUnused())
	if m.fail(err); m.err != nil {
		return result
	}
	if m.check(printed.pod); m.isUncertain {
		return result
	}
	m.pod = printed.pod
	m.describeChanges()
	result.Models = m.distributions()
	documents := []*object{m.raw}
	if len(m.Object.Clusters) > 1 {
		documents = m.forFleet(ctx)
	}
	for _, o := range documents {
		result.Workload = append(result.Workload, m.manifest(o))
	}
	m.adviseOnApplying()
	m.proposeAnnotation()
	return result
}
