package migrate

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

func (m *migration) note(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(m.notes, text) {
		m.notes = append(m.notes, text)
	}
}

func (m *migration) describeChanges() {
	for _, f := range m.found {
		name := f.model.object.Name
		if f.downloader != nil {
			m.note("the read-only claim %s replaces %s", name, f.downloader)
		}
		if f.server != nil {
			m.note("%s reads its model from the claim %s, and clients keep the model's name", f.server, name)
		} else if f.downloader == nil {
			m.note("the read-only claim %s replaces the model in the volume %s. It has the files as they are now: "+
				"for other files, create a ModelDistribution with another version", name, f.at.volume)
		}
		if source := f.model.object.Spec.ModelSource.PVC; source != nil {
			m.note("the hub packs the claim %s in a Job: it needs the chart's value hub.packer=job, has to run in this cluster, "+
				"and the volume has to allow one more Pod", source.ClaimName)
		}
	}
	for _, v := range m.template.Spec.Volumes {
		if c := v.PersistentVolumeClaim; c != nil && m.volume(v.Name).Name == "" {
			m.note("the Pod does not mount the claim %s any more. "+
				"Keep it, also in a chart or in Git: it may have the only copy of its files", c.ClaimName)
		}
	}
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
		owner := m.meta.OwnerReferences[0]
		m.note("the %s %s owns this %s, and may undo the change: make it there", owner.Kind, owner.Name, m.kind)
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

// doubt notes why a container is not understood, if why is not nil. With isNeeded, the workload stays as it is.
func (m *migration) doubt(c *container, why error, isNeeded bool) {
	if why != nil {
		m.note("not understood: %s stays as it is: %s", c, why)
		m.isUncertain = m.isUncertain || isNeeded
	}
}

// require turns an error of type unclear into a doubt that keeps the workload as it is. It returns any other error.
func (m *migration) require(c *container, err error) error {
	if _, ok := errors.AsType[unclear](err); ok {
		m.doubt(c, err, true)
		return nil
	}
	return err
}
