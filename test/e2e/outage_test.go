package e2e

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
)

// TestAdmissionOutage: a Deployment scales up during an upgrade, while the controller's node is down, and while nothing
// admits Pods. Every replica ends with its model, and Pods without the annotation start meanwhile.
func TestAdmissionOutage(t *testing.T) {
	if !full {
		t.Skip("run make e2e-by-name")
	}
	t.Parallel() // its subtests queue behind other tests, which start only when no sequential test runs
	t.Run("Newest", func(t *testing.T) { testAdmissionOutage(t, platformConfig{nodes: 2}) })
	t.Run("Oldest", func(t *testing.T) {
		if os.Getenv("SHOAL_PLATFORMS") == "" {
			t.Skip("SHOAL_PLATFORMS is not set: run make e2e-by-name")
		}
		testAdmissionOutage(t, platformConfig{nodes: 2, kubernetes: "1.25", containerd: "1.6", helm: "3.14"})
	})
}

// outage is a cluster with a Deployment whose Pods crash without their model. They have no probe.
type outage struct {
	*platform

	config   []byte // the model's only file
	replicas int
}

func testAdmissionOutage(t *testing.T, cfg platformConfig) {
	overlap(t)
	o := &outage{platform: newPlatform(t, cfg), config: []byte(`{"a":1}`)}
	workers, control := o.cluster.Nodes[0], o.cluster.Nodes[1]
	hub := startModelHub(t)
	hub.Commit("Acme/Tiny", map[string][]byte{"config.json": o.config})
	on := func(n *cluster.Node) map[string]any {
		return map[string]any{"nodeSelector": map[string]string{corev1.LabelHostname: n.Name}}
	}
	o.install(map[string]any{
		"byName": map[string]any{
			"namespaces": []string{"default"}, "weights": "one", "enforce": true,
			"huggingFaceEndpoint": hub.HuggingFace, "maxSize": "8Mi",
		},
		"controller": on(control), "standby": on(workers), "registry": on(workers), "tracker": on(workers), "mirror": on(workers),
	})
	o.checkAdmits("right after the installation")
	o.createServer(workers)
	o.scaleUp()
	o.awaitModels()

	hub.Commit("Acme/Large", map[string][]byte{"large.txt": make([]byte, 9<<20)})
	o.checkLimitIsNamed("Acme/Large")

	t.Log("an upgrade replaces controller and standby")
	upgrade := o.command(within(t), "helm", "upgrade", "shoal", "charts/shoal", "--namespace", shoalNS, "--reset-then-reuse-values",
		"--set=byName.maxModels=11", "--wait")
	upgraded := make(chan error, 1)
	go func() { upgraded <- upgrade.Run() }()
	var tries int
	must(t, until(within(t), func(context.Context) error {
		o.checkAdmits("during the upgrade")
		if tries++; o.replicas < 3 && !o.isReady("controller") {
			o.scaleUp()
		}
		if len(upgraded) == 0 || len(o.podsOf(shoalNS, "app.kubernetes.io/component=standby")) > 1 {
			return fmt.Errorf("the upgrade continues after %d tries", tries)
		}
		return nil
	}))
	must(t, <-upgraded)
	t.Logf("%d dry runs got their model, and the Deployment has %d replicas", tries, o.replicas)
	if o.replicas == 1 {
		t.Error("the Deployment has not scaled up while the controller was down")
	}
	o.awaitModels()

	t.Log("the controller's node is down")
	losePower(t, control)
	o.checkAdmits("without the controller's node")
	o.scaleUp()
	run(t, o.client, appPod("plain-1", readerImage, workers.Name, "serve"), false)
	o.awaitModels()

	t.Log("the standby is down, too")
	o.run("kubectl", "scale", "--namespace", shoalNS, "deployment/shoal-standby", "--replicas=0")
	o.awaitText("0", func() string { return fmt.Sprint(len(o.podsOf(shoalNS, "app.kubernetes.io/component=standby"))) })
	o.scaleUp()
	run(t, o.client, appPod("plain-2", readerImage, workers.Name, "serve"), false)
	o.awaitText("admission is down", o.doctor)
	if cfg.kubernetes == "" {
		o.awaitText(`failed calling webhook "standby.shoal.dev"`, func() string { return o.run("kubectl", "get", "events") })
	} else {
		o.awaitText("CrashLoopBackOff", func() string { return o.run("kubectl", "get", "pods") })
		o.expect(o.doctor(), "default/server-", modeluse.MissedText)
	}
	o.run("kubectl", "annotate", "pod/plain-2", "shoal.dev/use=hf://Acme/Tiny")
	must(t, control.Boot(within(t)))
	o.awaitModels()
	evicted := strings.Contains(o.run("kubectl", "get", "events"), "EvictedWithoutModel")
	if evicted != (cfg.kubernetes != "") {
		t.Errorf("a Pod was evicted: %t", evicted)
	}
	o.expect(o.doctor(), "default/plain-2: "+modeluse.MissedText)
	o.expect(o.run("bin/shoal", "explain", "pod/plain-2"), "To do: Delete the Pod")

	t.Log("nothing refuses Pods after an uninstallation")
	o.run("kubectl", "delete", "deployment/server")
	o.helmUninstall()
	o.eventually(func(context.Context) error {
		_, err := o.tryPod(annotated("default", "after", "hf://Acme/Tiny"))
		return err
	})
}

