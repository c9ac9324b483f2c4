package modeluse

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestChoiceIsPartOfTheName(t *testing.T) {
	claimOf := func(annotation, weights string) string {
		t.Helper()
		var pod corev1.Pod
		pod.Annotations = map[string]string{Annotation: annotation}
		var claims []string
		for _, weights := range []string{weights, OneCopy, AllCopies} { // the later ones admit a copy of the Pod
			RecordWeights(&pod, weights)
			models, err := OfPod(pod.Annotations)
			if _, errInject := Inject(&pod.Spec, models); err != nil || errInject != nil {
				t.Fatal(err, errInject)
			}
			claims = append(claims, models[0].ClaimName())
		}
		if len(pod.Spec.Volumes) == 0 || claims[1] != claims[0] || claims[2] != claims[0] {
			t.Errorf("%s: copies of the Pod have %q", annotation, claims)
		}
		return claims[0]
	}
	type entry struct{ annotation, weights string }
	for claim, same := range map[string][]entry{
		"use-qwen3-8b-70f6ff62bfdfa27e": { // as in release 0.3.0
			{"hf://Qwen/Qwen3-8B", ""}, {"hf://Qwen/Qwen3-8B weights=all", OneCopy}, {"hf://Qwen/Qwen3-8B online=true", AllCopies},
		},
		"use-qwen3-8b-c054a8f0c548d26a": {
			{"hf://Qwen/Qwen3-8B", OneCopy}, {"hf://Qwen/Qwen3-8B weights=One", AllCopies},
		},
		"use-b-7c78db7416e11216": {
			{"hf://a/b:Q4_K_M@v1", ""}, {"hf://a/b@v1:q4_k_m", ""}, {"hf://a/b@v1 quantization=Q4_K_M", ""},
		},
		"use-a-ecd8fe66874a11a9": {{"oci://r.example/a:v1", ""}, {"oci://r.example/a:v1", OneCopy}},
	} {
		for _, e := range same {
			if got := claimOf(e.annotation, e.weights); got != claim {
				t.Errorf("%+v has the claim %s, want %s", e, got, claim)
			}
		}
	}
}
