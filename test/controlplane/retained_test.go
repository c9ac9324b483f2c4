package controlplane

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/ports"
)

// startBuiltIn starts a built-in registry, and returns the flags of its hub.
func (s *surroundings) startBuiltIn() []string {
	s.t.Helper()
	ca, certs := filepath.Join(s.t.TempDir(), "ca"), filepath.Join(s.t.TempDir(), "registry")
	s.shoal("certs", "init", ca)
	s.shoal("certs", "issue", ca, certs, "registry")
	s.server.kubectl(s.t, "create", "secret", "tls", "authority", "-n", shoalNS,
		"--cert", filepath.Join(ca, "ca.crt"), "--key", filepath.Join(ca, "ca.key"))
	s.server.chart(s.t, "crds.enabled=false,certificates.existingCA=authority")
	port, err := ports.Reserve(s.t.Context(), 1)
	succeed(s.t, err)
	hub := fmt.Sprint("127.0.0.1:", port[0])
	registry := s.daemon("registry", "registry", "--listen=127.0.0.1:0", "--dir", s.t.TempDir(), "--keep-free=8MiB",
		"--hub=https://"+hub, "--certs", certs)
	return []string{"--listen", hub, "--certs", s.t.TempDir(), "--ca-secret=authority", "--built-in-registry=https://" + registry}
}

// TestRetainedImages: two teams delete a model whose folder is then overwritten. Each sees and deletes only its own image,
// and an image outlasts its namespace.
func TestRetainedImages(t *testing.T) {
	s := newSurroundings(t)
	flags := s.startBuiltIn()
	hub := s.start(flags...)
	operator, files := person{s.server.kubeconfig, s.binary}, map[string]string{}
	for i, team := range []string{"team-a", "team-b"} {
		s.server.kubectl(t, "create", "namespace", team)
		s.server.kubectl(t, "create", "secret", "generic", "access", "-n", team, "--from-literal=akId="+accessKey, "--from-literal=akSecret="+accessPass)
		s.put(team, map[string][]byte{"notes.txt": {byte(i)}})
		files[team] = saved(t, fmt.Sprintf(`{apiVersion: ack.alibabacloud.com/v1alpha1, kind: ModelDistribution,
metadata: {namespace: %[1]s, name: chat-v1}, spec: {modelName: chat, modelVersion: v1, targets: {},
modelSource: {oss: {region: cn-hangzhou, endpoint: %[3]s, bucket: %[2]s, path: %[1]s, secret: access}}}}`, team, bucket, endpoint))
		operator.runs(t, "shoal apply --wait -f "+files[team])
	}
	const digestOfA = "kubectl get mdist chat-v1 -n team-a -o jsonpath={.status.digest}"
	first := operator.runs(t, digestOfA, "sha256:")
	s.put("team-a", map[string][]byte{"notes.txt": []byte("the next run")})
	operator.runs(t, "kubectl delete mdist --all -A")

	viewer := s.personWith("vera", "shoal-model-reader", "team-a", "retainedimages")
	editor := s.personWith("ed", "shoal-model-editor", "team-a", "retainedimages")
	if out := viewer.runs(t, "shoal status -n team-a", "team-a/chat:v1", "kept as a last copy: the source has changed"); strings.Contains(out, "team-b") {
		t.Error("a team sees the image of another one")
	}
	viewer.runs(t, "shoal status -n team-a --json", `"retainedImages"`, first)
	viewer.fails(t, "shoal delete-image chat:v1 -n team-a", "shoal-model-editor")
	editor.fails(t, "shoal delete-image team-b/chat:v1", "forbidden")
	editor.fails(t, "shoal delete-image team-a/chat:v2", "there is no retained image")
	editor.fails(t, "shoal delete-image chat-v1 -n team-a", "NAMESPACE/MODEL:VERSION")
	object := strings.TrimSpace(editor.runs(t, "kubectl get retainedimages -n team-a -o name"))
	editor.fails(t, "kubectl patch -n team-a "+object+` --type=merge -p {"spec":{"image":{"name":"team-b/chat:v1"}}}`, "only spec.delete")

	t.Log("the rollback works")
	editor.runs(t, "shoal apply --wait -f "+files["team-a"])
	operator.runs(t, digestOfA, first)
	editor.fails(t, "shoal delete-image team-a/chat:v1", "team-a/chat-v1 has the image")
	editor.runs(t, "kubectl delete mdist chat-v1 -n team-a")
	editor.runs(t, "shoal delete-image team-a/chat:v1", "image team-a/chat:v1 deleted")
	editor.runs(t, "shoal apply --wait -f "+files["team-a"])
	if operator.runs(t, digestOfA) == first {
		t.Error("the deleted image has come back")
	}

	t.Log("a namespace takes its objects with it") // no controller of namespaces runs here
	operator.runs(t, "kubectl delete namespace team-b --wait=false")
	await(t, func() string {
		operator.runs(t, "kubectl delete retainedimages --all -n team-b") // the API server may not refuse new objects yet
		out, _ := operator.command(t, "shoal status -n "+shoalNS).CombinedOutput()
		return lacks(string(out), "team-b/chat:v1", "goes when its room is needed")
	})

	t.Log("the hub finds an image whose object has gone while it was down")
	hub.end(syscall.SIGTERM)
	deletion := operator.command(t, "shoal delete-image team-b/chat:v1")
	succeed(t, deletion.Start())
	operator.awaits(t, "shoal status -A", "being deleted")
	operator.runs(t, "kubectl delete retainedimages --all -A")
	if deletion.Wait() == nil {
		t.Error("shoal delete-image has succeeded, although the image stays")
	}
	s.start(flags...)
	operator.awaits(t, "shoal status -A", "team-b/chat:v1", "kept as a last copy")
	operator.runs(t, "shoal delete-image team-b/chat:v1", "deleted")
	operator.runs(t, "kubectl get retainedimages -A", "No resources found")
}