func (o *outage) createServer(n *cluster.Node) {
	o.t.Helper()
	pod := annotated("default", "server", "hf://Acme/Tiny")
	pod.Spec.Containers[0].Args[0] = "reread"
	pod.Spec.RestartPolicy, pod.Spec.TerminationGracePeriodSeconds = corev1.RestartPolicyAlways, new(int64(1))
	pod.Spec.NodeSelector = map[string]string{corev1.LabelHostname: n.Name}
	server := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: pod.Name}, Spec: appsv1.DeploymentSpec{
		Replicas: new(int32(0)), Selector: &metav1.LabelSelector{MatchLabels: pod.Labels},
		Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: pod.Labels, Annotations: pod.Annotations}, Spec: pod.Spec},
	}}
	_, err := o.client.AppsV1().Deployments("default").Create(within(o.t), server, metav1.CreateOptions{})
	must(o.t, err)
}

// checkLimitIsNamed: doctor and explain pass on the Event of a Pod whose model is too large.
func (o *outage) checkLimitIsNamed(model string) {
	o.t.Helper()
	create(o.t, o.client, annotated("default", "large", "hf://"+model))
	o.awaitText("default/large: ", o.doctor)
	claim := o.run("kubectl", "get", "pod/large", "--output=jsonpath={..persistentVolumeClaim.claimName}")
	for _, says := range []string{o.doctor(), o.run("bin/shoal", "explain", "pod/large"), o.run("bin/shoal", "explain", claim)} {
		if !strings.Contains(says, "byName.maxSize") || strings.Contains(says, "spec.maxBytes") {
			o.t.Errorf("want the chart's value as the advice:\n%s", says)
		}
	}
	o.run("kubectl", "delete", "pod/large", "mdist/"+claim)
}

func (o *outage) scaleUp() {
	o.t.Helper()
	o.replicas++
	o.run("kubectl", "scale", "deployment/server", fmt.Sprint("--replicas=", o.replicas))
}

// checkAdmits tries only once.
func (o *outage) checkAdmits(when string) {
	o.t.Helper()
	if pod, err := o.tryPod(annotated("default", "try", "hf://Acme/Tiny")); err != nil || modeluse.Missed(pod) {
		o.t.Errorf("%s, a Pod gets no model: %v", when, err)
	}
}

func (o *outage) podsOf(namespace, selector string) []corev1.Pod {
	o.t.Helper()
	list, err := o.client.CoreV1().Pods(namespace).List(within(o.t), metav1.ListOptions{LabelSelector: selector})
	must(o.t, err)
	return list.Items
}

func (o *outage) isReady(component string) bool {
	return slices.ContainsFunc(o.podsOf(shoalNS, "app.kubernetes.io/component="+component), func(p corev1.Pod) bool {
		return ready(&p) && p.DeletionTimestamp == nil
	})
}

// awaitModels waits until every replica has read its model.
func (o *outage) awaitModels() {
	o.t.Helper()
	digest := fmt.Sprintf("%x", sha256.Sum256(o.config))
	err := wait.PollEvery(wait.Within(o.t, 2*patience), time.Second, func(ctx context.Context) error {
		pods := o.podsOf("default", "app=server")
		if len(pods) != o.replicas {
			return fmt.Errorf("%d Pods, want %d", len(pods), o.replicas)
		}
		for _, pod := range pods {
			log, err := o.client.CoreV1().Pods("default").GetLogs(pod.Name, &corev1.PodLogOptions{}).DoRaw(ctx)
			if !ready(&pod) || !strings.Contains(string(log), digest) {
				return fmt.Errorf("%s has not read its model: %s (%w)", pod.Name, log, err)
			}
		}
		return nil
	})
	if err != nil {
		o.t.Fatalf("%v\n%s", err, o.state())
	}
}

func (o *outage) awaitText(want string, read func() string) {
	o.t.Helper()
	must(o.t, wait.PollEvery(within(o.t), time.Second, func(context.Context) error {
		if got := read(); !strings.Contains(got, want) {
			return fmt.Errorf("want %q in:\n%s", want, got)
		}
		return nil
	}))
}

func (o *outage) doctor() string {
	out, _ := o.command(within(o.t), "bin/shoal", "doctor").CombinedOutput() // it fails if it finds a problem
	return string(out)
}
