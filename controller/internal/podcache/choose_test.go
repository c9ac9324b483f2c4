package podcache

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/cacheuse"
)

var first, second = digest.FromString("1").String(), digest.FromString("2").String()

const a100, h100 = "nvidia.com/gpu.product=A100,node.kubernetes.io/instance-type=p4", "nvidia.com/gpu.product=H100"

func version(namespace string, number int64, node string) (r shoalv1alpha1.ModelReplica) {
	hardware, _ := labels.ConvertSelectorToLabelsMap(node)
	r.Name = fmt.Sprint(namespace, ".k-v", number)
	r.Spec = shoalv1alpha1.ModelReplicaSpec{
		ModelName: "k", ClaimName: fmt.Sprint("k-v", number), Namespaces: []v1alpha1.NamespaceName{"a"},
		CompileCache: &v1alpha1.CompileCache{
			SavedAt: metav1.Unix(number, 0), Image: "vllm:1", ImageDigest: first, Hardware: hardware,
			Models: []string{"/m", "qwen@" + first}, Folders: []v1alpha1.CacheFolder{{Path: "/c"}, {Path: fmt.Sprint("/only/", number)}},
		},
	}
	r.Status.Conditions = []metav1.Condition{{Type: shoalv1alpha1.ConditionImageReadable, Status: metav1.ConditionTrue}}
	return r
}

func TestChoose(t *testing.T) {
	type start struct {
		name, node, imageID string
		engine              *corev1.Container
		replicas            []shoalv1alpha1.ModelReplica
	}
	for name, tc := range map[string]struct {
		change func(*start)
		want   string
	}{
		"newest that fits":  {func(*start) {}, "k-v10 of [k-v11 k-v10]"},
		"other GPU":         {func(s *start) { s.node = h100 }, "k-v11 of"},
		"new node":          {func(s *start) { s.node = "node.kubernetes.io/instance-type=p4" }, "k-v10 of"},
		"one version":       {func(s *start) { s.name = " k-v9\n" }, "k-v9 of [k-v9]"},
		"unreadable":        {func(s *start) { s.replicas[2].Status.Conditions = nil }, "k-v9 of"},
		"in a script":       {func(s *start) { s.engine.Args = []string{"vllm serve \\\n --model=\"/m\" --port 1"} }, "k-v10 of"},
		"by digest":         {func(s *start) { s.engine.Image, s.imageID = "mirror/vllm@"+first, "" }, "k-v10 of"},
		"not pulled yet":    {func(s *start) { s.imageID = "" }, "undecided"},
		"unknown GPU":       {func(s *start) { s.node = "" }, "GPU type H100, not (unknown)"},
		"other CPU":         {func(s *start) { s.node += ",kubernetes.io/arch=arm64" }, "not arm64"},
		"other image":       {func(s *start) { s.engine.Image = "vllm:2" }, "for the image vllm:1, not vllm:2"},
		"moved tag":         {func(s *start) { s.imageID = second }, "not vllm:1@" + second},
		"other argument":    {func(s *start) { s.engine.Args[1] = "/m/b" }, "not /m/b and qwen@"},
		"only an argument":  {func(s *start) { s.engine.Args = []string{"Qwen/B", "--port=1"} }, "not Qwen/B and"},
		"other subPath":     {func(s *start) { s.engine.VolumeMounts[0].SubPath = "b" }, "and qwen/b@"},
		"replaced model":    {func(s *start) { s.replicas[0].Spec.Reference = "r@" + second }, "qwen@" + second},
		"another namespace": {func(s *start) { s.name = "k-v12" }, `has none called "k-v12"`},
		"no cache":          {func(s *start) { s.name = "qwen" }, `has none called "qwen"`},
	} {
		t.Run(name, func(t *testing.T) {
			var pod corev1.Pod
			if err := yaml.UnmarshalStrict([]byte(`
containers: [{name: proxy, image: envoy}, {name: engine, image: "vllm:1", args: [serve, /m], volumeMounts: [{name: m, mountPath: /m}]}]
volumes: [{name: m, persistentVolumeClaim: {claimName: qwen}}]`), &pod.Spec); err != nil {
				t.Fatal(err)
			}
			s := start{"k", a100, "docker.io/library/vllm@" + first, &pod.Spec.Containers[1], []shoalv1alpha1.ModelReplica{
				{ObjectMeta: metav1.ObjectMeta{Name: "a.qwen"}, Spec: shoalv1alpha1.ModelReplicaSpec{ClaimName: "qwen", Reference: "r@" + first}},
				version("a", 9, a100), version("a", 10, a100), version("a", 11, h100), version("b", 12, a100),
			}}
			tc.change(&s)
			pod.Annotations = map[string]string{cacheuse.Annotation: s.name}
			before, offer, got := pod.DeepCopy(), newOffer(s.replicas, "a", &pod), "undecided"
			if err := offer.prepare(&pod, cacheuse.Restorer{}); err != nil {
				if diff := cmp.Diff(before, &pod); diff != "" || !strings.Contains(err.Error(), tc.want) {
					t.Error(err, diff)
				}
				return
			}
			pod.Status.InitContainerStatuses = []corev1.ContainerStatus{{Name: cacheuse.CheckContainer, ImageID: s.imageID}}
			hardware, _ := labels.ConvertSelectorToLabelsMap(s.node)
			engine, versions := cacheuse.Injected(&pod.Spec)
			if choice, ok := offer.choose(&pod, hardware); ok {
				got = fmt.Sprint(choice.Skip, choice.Use, " of ", versions)
				for _, folder := range choice.Folders {
					if !strings.Contains(engine.String(), "MountPath:"+folder+",") {
						t.Errorf("%s is not mounted", folder)
					}
				}
			}
			if !strings.Contains(got, tc.want) || engine.Name != "engine" {
				t.Error(engine.Name, got)
			}
		})
	}
}
