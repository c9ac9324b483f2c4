package controlplane

import (
	"io"
	"net/http"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/ports"
	"github.com/shoal-project/shoal/internal/testkit/probe"
)

// TestSourceBytesAreCounted: a bucket and an image count once each, whoever packs them. Copies to further registries do not.
func TestSourceBytesAreCounted(t *testing.T) {
	t.Parallel()
	for name, inJobs := range map[string]bool{"controller": false, "Jobs": true} {
		t.Run(name, func(t *testing.T) {
			const size, other = 4 << 20, "other.example.com"
			s := newJobSurroundings(t)
			s.addRegistry(other, nil, nil)
			s.put(folder, modelFiles(1, size/4))
			k, admin := newKubelet(s), "127.0.0.1:"+ports.Port(t)
			flags := []string{"--admin", admin}
			if inJobs {
				flags = append(flags, k.inJobs...)
			}
			s.start(flags...)
			pack := func(md *v1alpha1.ModelDistribution, copies int) {
				t.Helper()
				if s.server.create(t, md); inJobs {
					k.run(k.job())
				}
				s.server.until(t, md.Name, "Synced", isTrue(v1alpha1.ConditionSynced))
				if got := metricAt(t, admin, "shoal_source_read_bytes_total"); int(got)/size != copies {
					t.Errorf("%.0f bytes are counted, want %d times %d", got, copies, size)
				}
			}
			pack(theSample(t, "bucket"), 1)
			pack(theSample(t, "image", func(md *v1alpha1.ModelDistribution) {
				source := &v1alpha1.ImageSource{Reference: hangzhou + "/qwen/qwen3-8b:v1", Secret: md.Spec.Targets.Registries[0].Secret}
				md.Spec.ModelName, md.Spec.ModelSource = "copied", v1alpha1.ModelSource{Image: source}
				md.Spec.Targets.Registries = []v1alpha1.RegistryTarget{{
					Host: other, Namespace: "copies", Options: v1alpha1.RegistryOptions{Type: v1alpha1.RegistryGeneric},
				}}
			}), 2)
		})
	}
}

func metricAt(t *testing.T, address, name string) float64 {
	t.Helper()
	request, err := http.NewRequestWithContext(within(t), http.MethodGet, "http://"+address+"/metrics", nil)
	succeed(t, err)
	answer, err := http.DefaultClient.Do(request)
	succeed(t, err)
	defer answer.Body.Close()
	page, err := io.ReadAll(answer.Body)
	succeed(t, err)
	value, err := probe.Metric(string(page), name)
	succeed(t, err)
	return value
}
