package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/test/cluster"
)

// leaderWorkerSet takes a name, a restart policy and two templates. Each group has two Pods.
const leaderWorkerSet = `apiVersion: leaderworkerset.x-k8s.io/v1
kind: LeaderWorkerSet
metadata: {name: %s}
spec:
  replicas: 1
  leaderWorkerTemplate:
    size: 2
    restartPolicy: %s
    leaderTemplate: %s
    workerTemplate: %s
`

func testLeaderWorkerSet(t *testing.T, s stacks) {
	s.in(t).installLeaderWorkerSet()
	t.Run("Annotated", func(t *testing.T) { s.in(t).checkAnnotatedGroups() })
	t.Run("OnlyTheLeader", func(t *testing.T) { s.in(t).checkPartlyAnnotatedGroup() })
}

// installLeaderWorkerSet installs the real controller and its webhooks, with its own chart.
func (s stacks) installLeaderWorkerSet() {
	folder := filepath.Join(stacksFolder, "lws")
	s.importImage("shoal.test/lws:1", "/manager", cluster.Files{"/manager": folder + "/manager"})
	s.run("helm", "install", "lws", folder+"/chart", "--namespace=lws-system", "--create-namespace",
		"--set=image.manager.repository=shoal.test/lws,image.manager.pullPolicy=Never",
		"--set-string=image.manager.tag=1", "--set=podSecurityContext.runAsUser=1000",
		"--set=resources.requests.cpu=10m", "--wait", "--timeout=5m")

	// The controller is ready before its webhooks have a certificate.
	pod := s.asJSON(s.template("probe", "", s.vllm("vllm")))
	probe := fmt.Sprintf(leaderWorkerSet, "probe", "None", pod, pod)
	s.installation.await(func() error {
		cmd := s.command(within(s.t), "kubectl", "create", "--dry-run=server", "--filename=-")
		cmd.Stdin = strings.NewReader(probe)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

func (s stacks) asJSON(template corev1.PodTemplateSpec) []byte {
	s.t.Helper()
	text, err := json.Marshal(template)
	must(s.t, err)
	return text
}

// lwsWorker returns a Pod that never names the model. It loads the path that its leader tells it.
func (s stacks) lwsWorker(app, annotation string) []byte {
	engine := s.vllm("worker", "vllm", "work", "$(LWS_LEADER_ADDRESS)")
	return s.asJSON(s.template(app, annotation, engine))
}

// checkAnnotatedGroups: the first group waits for the packing, and a second one comes later. The
// controller replaces no Pod, although admission has changed them all.
func (s stacks) checkAnnotatedGroups() {
	const app = "groups"
	m, w := s.onHub(app), s.followPods(app)
	annotation := m.address + "@" + m.commit
	leader := s.asJSON(s.template(app, annotation, s.vllm("leader", "vllm", "serve", m.name)))
	s.apply(fmt.Sprintf(leaderWorkerSet, app, "RecreateGroupOnPodRestart", leader,
		s.lwsWorker(app, annotation)))
	w.awaitPods(2, ready)

	s.run("kubectl", "scale", "leaderworkerset/"+app, "--replicas=2")
	s.run("kubectl", "wait", "leaderworkerset/"+app, "--timeout=3m",
		"--for=jsonpath={.status.readyReplicas}=2")
	pods := w.awaitPods(4, ready)
	w.areTheFirst(pods)
	for _, pod := range pods {
		s.hasRead(pod, m)
		s.isNotWarned(pod)
	}
	s.expect(s.output(pods[0]), "metrics name "+m.name+"\n")
	s.wasSentOnce(m, 0)
}

// checkPartlyAnnotatedGroup: a user annotates only the leader, whose script does not keep the
// model's name. The Events say both. After the user has followed them, the group starts.
func (s stacks) checkPartlyAnnotatedGroup() {
	const app = "partly"
	m, w := s.onHub(app), s.followPods(app)
	apply := func(flags, workersAnnotation string) {
		engine := s.vllm("leader", "/bin/bash", "-c", "vllm serve "+m.name+flags)
		// The default policy would replace both Pods each time that the worker fails.
		s.apply(fmt.Sprintf(leaderWorkerSet, app, "None", s.asJSON(s.template(app, m.address, engine)),
			s.lwsWorker(app, workersAnnotation)))
	}

	apply("", "")
	pods := w.awaitPods(2, isCreated)
	leader, worker := pods[0], pods[1]
	remedy := " --served-model-name " + m.name
	s.isWarned(leader, lacksAnnotation(leader, worker), "add"+remedy)
	s.isWarned(worker, lacksAnnotation(leader, worker))
	s.installation.await(func() error {
		out, err := s.command(within(s.t), "kubectl", "logs", worker.Name).CombinedOutput()
		if !strings.Contains(string(out), "Repo id must be in the form") {
			return errors.Join(fmt.Errorf("the worker has printed: %s", out), err)
		}
		return nil
	})

	apply(remedy, m.address)
	for _, pod := range w.awaitPods(2, ready) {
		s.hasRead(pod, m)
		s.isNotWarned(pod)
	}
	s.wasSentOnce(m, 0)
}
