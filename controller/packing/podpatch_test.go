package packing

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/shoal-project/shoal/internal/text/userinput"
)

const testPatch = `
metadata:
  labels: {team: ml, shoal.dev/pack: another}
spec:
  tolerations: [{key: gpu, operator: Exists}]
  securityContext: {runAsUser: null}
  volumes: [{name: extra, emptyDir: {}}]
  containers:
  - name: pack
    args: [--verbose]
    env: [{name: A, value: b}]
    resources: {limits: {cpu: 2}}
`

func readPatch(t *testing.T, text string) (PodPatch, error) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "pod.yaml")
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return ReadPodPatch(file)
}

// TestPodPatch: a patch adds and removes what it names, and cannot remove what the hub needs.
func TestPodPatch(t *testing.T) {
	patch, err := readPatch(t, testPatch)
	if err != nil {
		t.Fatal(err)
	}
	md := testDistribution()
	cfg := JobConfig{
		Env:       []corev1.EnvVar{{Name: "HTTPS_PROXY", Value: "http://proxy.test"}},
		Resources: corev1.ResourceRequirements{Limits: corev1.ResourceList{"memory": resource.MustParse("1Gi")}},
	}
	got := newJob(md, newJobTask(md, 0, nil), cfg).Spec.Template
	want := got.DeepCopy()
	if err := patch.apply(&got); err != nil {
		t.Fatal(err)
	}
	want.Labels["team"] = "ml"
	want.Spec.Tolerations = []corev1.Toleration{{Key: "gpu", Operator: corev1.TolerationOpExists}}
	want.Spec.SecurityContext.RunAsUser = nil
	extra := corev1.Volume{Name: "extra", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}
	want.Spec.Volumes = slices.Insert(want.Spec.Volumes, 0, extra)
	c := &want.Spec.Containers[0]
	c.Args = append(c.Args, "--verbose")
	c.Env = slices.Insert(c.Env, 0, corev1.EnvVar{Name: "A", Value: "b"})
	c.Resources.Limits["cpu"] = resource.MustParse("2")
	if diff := cmp.Diff(*want, got); diff != "" {
		t.Error(diff)
	}
}

func TestWrongPodPatch(t *testing.T) {
	for text, want := range map[string]string{
		"":                                    "has 0 documents",
		"spec: {toleration: []}":              "toleration",
		"spec: {containers: [{name: proxy}]}": "the only container is called pack",
		"spec: {containers: null}":            "needs its container pack",
		"spec:\n  volumes:\n  -\n":            "line 3: item 1 is empty",
	} {
		if _, err := readPatch(t, text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

// FuzzPodPatch: a patch that is accepted leaves the Job its label and its command.
func FuzzPodPatch(f *testing.F) {
	f.Add(testPatch)
	f.Add("metadata: null")
	f.Fuzz(func(t *testing.T, text string) {
		documents, err := userinput.ParseYAML([]byte(text))
		if err != nil || len(documents) != 1 {
			return
		}
		patch, err := newPodPatch(documents[0].Value)
		if err != nil {
			return
		}
		md := testDistribution()
		pod := newJob(md, newJobTask(md, 0, nil), JobConfig{}).Spec.Template
		if err := patch.apply(&pod); err != nil {
			t.Fatal(err)
		}
		if pod.Labels[JobLabel] != string(md.UID) || pod.Spec.Containers[0].Args[0] != "pack-job" {
			t.Errorf("labels %v, arguments %v", pod.Labels, pod.Spec.Containers[0].Args)
		}
	})
}
