package e2e

import (
	"crypto/sha256"
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/kube"
)

// restoreNamespace: Velero saves a namespace with a ModelDistribution, an annotated Pod and a Pod with
// a claim. After the namespace was deleted and restored, both Pods read the same files.
func restoreNamespace(t *testing.T) {
	if !full || veleroFolder == "" {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	const team, namedFiles = "team", "/shoal/huggingface/models--Acme--Named/files/"
	u := newFirstUser(t, 1)
	u.prepare()
	importReader(t, u.cluster.Nodes...)
	u.run("kubectl", "create", "namespace", team)
	u.run("helm", "install", "shoal", "charts/shoal", "--namespace", shoalNS, "--create-namespace", room, "--wait",
		"--set=byName.namespaces={default,"+team+"},byName.huggingFaceEndpoint="+u.hub.HuggingFace)
	u.awaitAdmission()
	v := u.startVelero()

	claimed, named := newModel("claimed", 1<<20), newModel("named", 1<<20)
	u.hub.Commit("Acme/Claimed", claimed.files)
	u.hub.Commit("Acme/Named", named.files)
	u.run("bin/shoal", "distribute", "--namespace", team, "hf://Acme/Claimed")
	withClaim, withName := reader("claimed", "", claim("claimed-v1")), annotated(team, "named", "hf://Acme/Named")
	withClaim.Namespace, withClaim.Labels["shoal.dev/schedule"] = team, "required"
	for _, pod := range []*corev1.Pod{withClaim, withName} {
		pod.Spec.Containers[0].Args = []string{"serve"}
		run(t, u.client, pod, false)
	}
	v.choosesOnlyRegistry("annotations", "")
	v.do("Backup", "claims", "includedNamespaces: ["+team+"]", "Completed")
	u.run("kubectl", "label", "pv", "--all", kube.NoBackupLabel+"-") // as earlier releases made them
	v.do("Backup", "volumes-too", "includedNamespaces: ["+team+"]", "Completed")

	loseAndRestore := func(name string) {
		u.run("kubectl", "delete", "namespace", team, "--timeout=3m")
		v.do("Restore", name, "backupName: "+name, "Completed")
		u.awaitCondition(team+"/claimed-v1", "Ready", "True")
		u.awaitCondition(team+"/"+claimOfHubModel("Acme/Named"), "Ready", "True")
		u.servesFiles(withClaim, "/model", claimed)
		u.expect(u.run("kubectl", "get", "pvc", "--namespace", team, "--selector=velero.io/restore-name="+name),
			"claimed-v1", claimOfHubModel("Acme/Named"))
	}
	loseAndRestore("volumes-too")
	u.servesFiles(withName, namedFiles, named)

	// The image of the annotation goes with the namespace, and both branches move.
	for _, name := range []string{"Acme/Claimed", "Acme/Named"} {
		u.hub.Commit(name, newModel("moved", 1<<20).files)
	}
	loseAndRestore("claims")
	u.servesFiles(withName, namedFiles, named)

	// Pods that are older than their claim, or than this release, lack the annotation.
	u.run("kubectl", "annotate", "pods", "--all", "--namespace", team, kube.VolumesAnnotation+"-")
	v.choosesOnlyRegistry("policy", "resourcePolicy: {kind: configmap, name: shoal-volumes}")
}

// servesFiles waits until a Pod runs, and checks the files in one of its folders.
func (i *installation) servesFiles(pod *corev1.Pod, folder string, want *sample) {
	i.t.Helper()
	awaitPod(i.t, i.client, pod, false)
	found := i.run("kubectl", "exec", "--namespace", pod.Namespace, pod.Name, "--", "/testapp", "digests", folder)
	for _, content := range want.files {
		i.expect(found, fmt.Sprintf("%x", sha256.Sum256(content)))
	}
}

// TestReinstallKeepsUploads: after Shoal's namespace was deleted, the built-in registry returns to
// the node with its images.
func TestReinstallKeepsUploads(t *testing.T) {
	if !full {
		t.Skip("run make e2e-full")
	}
	overlap(t)
	u, model := newFirstUser(t, 2), newModel("uploaded", 1<<20)
	u.prepare()
	importReader(t, u.cluster.Nodes...)
	u.install(nil)
	u.run("bin/shoal", "distribute", model.folder(t, "uploaded"))
	u.registryNode()
	volume := func() string {
		return u.run("kubectl", "get", "pv", "shoal-registry", "--output=jsonpath={.metadata.uid}")
	}
	before := volume()

	u.run("kubectl", "delete", "--namespace", shoalNS, "statefulset/shoal-registry", "--cascade=foreground")
	u.run("kubectl", "delete", "namespace", shoalNS, "--timeout=3m")
	u.install(nil)
	model.reads(t, u.client, reader("after", "", claim("uploaded-v1")))
	if volume() != before {
		t.Error("the registry has a new volume")
	}

	// The new claim records the upload, until the registry says that it is gone.
	records := func(want string) {
		u.await(func() error {
			got := u.run("kubectl", "get", "pvc", "shoal-registry", "--namespace", shoalNS,
				`--output=jsonpath={.metadata.annotations.shoal\.dev/only-copies}`)
			if got != want {
				return fmt.Errorf("the only copies are %q, want %q", got, want)
			}
			return nil
		})
	}
	records("default/uploaded:v1")
	u.run("kubectl", "annotate", "--overwrite", "pvc", "shoal-registry", "--namespace", shoalNS,
		"shoal.dev/only-copies=default/gone:v1 default/uploaded:gone")
	records("default/uploaded:v1")
}
