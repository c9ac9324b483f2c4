package controlplane

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
)

// mountOf returns the path of the peer's mount that has a folder, or "".
func mountOf(pod corev1.PodSpec, folder string) (path string) {
	for _, m := range pod.Containers[0].VolumeMounts {
		if strings.HasPrefix(folder+"/", m.MountPath+"/") && len(m.MountPath) > len(path) {
			path = m.MountPath
		}
	}
	return path
}

func peerFlags(pod corev1.PodSpec, name string) (values []string) {
	for _, arg := range pod.Containers[0].Args {
		if value, ok := strings.CutPrefix(arg, "--"+name+"="); ok {
			values = append(values, value)
		}
	}
	return values
}

// TestChartForBindMounts: where containerd's folder is a mount, the peer's is inside it. Without access to the cluster,
// the peer gets the folder of the platform's earlier values, too.
func TestChartForBindMounts(t *testing.T) {
	t.Parallel()
	for platform, old := range map[string]string{
		"eks": "/mnt/k8s-disks/0/shoal", "gke": "/mnt/stateful_partition/kube-ephemeral-ssd/shoal", "ack": "/var/lib/container/shoal",
	} {
		values := "--values=" + chart + "/platforms/" + platform + ".yaml"
		_, objects := render(t, chart, values)
		pod := objects["DaemonSet/shoal-peer"].Spec.Template.Spec
		dir := peerFlags(pod, "dir")[0]
		if !strings.HasPrefix(dir, "/var/lib/containerd/") || mountOf(pod, dir) != mountOf(pod, "/var/lib/containerd") {
			t.Errorf("%s: %s is not in the mount of containerd", platform, dir)
		}
		if got := peerFlags(pod, "previous-dir"); !slices.Equal(got, []string{old}) || mountOf(pod, old) == "" {
			t.Errorf("%s: the previous folders are %v, in the mount %q", platform, got, mountOf(pod, old))
		}
		if out, _ := render(t, chart, values, "--set=peer.dir="+old); strings.Contains(out, "previous-") {
			t.Errorf("%s: the peer's folder is a previous one, too", platform)
		}
	}
	_, objects := render(t, chart, "--set=peer.dir=/data/containerd/shoal,peer.containerd.root=/data/containerd")
	if got := mountOf(objects["DaemonSet/shoal-peer"].Spec.Template.Spec, "/data/containerd/shoal"); got != "/data/containerd" {
		t.Errorf("a folder inside containerd's is in the mount %q", got)
	}
	out, err := helm(t, "", "template", "shoal", chart, "--set=peer.previousDirs={/}")
	if err == nil || !strings.Contains(out, "peer.previousDirs=/ is not a folder for models") {
		t.Errorf("the root as a previous folder: %v\n%s", err, out)
	}
}

// TestChartRemembersFolders: each upgrade passes on the folders in which peers have run.
func TestChartRemembersFolders(t *testing.T) {
	t.Parallel()
	s := newBareServer(t)
	kubectl := func(args ...string) string { return s.kubectl(t, append([]string{"--namespace", shoalNS}, args...)...) }
	for _, step := range []struct {
		dir      string
		starts   bool
		previous []string
	}{
		{"/read-only/shoal", false, nil},
		{"/var/lib/shoal", true, nil},
		{"/a/shoal", true, []string{"/var/lib/shoal"}},
		{"/a/shoal", true, []string{"/var/lib/shoal"}},
		{"/b/shoal", true, []string{"/a/shoal", "/var/lib/shoal"}},
		{"/a/shoal", true, []string{"/b/shoal", "/var/lib/shoal"}},
	} {
		s.chart(t, "crds.enabled=false", "peer.dir="+step.dir)
		var set appsv1.DaemonSet
		if err := json.Unmarshal([]byte(kubectl("get", "daemonset", "shoal-peer", "--output=json")), &set); err != nil {
			t.Fatal(err)
		}
		pod := set.Spec.Template.Spec
		if got := peerFlags(pod, "previous-dir"); !slices.Equal(got, step.previous) {
			t.Fatalf("with %s, the previous folders are %v, want %v", step.dir, got, step.previous)
		}
		for _, folder := range step.previous {
			if mountOf(pod, folder) == "" {
				t.Errorf("with %s, the peer does not see %s", step.dir, folder)
			}
		}
		kubectl("delete", "pod", "peer", "--ignore-not-found")
		kubectl("run", "peer", "--image=shoal", `--overrides={"spec": {"serviceAccountName": "shoal-peer"}}`, "--", "--dir="+step.dir)
		if step.starts {
			kubectl("patch", "pod", "peer", "--subresource=status", "--type=merge", "--patch",
				`{"status": {"containerStatuses": [{"name": "peer", "containerID": "containerd://1"}]}}`)
		}
	}
}
