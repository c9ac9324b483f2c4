package e2e

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/test/cluster"
)

// kubeconfig returns the admin's kubeconfig with a change.
func (i *installation) kubeconfig(change func(*clientcmdapi.Cluster, *clientcmdapi.AuthInfo)) string {
	i.t.Helper()
	config, err := clientcmd.LoadFromFile(i.cluster.Kubeconfig(cluster.Admin))
	must(i.t, err)
	current := config.Contexts[config.CurrentContext]
	change(config.Clusters[current.Cluster], config.AuthInfos[current.AuthInfo])
	file := filepath.Join(i.t.TempDir(), "kubeconfig")
	must(i.t, clientcmd.WriteToFile(*config, file))
	return file
}

// userOf returns the flag for the kubeconfig of a new user, who has only some rights on the ModelDistributions of a namespace.
func (i *installation) userOf(namespace, name, verbs string) string {
	i.t.Helper()
	i.run("kubectl", "create", "role", name, "--namespace", namespace, "--verb="+verbs, "--resource=modeldistributions")
	i.run("kubectl", "create", "rolebinding", name, "--namespace", namespace, "--role="+name, "--user="+name)
	return "--kubeconfig=" + i.kubeconfig(func(_ *clientcmdapi.Cluster, user *clientcmdapi.AuthInfo) { user.Impersonate = name })
}

// testIsolation: the namespace b gets the model of the namespace default only if its ModelDistribution says so.
func (u firstUser) testIsolation(t *testing.T, model *sample) {
	const repository = "default/qwen3-0.6b"
	image := u.field(firstModel, "digest")
	byTag, byDigest := builtin.Host+"/"+repository+":v1", builtin.Host+"/"+repository+"@"+image
	u.run("kubectl", "create", "namespace", "b")
	creator, editor := u.userOf("b", "creator", "create,get,list,watch,patch"), u.userOf("b", "editor", "get,list,watch,patch")

	own := newModel("of b", 1<<10).folder(t, "qwen3-0.6b")
	u.run("bin/shoal", "distribute", own, "--namespace=b", creator)
	u.expect(u.fails("bin/shoal", "distribute", own, "--namespace=default", creator), "forbidden")
	u.expect(u.fails("bin/shoal", "distribute", own, "--namespace=b", editor), "needs the right to create ModelDistributions")

	const object = "{apiVersion: ack.alibabacloud.com/v1alpha1, kind: ModelDistribution, metadata: {name: %s, namespace: b}, spec: {%s}}\n---\n"
	source := func(reference string) string {
		return fmt.Sprintf("modelSource: {image: {reference: %q, insecure: true}}, targets: {}", reference)
	}
	service := fmt.Sprintf("shoal-registry.%s.svc:%d", shoalNS, builtin.Port)
	u.apply(fmt.Sprintf(object, "by-tag", "modelName: one, modelVersion: v1, "+source(byTag)) +
		fmt.Sprintf(object, "by-digest", "modelName: two, modelVersion: v1, "+source(byDigest)) +
		fmt.Sprintf(object, "by-address", "modelName: three, modelVersion: v1, "+source(service+"/"+repository+":v1")) +
		fmt.Sprintf(object, "target", `modelName: qwen3-0.6b, modelVersion: v1, replaceTag: true, modelSource: {image: {reference: "`+
			builtin.Host+`/b/qwen3-0.6b:v1"}}, targets: {registries: [{host: `+builtin.Host+`, namespace: default, options: {type: Generic}}]}`) +
		fmt.Sprintf(object, "image-volume", `modelName: qwen3-0.6b, modelVersion: v1, modelSource: {image: {reference: "`+
			builtin.Host+`/b/qwen3-0.6b:v1"}}, targets: {clusters: {allClusters: true, volume: ImageVolume}}`))
	for _, name := range []string{"by-tag", "by-digest", "target"} {
		u.awaitCondition("b/"+name, "Packaged", "False", "does not belong to the namespace b")
	}
	u.awaitCondition("b/by-address", "Packaged", "False", "needs a login")
	u.awaitCondition("b/image-volume", "Ready", "False", "name a registry")

	const password = "a-valid-password-of-b"
	user := builtin.UploadUser("b", firstModel)
	u.run("kubectl", "annotate", "mdist", firstModel, "--namespace=b", builtin.UploadAnnotation+"="+builtin.KeyOf(password))
	u.refusesLogin(t, user, password, repository, digest.Digest(image))
	for name, login := range map[string]string{"valid": user, "mirror": "mirror"} {
		u.run("kubectl", "create", "secret", "docker-registry", name, "--namespace=b", "--docker-server="+builtin.Host,
			"--docker-username="+login, "--docker-password="+password)
	}
	node := u.cluster.Nodes[0].Name
	model.reads(t, u.client, reader("owner", node, claim(firstModel))) // so the node and the mirror have all of it
	inB := func(name string, volume corev1.VolumeSource) *corev1.Pod {
		pod := reader(name, node, volume)
		pod.Namespace, pod.Spec.ImagePullSecrets = "b", []corev1.LocalObjectReference{{Name: "valid"}}
		return pod
	}
	for _, secret := range []string{"", "valid", "mirror"} {
		never(t, u.client, inB("inline-"+secret+"login", inline(byDigest, secret)), "MountVolume", "the registry does not give")
	}
	// After Shoal's answer, containerd would look for the registry itself, and wait minutes for a name server.
	u.run(u.cluster.Nodes[0].Inside("/bin/sh", "-c", "echo 127.0.0.1 "+builtin.Host+" >>/etc/hosts")...)
	never(t, u.client, inB("containerd", corev1.VolumeSource{Image: &corev1.ImageVolumeSource{Reference: byDigest}}), "Failed to pull", "not found")
	u.expect(u.field(firstModel, "registries[0].digest"), image)

	u.run("kubectl", "label", "namespace", "b", "shoal.dev/models=true")
	u.run("kubectl", "delete", "mdist", "--namespace=b", "--all")
	u.run("kubectl", "patch", "mdist", firstModel, "--type=merge", "--patch", `{"spec":{"targets":{"clusters":{"namespaces":["b"]}}}}`)
	u.run("kubectl", "wait", "--for=create", "pvc/"+firstModel, "--namespace=b", "--timeout=3m")
	model.reads(t, u.client, inB("allowed", claim(firstModel)))
	u.run("kubectl", "delete", "pod/allowed", "--namespace=b")
	u.run("kubectl", "delete", "pod/owner")
}

