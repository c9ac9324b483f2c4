package migrate

import (
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

func (m *migration) note(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); m.err == nil && !slices.Contains(m.notes, text) {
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

// doubt notes why a container is not understood, if why is not nil. With isNeeded, the workload stays as it is.
func (m *migration) doubt(c *container, why error, isNeeded bool) {
	if why != nil {
		m.note("not understood: %s stays as it is: %s", c, why)
		m.isUncertain = m.isUncertain || isNeeded
	}
}

const proposalText = `# A proposal: check its source. Then give the Pod this volume, and the model's reader this mount:
#   volumes: [{name: %[1]s, persistentVolumeClaim: {claimName: %[2]s, readOnly: true}}]
#   volumeMounts: [{name: %[1]s, mountPath: %[3]q, subPath: %[4]q, readOnly: true}]
%[5]s`

// propose returns ModelDistributions, and comments that say how to mount their claims. If no source is known, the
// ModelDistributions are comments, too, so that kubectl applies no guess.
func (m *migration) propose(ctx context.Context) []byte {
	isGuess := len(m.found)+len(m.proposed) == 0
	if isGuess && len(m.advice) == 0 && !m.hasServer {
		m.guessVolumes(ctx)
	} else if len(m.found) == 0 || m.leavesDownload {
		m.notes = append(m.notes, m.advice...)
	}
	findings := slices.Concat(m.found, m.proposed)
	if len(findings) == 0 {
		findings = []*finding{{from: origin{kind: huggingFace, name: "OWNER/NAME"}}}
	}
	m.fail(m.mountClaims(ctx, slices.DeleteFunc(findings, func(f *finding) bool { return f.model != nil })))
	documents := m.distributions()[:len(m.models)]
	for i, model := range m.models {
		mount, text := model.mount("/shoal/"+model.object.Name, ""), string(documents[i])
		for _, c := range m.containers {
			if j := slices.IndexFunc(c.changed.VolumeMounts, func(v corev1.VolumeMount) bool { return v.Name == model.volume }); j >= 0 {
				mount = c.changed.VolumeMounts[j]
			}
		}
		if isGuess {
			text = "# " + strings.ReplaceAll(strings.TrimSpace(text), "\n", "\n# ") + "\n"
		}
		documents[i] = fmt.Appendf(nil, proposalText, model.volume, model.object.Name, mount.MountPath, mount.SubPath, text)
	}
	return Join(documents)
}

// guessVolumes takes each volume that outlives the Pod for a model.
func (m *migration) guessVolumes(ctx context.Context) {
	m.note("no argument of a container names a model in a volume")
	for _, c := range m.containers[len(m.pod.InitContainers):] {
		for _, v := range c.VolumeMounts {
			if volume := m.volume(v.Name); m.claimOf(v.Name) == "" && volume.CSI == nil && volume.FlexVolume == nil {
				continue
			}
			err := m.findPath(ctx, c, v.MountPath)
			if m.doubt(c, err, true); err == nil {
				m.note("if the volume %s has only a model, and nothing writes to it, give --volume=%[1]s", v.Name)
			}
		}
	}
}
