package podview

import (
	"reflect"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

func TestTrim(t *testing.T) {
	const claim = "{persistentVolumeClaim: {claimName: m}}"
	for name, c := range map[string]struct {
		metadata, volume, phase string
		rules, env              bool
	}{
		"a stranger":            {volume: "{emptyDir: {}}", phase: "Pending"},
		"starts with a claim":   {volume: claim, phase: "Pending", rules: true},
		"runs with a claim":     {volume: claim, phase: "Running"},
		"requires its model":    {metadata: "labels: {shoal.dev/schedule: required}", phase: "Running", rules: true},
		"has ended":             {metadata: "labels: {shoal.dev/schedule: required}", volume: claim, phase: "Failed"},
		"an ended keeper":       {metadata: "labels: {app.kubernetes.io/component: placeholder}", phase: "Failed", rules: true},
		"missed its admission":  {metadata: "annotations: {shoal.dev/use: 'hf://o/m'}", phase: "Running", rules: true},
		"names a compile cache": {metadata: "annotations: {shoal.dev/cache: c}", phase: "Running", rules: true, env: true},
	} {
		t.Run(name, func(t *testing.T) {
			var p corev1.Pod
			text := "{metadata: {" + c.metadata + "}, status: {phase: " + c.phase + "}, spec: {volumes: [" + c.volume + "], " +
				"nodeName: a, nodeSelector: {a: b}, containers: [{env: [{name: A}], resources: {requests: {cpu: 2}}}]}}"
			if err := yaml.UnmarshalStrict([]byte(text), &p); err != nil {
				t.Fatal(err)
			}
			_, _ = Trim(&p)
			if rules, env := p.Spec.NodeSelector != nil, p.Spec.Containers[0].Env != nil; rules != c.rules || env != c.env {
				t.Errorf("has its rules: %t, its variables: %t", rules, env)
			}
			if p.Spec.NodeName != "a" || new(Requests(&p)).Cpu().Value() != 2 || (c.volume == claim) != (len(p.Spec.Volumes) == 1) {
				t.Errorf("wrong node, requests or volumes: %+v", p.Spec)
			}
			if again, _ := Trim(p.DeepCopy()); !reflect.DeepEqual(again, &p) { // an informer may do that
				t.Errorf("a second call changes it to %+v", again)
			}
		})
	}
}
