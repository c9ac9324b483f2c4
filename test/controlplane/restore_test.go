package controlplane

import (
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	shoalv1alpha1 "github.com/shoal-project/shoal/api/shoal/v1alpha1"
	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube"
)

// backUp returns objects as Velero restores them: without status, UIDs, owners and bindings. change
// then sees each of them. It ignores kube.NoBackupLabel, which earlier releases did not set.
func (s *server) backUp(t *testing.T, kinds string, change func(*unstructured.Unstructured)) string {
	t.Helper()
	var list unstructured.UnstructuredList
	succeed(t, list.UnmarshalJSON([]byte(s.get(t, kinds, "--all-namespaces", "--output=json"))))
	for i := range list.Items {
		for _, path := range []string{
			"status", "metadata uid", "metadata resourceVersion", "metadata ownerReferences",
			"metadata annotations pv.kubernetes.io/bind-completed",
			"spec claimRef uid", "spec claimRef resourceVersion",
		} {
			unstructured.RemoveNestedField(list.Items[i].Object, strings.Fields(path)...)
		}
		change(&list.Items[i])
	}
	raw, err := list.MarshalJSON()
	succeed(t, err)
	return string(raw)
}

// TestRestore: Shoal takes back what comes from a backup, and nothing else.
func TestRestore(t *testing.T) {
	r := newRegion(t)
	t.Run("Claims", r.restoreClaims)
	t.Run("OtherCluster", r.restoreOfOtherCluster)
}

// restoreClaims restores the volumes before their ModelReplica. Each namespace is one case.
func (r *region) restoreClaims(t *testing.T) {
	s := r.server
	namespaces := []string{"default", "no-claim", "no-volume", "released", "old-digest", "unbound", "forged"}
	var objects string
	for _, name := range namespaces {
		objects += "---\n{apiVersion: v1, kind: Namespace, metadata: {name: " + name + ", labels: {shoal.dev/models: 'true'}}}\n"
	}
	s.applyText(t, objects)
	r.create(t, "m", namespaces...)
	r.until(t, "m", shoalv1alpha1.ConditionVolumesReady, metav1.ConditionTrue, "")
	backup := s.backUp(t, "pv,pvc", func(o *unstructured.Unstructured) {
		set := func(path, value string) {
			succeed(t, unstructured.SetNestedField(o.Object, value, strings.Fields(path)...))
		}
		switch o.GetNamespace() + "/" + o.GetName() {
		case "no-claim/m":
			o.SetName("other")
			set("spec volumeName", "other")
		case "/default.m.no-volume", "/default.m.unbound":
			o.SetName("other." + o.GetName())
			set("spec claimRef name", "other")
		case "/default.m.released":
			set("spec claimRef uid", "earlier")
		case "/default.m.old-digest":
			set("spec csi volumeAttributes image", "example.com/m@sha256:0")
		case "unbound/m": // Velero has copied its files
			set("spec volumeName", "")
		case "forged/m":
			set("spec volumeName", "data")
			set("metadata annotations shoal.dev/handed-over", "default.m")
		}
	})
	s.kubectl(t, "delete", "modelreplica", "default.m")
	s.applyText(t, backup)
	claims := func() string {
		return s.get(t, "pvc", "--all-namespaces", "--output=jsonpath={.items[*].metadata.uid}")
	}
	restored := strings.Fields(claims())

	r.create(t, "m", namespaces...)
	r.until(t, "m", shoalv1alpha1.ConditionVolumesReady, metav1.ConditionFalse, "forged/m that does not belong")
	r.create(t, "m", namespaces[:6]...)
	r.until(t, "m", shoalv1alpha1.ConditionVolumesReady, metav1.ConditionTrue, "6 namespaces")
	s.shows(t, digest, "pv", "default.m.old-digest", "--output=jsonpath={.spec.csi}")
	if wrong := lacks(claims(), restored...); wrong != "" {
		t.Errorf("a claim was replaced: %s", wrong)
	}

	s.kubectl(t, "delete", "modelreplica", "default.m")
	const others = "other.default.m.no-volume other.default.m.unbound m other"
	if left := s.get(t, "pv,pvc", "-A", "--output=jsonpath={.items[*].metadata.name}"); left != others {
		t.Errorf("these are left: %q, want %q", left, others)
	}
}

