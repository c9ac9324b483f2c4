package packing

import (
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"fmt"
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/strategicpatch"

	"github.com/shoal-project/shoal/internal/text/userinput"
)

// PodPatch is what an operator changes in the Pods of packing Jobs, such as tolerations. It is a
// strategic merge patch of a Pod template. The zero value changes nothing.
type PodPatch struct {
	raw  []byte
	args []string // a strategic merge would replace Shoal's arguments with them
}

// ReadPodPatch reads a YAML file with the fields metadata and spec of a Pod.
func ReadPodPatch(file string) (PodPatch, error) {
	documents, err := userinput.ReadYAML(file, nil, userinput.MaxSettings)
	if err != nil {
		return PodPatch{}, err
	}
	if len(documents) != 1 {
		return PodPatch{}, fmt.Errorf("%s has %d documents: want one, with the metadata and spec of a Pod", file, len(documents))
	}
	patch, err := newPodPatch(documents[0].Value)
	if err != nil {
		return PodPatch{}, fmt.Errorf("%s, %w", file, err)
	}
	return patch, nil
}

func newPodPatch(document userinput.Value) (PodPatch, error) {
	raw, pod, err := userinput.Object[corev1.PodTemplateSpec](document, jsonv2.RejectUnknownMembers(true))
	if err != nil {
		return PodPatch{}, err
	}
	patch := PodPatch{raw: raw}
	for _, c := range pod.Spec.Containers {
		if c.Name != containerName { // a second container would keep the Job from ending
			return PodPatch{}, fmt.Errorf("container %q: the only container is called %s", c.Name, containerName)
		}
		patch.args = c.Args
	}
	return patch, patch.apply(&corev1.PodTemplateSpec{Spec: newPodSpec("", jobTask{}, JobConfig{})})
}

// digest changes with the patch. It is "" for the zero value.
func (p PodPatch) digest() digest.Digest {
	if p.raw == nil {
		return ""
	}
	return digest.FromBytes(p.raw)
}

// apply changes pod. Shoal's own labels, annotations and arguments stay.
func (p PodPatch) apply(pod *corev1.PodTemplateSpec) error {
	if p.raw == nil {
		return nil
	}
	raw, err := json.Marshal(pod)
	if err != nil {
		return err
	}
	if raw, err = strategicpatch.StrategicMergePatch(raw, p.raw, pod); err != nil {
		return fmt.Errorf("change the Pod of the packing: %w", err)
	}
	var changed corev1.PodTemplateSpec
	if err := json.Unmarshal(raw, &changed); err != nil {
		return fmt.Errorf("change the Pod of the packing: %w", err)
	}
	if len(changed.Spec.Containers) != 1 {
		return fmt.Errorf("the Pod of the packing needs its container %s: remove the empty field spec or containers", containerName)
	}
	changed.Labels = overlay(changed.Labels, pod.Labels)
	changed.Annotations = overlay(changed.Annotations, pod.Annotations)
	changed.Spec.Containers[0].Args = slices.Concat(pod.Spec.Containers[0].Args, p.args)
	*pod = changed
	return nil
}

func overlay(below, above map[string]string) map[string]string {
	all := map[string]string{}
	maps.Copy(all, below)
	maps.Copy(all, above)
	return all
}
