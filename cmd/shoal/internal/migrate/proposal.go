package migrate

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
)

const proposalText = `# A proposal: check its source. Then give the Pod this volume, and the model's reader this mount:
#   volumes: [{name: %[1]s, persistentVolumeClaim: {claimName: %[2]s, readOnly: true}}]
#   volumeMounts: [{name: %[1]s, mountPath: %[3]q, subPath: %[4]q, readOnly: true}]
%[5]s`

// propose returns ModelDistributions, and comments that say how to mount their claims. If no source is known, the
// ModelDistributions are comments, too, so that kubectl applies no guess.
func (m *migration) propose(ctx context.Context) ([]byte, error) {
	isGuess := len(m.found)+len(m.proposed) == 0
	if isGuess && len(m.advice) == 0 && !m.hasServer {
		m.guessVolumes(ctx)
	}
	if len(m.found) == 0 || m.leavesDownload {
		m.notes = append(m.notes, m.advice...)
	}
	findings := slices.Concat(m.found, m.proposed)
	if len(findings) == 0 {
		findings = []*finding{{from: origin{kind: huggingFace, name: "OWNER/NAME"}}}
	}
	err := m.mountClaims(ctx, slices.DeleteFunc(findings, func(f *finding) bool { return f.model != nil }))
	m.existing = nil
	documents, textErr := m.distributions()
	for i, text := range documents {
		model := m.models[i]
		mount := model.mount("/shoal/"+model.object.Name, "")
		for _, c := range m.containers {
			for _, v := range c.changed.VolumeMounts {
				if v.Name == model.volume {
					mount = v
				}
			}
		}
		if isGuess {
			text = []byte("# " + strings.ReplaceAll(strings.TrimSpace(string(text)), "\n", "\n# ") + "\n")
		}
		documents[i] = fmt.Appendf(nil, proposalText, model.volume, model.object.Name, mount.MountPath, mount.SubPath, text)
	}
	return Join(documents), cmp.Or(err, textErr)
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
