package modeluse

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// Admission is what the operator has chosen for the Pods of a namespace. With the zero value, a Pod gets only what its
// annotation says.
type Admission struct {
	// Mirrors are where Shoal reads the models of a hub that name no endpoint. The default is the hub itself.
	Mirrors map[Kind]string
	// Allows reports whether a Pod may name a model. If it is nil, no model is added, and no container stays online.
	Allows func(Model) bool
	// ChecksSignatures keeps containers from staying online unasked, because they could then load unsigned models.
	ChecksSignatures bool
	Endpoint         Endpoint
	Shared           SharedEndpoint
}

// Inject is the method Inject of the zero Admission.
func Inject(spec *corev1.PodSpec, models []Model) (warnings []string, err error) {
	return Admission{}.Inject(spec, models)
}

// Inject gives a Pod the volumes, mounts, variables and sidecars of its models. A second call changes nothing. Variables
// that a container has set stay, with a warning if that matters. After an error, the caller has to discard spec.
func (a Admission) Inject(spec *corev1.PodSpec, models []Model) (warnings []string, err error) {
	if len(models) == 0 {
		return nil, nil
	}
	models = withVariables(models)
	warnings = replaceDownloads(spec, models)
	for _, p := range programsOf(spec, models) {
		if err := a.prepare(p); err != nil {
			return nil, fmt.Errorf("the annotation %s: container %s %w", Annotation, p.Name, err)
		}
		warnings = append(warnings, p.warnings...)
	}
	for _, m := range models {
		more, err := m.inject(spec, models)
		if err != nil {
			return nil, fmt.Errorf("the annotation %s: %s: %w", Annotation, m.Address(), err)
		}
		warnings = append(warnings, more...)
	}
	return slices.Concat(warnings, checkPrograms(spec, models), connectAdapters(spec, models), a.addSidecars(spec, models)), nil
}

// prepare refuses a program that would get other files than it asks for, and keeps it online if it needs that.
func (a Admission) prepare(p *program) error {
	if err := a.checkHubs(p); err != nil {
		return err
	}
	if err := p.checkRevisions(); err != nil {
		return err
	}
	if !p.goesOffline() || !a.mayStayOnline(p) {
		return nil
	}
	switch need := p.needOfNetwork(); {
	case need.isCertain:
		p.set(offlineVariable, "0")
		p.warn("stays online, so that it can %s. To prevent that, add online=false", need.action)
	case p.losesServedName() && a.Endpoint.canServe(p.pod):
		p.set(offlineVariable, "0")
	}
	return nil
}

// mayStayOnline reports whether neither the Pod's author nor the operator wants a program to have only listed models.
func (a Admission) mayStayOnline(p *program) bool {
	if a.Allows == nil || a.ChecksSignatures || p.variable(offlineVariable) != nil {
		return false
	}
	allowsAll := func(hub Kind) bool { return a.Allows(Model{Kind: hub, Name: "*/*", Revision: "*"}) }
	return allowsAll(HuggingFace) && !slices.ContainsFunc(p.models, func(m Model) bool {
		return m.Offline || m.Kind.IsModelHub() && !allowsAll(m.Kind)
	})
}
