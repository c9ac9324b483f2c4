package modeluse

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	"sigs.k8s.io/yaml"
)

// TestExamplesOfVLLM: vLLM 0.36 warns that it will remove the option --model (vllm/utils/argparse_utils.py). So the
// model comes first, and admission has to find it there.
func TestExamplesOfVLLM(t *testing.T) {
	for _, file := range []string{"vllm.yaml", "vllm-cpu.yaml"} {
		var example appsv1.Deployment
		text, err := os.ReadFile("../../../examples/" + file)
		if err = errors.Join(err, yaml.UnmarshalStrict(text, &example)); err != nil {
			t.Fatal(err)
		}
		pod := example.Spec.Template
		models := mustParse(t, pod.Annotations[Annotation])
		warnings, err := Inject(&pod.Spec, models)
		server, name := pod.Spec.Containers[0], models[0].Name
		isServed := slices.Equal(server.Args[len(server.Args)-2:], []string{ServedNameFlag, name})
		if err != nil || len(warnings) > 0 || server.Args[0] != name || !isServed || !strings.Contains(server.Image, ":v") {
			t.Errorf("%s runs %s %q: %q, %v", file, server.Image, server.Args, warnings, err)
		}
	}
}
