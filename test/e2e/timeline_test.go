package e2e

import (
	"fmt"
	"path/filepath"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/test/cluster"
)

// TestPodTimeline: shoal explain finds each step in what the real scheduler, kubelet and controller record.
func TestPodTimeline(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	p, hub := newPlatform(t, platformConfig{nodes: 1}), startModelHub(t)
	hub.Commit("Acme/Tiny", newModel("tiny", 1<<10).files)
	registry, err := p.world.AddRegistry(t.Context(), "engines", cluster.RegistryOptions{})
	must(t, err)
	must(t, p.cluster.Nodes[0].Trust(within(t), registry))
	pod := appPod("server", pushApp(t, registry, "engine", buildProgram(t, "./testapp")), "", "serve")
	pod.Annotations = map[string]string{modeluse.Annotation: "hf://Acme/Tiny"}
	pod.Spec.InitContainers = []corev1.Container{{Name: "check", Image: readerImage, Args: []string{"digests", "$(SHOAL_MODEL)/"}}}
	pod.Spec.Containers[0].ReadinessProbe.InitialDelaySeconds = 3
	p.install(map[string]any{"byName": map[string]any{"namespaces": []string{"default"}, "huggingFaceEndpoint": hub.HuggingFace}})
	p.awaitAdmission()
	run(t, p.client, pod, false)

	config, err := clientcmd.LoadFromFile(p.cluster.Kubeconfig(cluster.Admin))
	must(t, err)
	for _, user := range config.AuthInfos {
		user.Impersonate = "reader"
	}
	reader := filepath.Join(t.TempDir(), "kubeconfig")
	must(t, clientcmd.WriteToFile(*config, reader))
	allow := func(verb, resource string) {
		p.run("kubectl", "create", "role", resource, "--verb", verb, "--resource", resource)
		p.run("kubectl", "create", "rolebinding", resource, "--role", resource, "--user=reader")
	}
	says := func(args []string, words ...string) {
		t.Helper()
		p.installation.await(func() error { // rights and Events take a moment
			out, _ := p.command(within(t), append([]string{"bin/shoal", "explain", "--kubeconfig", reader}, args...)...).CombinedOutput()
			if !containsAll(string(out), words) {
				return fmt.Errorf("want %q in: %s", words, out)
			}
			t.Logf("%s", out)
			return nil
		})
	}
	allow("get", "pods")
	says([]string{"pod/server"}, "\nsetup ", "forbidden")
	allow("list", "events")
	says([]string{"pod/server"}, "was packed", "\nmodel ", "\ninit check ", "\nimage engine:1 ", "\nserver ", "To do:")
	says([]string{"pod", "server", "--json"}, `"state":"Ready"`, `"step":"model"`, `"longest":`)
	says([]string{"server"}, "shoal explain pod/server")
	says([]string{"po/none"}, "there is no Pod none")
}
