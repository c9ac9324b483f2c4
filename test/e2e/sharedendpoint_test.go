package e2e

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/util/cert"

	"github.com/shoal-project/shoal/internal/kube/modeluse"
)

const sharedHost = "shoal-endpoint." + shoalNS + ".svc"

// TestSharedEndpoint: Pods get models through the chart's Service, and the source sends each of them once. The network
// of a test cluster enforces no NetworkPolicy, so TestChartGuardsSharedEndpoint evaluates that.
func TestSharedEndpoint(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	u := newFirstUser(t, 1)
	u.prepare()
	importReader(t, u.cluster.Nodes...)
	u.run("kubectl", "create", "namespace", "kube-other")
	u.install(map[string]any{
		"byName": map[string]any{"huggingFaceEndpoint": u.hub.HuggingFace}, "sharedEndpoint": map[string]any{"enabled": true},
	})
	u.awaitAdmission()
	u.expect(u.run("helm", "get", "notes", "shoal", "--namespace", shoalNS), "HF_ENDPOINT=http://"+sharedHost)
	u.expect(u.run("kubectl", "--namespace", shoalNS, "get", "networkpolicy", "shoal-endpoint", "--output=yaml"), "- kube-other")

	plain := u.commitShared("Plain")
	plain.reads(t, u.client, plain.downloader("plain", "http://"+sharedHost, ""))
	plain.reads(t, u.client, plain.downloader("plain-again", "http://"+sharedHost, ""))
	u.hasSent(plain, 0, 1)

	listed := u.commitShared("Listed")
	listed.reads(t, u.client, annotated("default", "user", "hf://Acme/Listed"))
	u.awaitAllPacked()
	packed := u.hub.Sent(listed.weights)
	listed.reads(t, u.client, listed.downloader("notebook", "http://"+sharedHost, ""))
	u.hasSent(listed, packed, 0)

	const online = "hf://Acme/Listed online=true container=fetch"
	unlisted := u.commitShared("Unlisted")
	unlisted.reads(t, u.client, unlisted.downloader("online", u.hub.HuggingFace, online))
	unlisted.reads(t, u.client, unlisted.downloader("online-again", u.hub.HuggingFace, online))
	unlisted.reads(t, u.client, unlisted.downloader("names-endpoint", "http://shoal-endpoint."+shoalNS+"/", online))
	u.hasSent(unlisted, 0, 1)
	u.hub.Commit("Acme/Listed", plain.files) // only the mount has the earlier commit now
	listed.reads(t, u.client, listed.downloader("keeps-commit", "http://"+sharedHost, online))

	certificate, key, err := cert.GenerateSelfSignedCertKey(sharedHost, nil, nil)
	must(t, err)
	u.run("kubectl", "--namespace", shoalNS, "create", "secret", "generic", "endpoint-tls", "--type=kubernetes.io/tls",
		"--from-literal=tls.crt="+string(certificate), "--from-literal=tls.key="+string(key))
	u.run("kubectl", "create", "configmap", "authority", "--from-literal=ca.crt="+string(certificate))
	u.upgrade(map[string]any{"sharedEndpoint": map[string]any{"tlsSecret": "endpoint-tls"}})
	u.run("kubectl", "--namespace", shoalNS, "rollout", "status", "statefulset/shoal-mirror", "--timeout=3m")
	u.awaitAdmission()
	secure := u.commitShared("Secure")
	secure.reads(t, u.client, secure.downloader("tls", "https://"+sharedHost, ""))
	secure.reads(t, u.client, secure.downloader("tls-online", u.hub.HuggingFace, online))
	u.hasSent(secure, 0, 1)
}

// sharedModel is a model whose weights have a name of their own, because the hub counts bytes by name.
type sharedModel struct {
	*sample
	name, weights string
}

func (u firstUser) commitShared(name string) sharedModel {
	weights := name + ".safetensors"
	m := sharedModel{&sample{files: map[string][]byte{"config.json": []byte("{}"), weights: safetensors(name, 4<<20)}}, "Acme/" + name, weights}
	u.hub.Commit(m.name, m.files)
	return m
}

// hasSent checks how many copies of the weights the source has sent since it had sent `before` bytes.
func (u firstUser) hasSent(m sharedModel, before, copies int64) {
	u.t.Helper()
	const accessChecks = 16 // of one byte each
	sent, want := u.hub.Sent(m.weights)-before, copies*int64(len(m.files[m.weights]))
	u.t.Logf("the source has sent %d bytes of %s", sent, m.weights)
	if sent < want || sent > want+accessChecks {
		u.t.Errorf("that should be %d copies, with %d bytes", copies, want)
	}
}

// downloader returns a Pod that downloads the model from its HF_ENDPOINT, and prints the digests of the files.
func (m sharedModel) downloader(name, endpoint, annotation string) *corev1.Pod {
	pod := appPod(name, readerImage, "", "digests", "/model")
	mounts := []corev1.VolumeMount{{Name: "model", MountPath: "/model"}, {Name: "authority", MountPath: "/authority"}}
	fetch := corev1.Container{Name: "fetch", Image: readerImage, Args: []string{"fetch", "/model"}, VolumeMounts: mounts, Env: []corev1.EnvVar{
		{Name: modeluse.EndpointVariable, Value: endpoint}, {Name: "SSL_CERT_DIR", Value: "/authority"},
	}}
	for file := range m.files {
		fetch.Args = append(fetch.Args, "$(HF_ENDPOINT)/"+m.name+"/resolve/main/"+file)
	}
	authority := &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: "authority"}, Optional: new(true)}
	pod.Spec.InitContainers, pod.Spec.Containers[0].VolumeMounts = []corev1.Container{fetch}, mounts
	pod.Spec.Volumes = []corev1.Volume{
		{Name: "model", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
		{Name: "authority", VolumeSource: corev1.VolumeSource{ConfigMap: authority}},
	}
	if annotation != "" {
		pod.Annotations = map[string]string{modeluse.Annotation: annotation}
	}
	return pod
}