// restoreOfOtherCluster restores a ModelReplica of a lost hub, without its pull Secret. The new hub
// has written another one before it gets the old ID.
func (r *region) restoreOfOtherCluster(t *testing.T) {
	s := r.server
	r.put(folder, modelFiles(1, 1000))
	s.secret(t, "pull", "kubernetes.io/dockerconfigjson", map[string]string{
		".dockerconfigjson": dockerConfig(pushUser, pushPass),
	})
	create := func(name string) {
		md := theSample(t, name)
		md.Spec.Targets.Registries = md.Spec.Targets.Registries[:1]
		md.Spec.Targets.Registries[0].PullSecret = "pull"
		s.create(t, md)
		s.prints(t, "shoal.dev/login", "get", "modelreplica", "default."+name, "--ignore-not-found", "--output=yaml")
	}
	create("old")
	backup := s.backUp(t, "mrep,mdist", func(*unstructured.Unstructured) {})
	id := s.get(t, "namespace", "kube-system", "--output=jsonpath={.metadata.uid}")
	s.kubectl(t, "delete", "mdist", "old")
	r.gone(t, "modelreplica", "default.old")
	s.applyText(t, strings.ReplaceAll(backup, id, "lost"))
	s.shows(t, "If that hub is gone, run helm upgrade shoal charts/shoal --namespace "+shoalNS+" --reset-then-reuse-values --set hub.id=lost",
		"mdist", "old", `--output=jsonpath={.status.conditions[?(@.type=="Ready")].message}`)
	uid := s.get(t, "modelreplica", "default.old", "--output=jsonpath={.metadata.uid}")
	create("new")

	r.controller.end(syscall.SIGTERM)
	r.start("--tracker", r.trackerURL, "--plaintext", "--region", "cn-hangzhou", "--hub-id", "lost")
	s.until(t, "old", "Distributed", isTrue(v1alpha1.ConditionDistributed))
	s.shows(t, "lost lost", "modelreplicas", `--output=jsonpath={..labels.shoal\.dev/hub}`)
	s.shows(t, uid, "secrets", "--namespace", shoalNS, "--output=jsonpath={..ownerReferences}")
}

// checkBackupExclusions is the part of checkAdmission about Velero's annotation.
func (s *server) checkBackupExclusions(t *testing.T, image string) {
	t.Helper()
	own := "annotations: {shoal.dev/schedule: any, " + kube.VolumesAnnotation + ": 'scratch,v1'}"
	const inline = "volumes: [{name: a, csi: {driver: csi.shoal.dev}}, {name: b, csi: {driver: other}}"
	for pod, want := range map[string]string{
		vllm(own, "", "one", "two", "data", image, "example.com/other", "two"): "scratch,v0,v1,v3,v5",
		strings.Replace(vllm("", ""), "volumes: [", inline, 1):                 "a",
		vllm("namespace: other", "", "one"):                                    "",
	} {
		file := filepath.Join(t.TempDir(), "pod.yaml")
		writeFile(t, file, pod)
		list := s.kubectl(t, "create", "--dry-run=server", "--filename", file,
			`--output=jsonpath={.metadata.annotations.backup\.velero\.io/backup-volumes-excludes}`)
		if got := strings.Join(slices.Sorted(strings.SplitSeq(list, ",")), ","); got != want {
			t.Errorf("%s: backups leave out %q, want %q", pod, got, want)
		}
	}
}

// TestChartBackups: of all volumes of Shoal's Pods, Velero copies only that of the built-in registry.
func TestChartBackups(t *testing.T) {
	t.Parallel()
	_, objects := render(t, chart, "--set=byName.namespaces={default}",
		valuesFile(t, "mirror: {podAnnotations: {"+kube.VolumesAnnotation+": sidecar}}"))
	isNeverCopied := func(v corev1.Volume) bool {
		return v.HostPath != nil || v.Secret != nil || v.ConfigMap != nil || v.Projected != nil || v.DownwardAPI != nil
	}
	var copied []string
	for name, o := range objects {
		excluded := strings.Split(o.Spec.Template.Annotations[kube.VolumesAnnotation], ",")
		for _, v := range o.Spec.Template.Spec.Volumes {
			if !isNeverCopied(v) && !slices.Contains(excluded, v.Name) {
				copied = append(copied, name+" "+v.Name)
			}
		}
	}
	if !slices.Equal(copied, []string{"StatefulSet/shoal-registry images"}) {
		t.Errorf("Velero copies %q", copied)
	}
	mirror := objects["StatefulSet/shoal-mirror"].Spec.Template
	if got := mirror.Annotations[kube.VolumesAnnotation]; got != "sidecar,models" {
		t.Errorf("the mirror excludes %q", got)
	}
}
