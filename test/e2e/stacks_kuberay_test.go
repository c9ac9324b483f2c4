package e2e

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/test/cluster"
)

// rayCluster takes a name, the head's template, the number of workers and their template. With
// Recreate, the operator replaces Pods that it finds outdated. From Ray 2.53, its probes use HTTP.
const rayCluster = `apiVersion: ray.io/v1
kind: RayCluster
metadata: {name: %s}
spec:
  rayVersion: 2.53.0
  upgradeStrategy: {type: Recreate}
  headGroupSpec:
    template: %s
  workerGroupSpecs:
  - groupName: workers
    replicas: %d
    template: %s
`

func testKubeRay(t *testing.T, s stacks) {
	s.in(t).startKubeRay()
	t.Run("OnlyWorkers", func(t *testing.T) { s.in(t).checkRayWorkers() })
	t.Run("HeadWithoutWeights", func(t *testing.T) { s.in(t).checkRayHeadWithoutWeights() })
	t.Run("OnlyTheHead", func(t *testing.T) { s.in(t).checkPartlyAnnotatedRayCluster() })
}

// startKubeRay starts the real operator on a machine of its own. Its Go module has no chart.
func (s stacks) startKubeRay() {
	t, folder := s.t, filepath.Join(stacksFolder, "kuberay")
	s.run("kubectl", "apply", "--server-side", "--filename", folder+"/crds")
	s.run("kubectl", "wait", "--for=condition=Established", "crd", "--all")
	host, err := s.world.AddHost(within(t), "kuberay")
	must(t, err)
	process, err := host.Start(within(t), "kuberay", answers("http://"+host.IP+":8082/readyz"),
		"env", "KUBECONFIG="+s.cluster.Kubeconfig(cluster.Admin), folder+"/operator",
		"--enable-leader-election=false")
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			log, _ := os.ReadFile(process.Log) // whatever there is
			t.Logf("the end of KubeRay's log:\n%s", log[max(0, len(log)-16<<10):])
		}
	})
}

// rayPod returns a template to which the operator adds the command and the probes. It also gives
// workers an init container with the same image and variables.
func (s stacks) rayPod(app, annotation string, m stackModel) []byte {
	c := s.container("ray", stackEngineImage)
	c.Env = append(c.Env, corev1.EnvVar{Name: "MODEL", Value: m.name})
	return s.asJSON(s.template(app, annotation, c))
}

// runRayCluster applies a RayCluster, and waits until the operator calls its workers ready. The
// operator must not have replaced a Pod.
func (w *stackPods) runRayCluster(app string, head, worker []byte, workers int) []*corev1.Pod {
	w.t.Helper()
	w.apply(fmt.Sprintf(rayCluster, app, head, workers, worker))
	pods := w.awaitPods(1+workers, ready)
	w.run("kubectl", "wait", "raycluster/"+app, "--timeout=3m",
		fmt.Sprint("--for=jsonpath={.status.readyWorkerReplicas}=", workers))
	w.areTheFirst(pods)
	return pods
}

// checkRayWorkers: a head that only passes the name on needs no annotation. The first worker waits
// for the packing, and a second one comes later.
func (s stacks) checkRayWorkers() {
	const app = "ray-workers"
	m, w := s.onHub(app), s.followPods(app)
	head, worker := s.rayPod(app, "", m), s.rayPod(app, m.address, m)
	w.runRayCluster(app, head, worker, 1)
	pods := w.runRayCluster(app, head, worker, 2)
	s.isNotWarned(pods[0])
	for _, pod := range pods[1:] {
		s.hasRead(pod, m)
		s.isNotWarned(pod)
	}
	s.wasSentOnce(m, 0)
}

// checkRayHeadWithoutWeights: the path of the head's smaller model also fits its worker.
func (s stacks) checkRayHeadWithoutWeights() {
	const app = "ray-exclude"
	m, w := s.onHub(app), s.followPods(app)
	annotation := m.address + "@" + m.commit
	head := s.rayPod(app, annotation+" exclude=*.safetensors*", m)
	pods := w.runRayCluster(app, head, s.rayPod(app, annotation, m), 1)

	withoutWeights := stackModel{files: maps.Clone(m.files)}
	delete(withoutWeights.files, m.weights)
	delete(withoutWeights.files, weightsIndex)
	s.hasRead(pods[0], withoutWeights)
	s.hasRead(pods[1], m)
	s.isNotWarned(pods[0])
	s.isNotWarned(pods[1])
	s.wasSentOnce(m, 0)
}

// checkPartlyAnnotatedRayCluster: both Pods hear of the missing annotation, and the head also of
// admission's warning.
func (s stacks) checkPartlyAnnotatedRayCluster() {
	const app = "ray-partly"
	m, w := s.onHub(app), s.followPods(app)
	head := s.container("ray", stackEngineImage)
	head.Command = []string{"vllm serve " + m.name} // the operator puts it into a script
	s.apply(fmt.Sprintf(rayCluster, app, s.asJSON(s.template(app, m.address, head)), 1,
		s.rayPod(app, "", m)))
	pods := w.awaitPods(2, isCreated)
	group := lacksAnnotation(pods[0], pods[1])
	s.isWarned(pods[0], group, "add --served-model-name "+m.name)
	s.isWarned(pods[1], group)
}
