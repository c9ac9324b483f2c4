package controlplane

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/remedy"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
)

// chartRegion runs tracker, mirror and controller with the settings that the installed chart gives them. It stands in
// for the kubelet.
type chartRegion struct {
	*surroundings
	tracker, mirror string // their URLs
	stop            func()
}

// followRegion starts a region with one model. Each upgrade by the returned user restarts the region.
func followRegion(t *testing.T) (*chartRegion, *remedy.User) {
	t.Helper()
	r := &chartRegion{surroundings: newSurroundings(t), stop: func() {}}
	t.Cleanup(func() { r.stop() })
	r.server.driver(t, "n1")
	r.put(folder, modelFiles(1, 1<<10))
	r.server.create(t, small(t, "one"))
	r.addLogin("login", pushPass)
	u, _ := r.server.advisee(t)
	upgrade := u.Upgrade
	u.Upgrade = func(flags ...string) {
		upgrade(flags...)
		r.restart()
	}
	u.Upgrade("--set=peer.keepFree=1GiB", "--set-json="+r.upstream("login"))
	r.isWell("one")
	return r, u
}

// addLogin creates a Secret for mirror.upstreams.
func (r *chartRegion) addLogin(name, password string) {
	r.server.kubectl(r.t, "create", "secret", "docker-registry", name, "-n", shoalNS,
		"--docker-server="+hangzhou, "--docker-username="+pushUser, "--docker-password="+password)
}

// upstream returns the value with which the mirror reaches the first registry.
func (r *chartRegion) upstream(secret string) string {
	return fmt.Sprintf(`mirror.upstreams=[{"name": %q, "address": %q, "secret": %q}]`, hangzhou, r.addressOf(hangzhou), secret)
}

// addressOf returns the URL that answers for a host of the example.
func (s *surroundings) addressOf(host string) string {
	at := slices.IndexFunc(s.reach, func(arg string) bool { return strings.HasPrefix(arg, host+"=") })
	return strings.TrimPrefix(s.reach[at], host+"=")
}

// controllerSettings are the beginnings of the controller's flags that need no network of a cluster.
var controllerSettings = []string{
	"--cluster-name", "--create-namespaces", "--steer-pods", "--acr-role-", "--signature-", "--signing-",
	"--engine", "--hub-id", "--fluid-",
}

func (r *chartRegion) restart() {
	t := r.t
	r.stop()
	dir := t.TempDir()
	run := func(pod chartPod, args ...string) *program.Program {
		env := []string{"env", "ALIBABA_CLOUD_ACCESS_KEY_ID=" + accessKey, "ALIBABA_CLOUD_ACCESS_KEY_SECRET=" + accessPass}
		argv := slices.Concat(env, pod.env, []string{r.binary}, args, pod.flags, []string{"--admin=127.0.0.1:0", "--listen=127.0.0.1:0", "--plaintext"})
		place := program.Place{Name: args[0], Logs: dir}
		p, err := place.Start(within(t), args[0], argv...)
		succeed(t, err)
		t.Cleanup(p.Kill)
		return p
	}
	tracker := run(r.server.podOf(t, "deployment/shoal-tracker", "--max-"), "tracker")
	r.tracker = "http://" + tracker.Addr()
	stopMirror := func() {}
	class := r.server.get(t, "statefulset/shoal-mirror", "-n", shoalNS, "-o", "jsonpath={..storageClassName}")
	if class != missingClass { // otherwise, its Pod stays Pending
		pod := r.server.podOf(t, "statefulset/shoal-mirror", "--keep-free", "--quota", "--config", "--reach")
		mirror := run(pod, "mirror", "--dir", filepath.Join(dir, "mirror"), "--tracker", r.tracker)
		r.mirror, stopMirror = "http://"+mirror.Addr(), mirror.Kill
	}
	settings := r.server.podOf(t, "deployment/shoal-controller", controllerSettings...).flags
	controller := r.start(append(settings, "--tracker", r.tracker, "--plaintext", "--region", "cn-hangzhou")...)
	r.stop = func() {
		controller.end(syscall.SIGTERM)
		stopMirror()
		tracker.Kill()
	}
}

// missingClass is a StorageClass that makes no volume.
const missingClass = "missing"

// isWell waits until models are Ready and Healthy.
func (r *chartRegion) isWell(models ...string) {
	r.t.Helper()
	for _, name := range models {
		r.server.until(r.t, name, "Ready and Healthy", func(md *v1alpha1.ModelDistribution) bool {
			return isTrue(v1alpha1.ConditionReady)(md) && isTrue(v1alpha1.ConditionHealthy)(md)
		})
	}
}

// chartPod is what a workload of the chart gives its program.
type chartPod struct{ flags, env []string }

// settingsDir has the volumes with settings in the chart's Pods.
const settingsDir = "/etc/shoal/"

// podOf returns those flags of a workload that have one of these beginnings. The volumes below settingsDir become
// temporary folders.
func (s *server) podOf(t *testing.T, workload string, beginnings ...string) (pod chartPod) {
	t.Helper()
	var object struct {
		Spec struct{ Template corev1.PodTemplateSpec }
	}
	succeed(t, json.Unmarshal([]byte(s.get(t, workload, "-n", shoalNS, "-o", "json")), &object))
	template := object.Spec.Template
	container := template.Spec.Containers[0]
	moved := strings.NewReplacer(settingsDir, t.TempDir()+"/").Replace
	for _, mount := range container.VolumeMounts {
		if !strings.HasPrefix(mount.MountPath, settingsDir) {
			continue
		}
		succeed(t, os.MkdirAll(moved(mount.MountPath), 0o700))
		at := slices.IndexFunc(template.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == mount.Name })
		for name, text := range s.filesOf(t, template.Spec.Volumes[at], template.Annotations) {
			writeFile(t, filepath.Join(moved(mount.MountPath), name), moved(text))
		}
	}
	for _, arg := range container.Args {
		if slices.ContainsFunc(beginnings, func(b string) bool { return strings.HasPrefix(arg, b) }) {
			pod.flags = append(pod.flags, moved(arg))
		}
	}
	for _, variable := range container.Env {
		if strings.Contains(variable.Value, settingsDir) {
			pod.env = append(pod.env, variable.Name+"="+moved(variable.Value))
		}
	}
	return pod
}

// filesOf returns the content of a volume, by the names of its files.
func (s *server) filesOf(t *testing.T, volume corev1.Volume, annotations map[string]string) map[string]string {
	t.Helper()
	core, files := kubernetes.NewForConfigOrDie(s.control.Config()).CoreV1(), map[string]string{}
	secret := func(name string) map[string][]byte {
		found, err := core.Secrets(shoalNS).Get(within(t), name, metav1.GetOptions{})
		succeed(t, err)
		return found.Data
	}
	switch {
	case volume.ConfigMap != nil:
		found, err := core.ConfigMaps(shoalNS).Get(within(t), volume.ConfigMap.Name, metav1.GetOptions{})
		succeed(t, err)
		return found.Data
	case volume.Secret != nil:
		for name, content := range secret(volume.Secret.SecretName) {
			files[name] = string(content)
		}
	case volume.DownwardAPI != nil:
		for _, item := range volume.DownwardAPI.Items {
			files[item.Path] = annotations[strings.Split(item.FieldRef.FieldPath, "'")[1]]
		}
	case volume.Projected != nil:
		for _, source := range volume.Projected.Sources {
			for _, item := range source.Secret.Items {
				files[item.Path] = string(secret(source.Secret.Name)[item.Key])
			}
		}
	default:
		t.Fatalf("the volume %s is of an unknown kind", volume.Name)
	}
	return files
}