// refusesLogin sends requests about a repository to the registry itself, with a valid login for b/qwen3-0.6b.
func (u firstUser) refusesLogin(t *testing.T, user, password, repository string, image digest.Digest) {
	t.Helper()
	pod, err := u.client.CoreV1().Pods(shoalNS).Get(within(t), builtin.Pod, metav1.GetOptions{})
	must(t, err)
	node := u.registryNode()
	transport := &http.Transport{DialContext: node.Dial, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	defer transport.CloseIdleConnections()
	send := func(method, path string) int {
		url := "https://" + net.JoinHostPort(pod.Status.PodIP, fmt.Sprint(builtin.Port)) + "/v2/" + path
		req, err := http.NewRequestWithContext(within(t), method, url, http.NoBody)
		must(t, err)
		req.SetBasicAuth(user, password)
		resp, err := transport.RoundTrip(req)
		must(t, err)
		defer resp.Body.Close()
		_, _ = io.Copy(io.Discard, resp.Body)
		return resp.StatusCode
	}
	u.await(func() error {
		if status := send(http.MethodGet, "b/qwen3-0.6b/tags/list"); status != http.StatusOK {
			return fmt.Errorf("the login is not valid: status %d", status)
		}
		return nil
	})
	layers, err := node.Run(within(t), "ls", registryDir+"/docker/registry/v2/repositories/"+repository+"/_layers/sha256")
	must(t, err)
	blob := "sha256:" + strings.Fields(layers)[0]
	for _, c := range []struct {
		method, path string
		want         int
	}{
		{http.MethodGet, repository + "/manifests/" + image.String(), http.StatusForbidden},
		{http.MethodGet, repository + "/blobs/" + blob, http.StatusForbidden},
		{http.MethodPut, repository + "/manifests/v1", http.StatusForbidden},
		{http.MethodPost, "b/qwen3-0.6b/blobs/uploads/?mount=" + blob + "&from=" + repository, http.StatusAccepted}, // 201: mounted
		{http.MethodGet, "b/qwen3-0.6b/blobs/" + blob, http.StatusNotFound},
		{http.MethodGet, "b/qwen3-0.6b/manifests/" + image.String(), http.StatusNotFound},
	} {
		if got := send(c.method, c.path); got != c.want {
			t.Errorf("%s %s: status %d, want %d", c.method, c.path, got, c.want)
		}
	}
}
