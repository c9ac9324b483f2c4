package e2e

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	toolscache "k8s.io/client-go/tools/cache"
	toolswatch "k8s.io/client-go/tools/watch"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
)

// downloadingApp has the real curl in its init container. Its ConfigMap names the model.
const downloadingApp = `apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {MODEL: "%s/acme/tiny/resolve/main"}
---
apiVersion: v1
kind: Service
metadata: {name: app}
spec: {selector: {app: app}, ports: [{port: 8080}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: app}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      initContainers:
      - name: download
        image: shoal.test/curl:1
        command: [/bin/sh, -ec]
        args:
        - |
          cd /scratch
          /bin/curl -fsSLO --retry 9 "$MODEL/config.json"
          /bin/curl -fsSLO --retry 9 "$MODEL/weights.bin"
        envFrom: [{configMapRef: {name: settings}}]
        volumeMounts: [{name: files, mountPath: /scratch}]
      containers:
      - name: app
        image: shoal.test/testapp:1
        args: [serve]
        envFrom: [{configMapRef: {name: settings}}]
        readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1, failureThreshold: 60}
        volumeMounts: [{name: files, mountPath: /model, readOnly: true}]
      volumes: [{name: files, emptyDir: {}}]
`

// TestMigrate: a running Deployment that downloads its model gets it from Shoal, by the unchanged output of shoal migrate.
// Then it moves to two clusters of Karmada. It has a ready Pod all the time.
func TestMigrate(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	u := newFirstUser(t, 1)
	files := map[string][]byte{"config.json": []byte("{}"), "weights.bin": []byte(strings.Repeat("weights ", 1<<18))}
	u.hub.Commit("acme/tiny", files)
	curl, err := exec.LookPath("curl")
	must(t, err)
	u.prepare()
	importReader(t, u.cluster.Nodes...)
	importPrograms(t, "shoal.test/curl:1", cluster.Files{"bin/sh": "/bin/dash", "bin/curl": curl}, nil, u.cluster.Nodes...)
	u.apply(fmt.Sprintf(downloadingApp, u.hub.HuggingFace))
	u.install(map[string]any{"cluster": map[string]any{"name": "one"}})
	serves := func(i *installation) {
		i.t.Helper()
		i.prints("deployment.apps/app", "get", "deployment", "app", "--output=name")
		i.run("kubectl", "rollout", "status", "deployment/app", "--timeout=3m")
		found := i.run("kubectl", "exec", "service/app", "--container=app", "--", "/testapp", "digests", "/model")
		for name, content := range files {
			if !strings.Contains(found, fmt.Sprintf("%x %s\n", sha256.Sum256(content), name)) {
				i.t.Errorf("the Pod does not read %s as it is; it reads:\n%s", name, found)
			}
		}
	}
	serves(u.installation)
	defer u.alwaysHasReadyPod(t, "app=app")()

	u.run("kubectl", "apply", "--filename", u.migrate())
	u.run("kubectl", "rollout", "status", "deployment/app", "--timeout=3m")
	pods := []string{"get", "pods", "--selector=app=app", "--output=jsonpath=<{.items[*].spec.initContainers}{.items[*].spec.volumes[*].persistentVolumeClaim.claimName}>"}
	u.prints("<tiny-v1>", pods...) // the old Pod is gone
	serves(u.installation)

	t.Run("Karmada", func(t *testing.T) {
		skipWithoutKarmada(t)
		u := u.in(t)
		c, client := addCluster(t, u.world, "two", 1)
		two, s := newInstallation(t, c, client), new(sample)
		registry := runRegistry(t, registryserver.Config{Dir: t.TempDir(), Listener: s.listen(t)})
		reach := map[string]any{"reach": map[string]string{"registry.example.com": "http://" + registry.Addr().String()}}
		two.prepare()
		importReader(t, c.Nodes...)
		two.install(map[string]any{"cluster": map[string]any{"name": "two"}, "hub": map[string]any{"enabled": false}, "mirror": reach})
		u.upgrade(map[string]any{"hub": reach, "mirror": reach})
		k := useKarmada(t, u.installation)
		must(t, k.JoinPush(within(t), "one", "here", u.cluster.ControlPlane))
		must(t, k.JoinPull(within(t), "two", "there", c.ControlPlane))

		running := u.run("kubectl", "get", "pods", "--selector=app=app", "--output=name")
		const fleet = "--clusters=one,two --registry=registry.example.com/models"
		u.run("kubectl", "apply", "--filename", u.migrate(fleet, "--part=model"))
		u.run("kubectl", "--kubeconfig", k.Kubeconfig(cluster.Admin), "apply", "--filename", u.migrate(fleet, "--part=workload"))
		serves(two)
		u.prints("2", "--kubeconfig", k.Kubeconfig(cluster.Admin), "get", "deployment", "app", "--output=jsonpath={.status.readyReplicas}")
		if now := u.run("kubectl", "get", "pods", "--selector=app=app", "--output=name"); now != running {
			t.Errorf("the first cluster had %s, and has %s", running, now)
		}
		serves(u.installation)
	})
}

// migrate returns a file with the output of shoal migrate for the Deployment app.
func (i *installation) migrate(args ...string) (file string) {
	i.t.Helper()
	file = filepath.Join(i.t.TempDir(), "migrated.yaml")
	notes := i.run("/bin/sh", "-ec", "bin/shoal migrate deployment/app "+strings.Join(args, " ")+" > "+file)
	text, err := os.ReadFile(file)
	must(i.t, err)
	i.t.Logf("%s%s", notes, text)
	return file
}

// alwaysHasReadyPod fails the test if, before the returned function is called, no selected Pod is ready and staying.
func (i *installation) alwaysHasReadyPod(t *testing.T, selector string) (end func()) {
	t.Helper()
	pods := i.client.CoreV1().Pods(metav1.NamespaceDefault)
	first, err := pods.List(within(t), metav1.ListOptions{LabelSelector: selector})
	must(t, err)
	changes, err := toolswatch.NewRetryWatcherWithContext(t.Context(), first.ResourceVersion, &toolscache.ListWatch{
		WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			o.LabelSelector = selector
			return pods.Watch(ctx, o)
		},
	})
	must(t, err)
	serving := map[string]bool{}
	for _, pod := range first.Items {
		if ready(&pod) {
			serving[pod.Name] = true
		}
	}
	counted := make(chan int)
	go func() {
		count := 0
		for e := range changes.ResultChan() {
			pod, ok := e.Object.(*corev1.Pod)
			if !ok {
				t.Errorf("the watch of the Pods has ended: %v", e.Object)
				continue
			}
			if delete(serving, pod.Name); ready(pod) && pod.DeletionTimestamp == nil {
				serving[pod.Name] = true
			}
			if count++; len(serving) == 0 {
				t.Errorf("no Pod is ready after this change: %s %s", e.Type, pod.Name)
			}
		}
		counted <- count
	}()
	return func() {
		changes.Stop()
		t.Logf("%d changes of Pods were checked", wait.Receive(t, "the end of the watch", counted))
	}
}
