package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/test/cluster"
)

const busyboxImage = "docker.io/library/busybox:1.37"

// newTrainingCluster returns a cluster with Shoal, two nodes, and a stand-in for the guide's image.
func newTrainingCluster(t testing.TB) *installation {
	t.Helper()
	c, client := addCluster(t, newWorld(t), "one", 2)
	i, programs := newInstallation(t, c, client), cluster.Files{}
	for name := range strings.FieldsSeq("sh date head ls mkdir sha256sum sleep") {
		programs["/bin/"+name] = "/usr/bin/" + name
	}
	i.prepare()
	importReader(t, c.Nodes...)
	importPrograms(t, busyboxImage, programs, nil, c.Nodes...)
	i.install(map[string]any{})
	return i
}

// follower starts a Pod that looks at the link latest all the time. See testapp latest.
func (i *installation) follower(node *cluster.Node, selector string) *corev1.Pod {
	i.t.Helper()
	pod := appPod("follower", readerImage, node.Name, "latest", "/checkpoints")
	pod.Spec.SecurityContext = &corev1.PodSecurityContext{RunAsUser: new(int64(1000))}
	mountSelection(pod, "checkpoints", selector)
	return run(i.t, i.client, pod, false)
}

// awaitLatest returns when a follower first saw a folder behind the link, and all folders before it.
func (i *installation) awaitLatest(follower *corev1.Pod, folder string) (at time.Time, seen []string) {
	i.t.Helper()
	i.await(func() (err error) {
		log := logs(i.t, i.client, follower)
		if strings.Contains(log, "testapp:") {
			return wait.Final(fmt.Errorf("the follower has failed:\n%s", log))
		}
		seen = nil
		for line := range strings.Lines(log) {
			stamp, name, _ := strings.Cut(strings.TrimSpace(line), " ")
			if seen = append(seen, name); name == folder {
				at, err = time.Parse(time.RFC3339Nano, stamp)
				return err
			}
		}
		return fmt.Errorf("the follower has seen %v, and not %s", seen, folder)
	})
	return at, seen
}

// awaitImages waits until the built-in registry has exactly these versions.
func (i *installation) awaitImages(want ...string) {
	i.t.Helper()
	i.await(func() error {
		var got []string
		for line := range strings.Lines(i.run("kubectl", "exec", "-n", shoalNS, "shoal-registry-0", "--", "/shoal", "registry", "check")) {
			if name, _, _ := strings.Cut(line, " "); strings.Contains(name, ":step-") && !strings.HasSuffix(name, "-modelpack") {
				got = append(got, name)
			}
		}
		if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
			return fmt.Errorf("the registry has %v, want %v", got, want)
		}
		return nil
	})
}

// TestCheckpointGuide follows docs/checkpoints.md, while a second server checks every state of the link.
func TestCheckpointGuide(t *testing.T) {
	overlap(t)
	page, err := os.ReadFile(filepath.Join(root, "docs/checkpoints.md"))
	must(t, err)
	commands := shownCommands(string(page))
	if len(commands) != 5 {
		t.Fatalf("the guide has the commands %q", commands)
	}
	i := newTrainingCluster(t)
	follow := func(commands ...shownCommand) {
		t.Helper()
		for _, c := range commands {
			i.await(func() error {
				out := i.run("/bin/sh", "-ec", c.script)
				if c.shows(out) {
					return nil
				}
				err := fmt.Errorf("%s prints:\n%s", c.script, out)
				if onlyLooks := strings.Contains(c.script, "deployment/sampler"); !onlyLooks {
					return wait.Final(err)
				}
				return err
			})
		}
	}
	follower := i.follower(i.cluster.Nodes[1], "run=sft")
	follow(commands[:2]...)
	i.run("kubectl", "rollout", "status", "deployment/sampler", "--timeout=3m")
	follow(commands[2:4]...)

	const size = 8_000_000
	i.awaitImages("default/sft:step-8", "default/sft:step-9", "default/sft:step-10")
	i.awaitStored(3*size, 4*size-1)
	_, seen := i.awaitLatest(follower, "sft-step-10")
	stepOf := func(name string) int { n, _ := strconv.Atoi(strings.TrimPrefix(name, "sft-step-")); return n }
	if !slices.IsSortedFunc(seen, func(a, b string) int { return stepOf(a) - stepOf(b) }) {
		t.Errorf("the link has gone back: %v", seen)
	}
	t.Log("the follower has seen", seen)
	if restarts := i.run("kubectl", "get", "pods", "-l", "app=sampler", "-o", "jsonpath={..restartCount}"); restarts != "0" {
		t.Errorf("the sampler has failed %s times", restarts)
	}
	if log := i.run("kubectl", "logs", "job/trainer"); strings.Contains(log, "API server") || strings.Contains(log, "warning") {
		t.Errorf("the trainer has not reached the registry itself, or was warned:\n%s", log)
	}

	follow(commands[4])
	i.awaitStored(0, 1<<20)
	i.run("kubectl", "delete", "pod/follower", "deployment/sampler")
	i.testWhatKeepSpares()

	t.Log("a Pod that cannot reach the registry's Service takes the API server")
	blocked := i.trainer("blocked", filepath.Dir(newModel("blocked", 1<<10).folder(t, "m")))
	blocked.Spec.ServiceAccountName = "trainer"
	blocked.Spec.HostAliases = []corev1.HostAlias{{IP: "127.0.0.1", Hostnames: []string{"shoal-registry." + shoalNS + ".svc"}}}
	run(t, i.client, blocked, false)
	i.expect(i.run("kubectl", "exec", "blocked", "--", "/opt/shoal/shoal", "distribute", "/data/m"), "pass the API server", "claimName")
}

// trainer returns a Pod that has Shoal's program in /opt/shoal, and a folder of this machine in /data.
func (i *installation) trainer(name, data string) *corev1.Pod {
	pod := appPod(name, busyboxImage, i.cluster.Nodes[0].Name, "-c", "sleep 36000")
	program := &corev1.CSIVolumeSource{Driver: "csi.shoal.dev", ReadOnly: new(true), VolumeAttributes: map[string]string{"program": "true"}}
	pod.Spec.Volumes = []corev1.Volume{
		{Name: "shoal", VolumeSource: corev1.VolumeSource{CSI: program}},
		{Name: "data", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: data}}},
	}
	pod.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "shoal", MountPath: "/opt/shoal"}, {Name: "data", MountPath: "/data"}}
	return pod
}

// testWhatKeepSpares: --keep deletes nothing of another team or model, no version without the flag,
// no kept one, and none whose claim a Pod names. That also holds after a restart of the controller.
func (i *installation) testWhatKeepSpares() {
	distribute := func(step string, flags ...string) string {
		dir := newModel(step, 1<<10).folder(i.t, "checkpoint")
		return i.run(append([]string{"bin/shoal", "distribute", dir, "--model-name=rl", "--version=" + step, "--state", i.t.TempDir()}, flags...)...)
	}
	awaitUnused := func(want string) {
		i.await(func() error {
			if got := i.field("rl-step-2", "clusters[0].claimUnused"); got != want {
				return fmt.Errorf("claimUnused is %q, want %q", got, want)
			}
			return nil
		})
	}
	i.run("kubectl", "create", "namespace", "other")
	distribute("step-1", "--keep=1", "--namespace=other")
	distribute("step-1", "--keep=1", "--model-name=second")
	distribute("step-1")
	distribute("step-2", "--keep=1")
	spared := []string{"other/rl:step-1", "default/second:step-1", "default/rl:step-1"}

	waiting := reader("waiting", "", claim("rl-step-2"))
	waiting.Spec.NodeSelector = map[string]string{"no": "node"}
	create(i.t, i.client, waiting)
	awaitUnused("")
	i.run("kubectl", "delete", "pods", "--namespace", shoalNS, "--selector=app.kubernetes.io/component=controller")
	i.expect(distribute("step-3", "--keep=1"), "rl-step-2 stays, because a Pod uses its claim")
	i.awaitImages(append(spared, "default/rl:step-2", "default/rl:step-3")...)

	i.run("kubectl", "delete", "pod", "waiting")
	awaitUnused("true")
	i.expect(distribute("step-4", "--keep=1"), "rl-step-2 deleted", "rl-step-3 deleted")
	i.expect(i.run("bin/shoal", "keep", "rl-step-4"), "kept for good")
	distribute("step-5", "--keep=1")
	i.expect(distribute("step-6", "--keep=1"), "rl-step-5 deleted")
	i.awaitImages(append(spared, "default/rl:step-4", "default/rl:step-6")...)
}

// BenchmarkCheckpoint measures the time from the start of shoal distribute in a Pod until a Pod on
// another node sees the checkpoint. In turns with that, the same Pod pushes the same files to a
// distribution registry on this machine's disk, without TLS.
func BenchmarkCheckpoint(b *testing.B) {
	i, services := newTrainingCluster(b), &sample{reach: map[string]string{}, registryDir: map[string]string{}}
	registry := services.registry(b, "plain", registryserver.Config{}).Addr().String()
	i.run("kubectl", "create", "rolebinding", "trainer", "--clusterrole=shoal-model-editor", "--serviceaccount=default:default")
	data := b.TempDir()
	run(b, i.client, i.trainer("trainer", data), false)
	follower := i.follower(i.cluster.Nodes[1], "run=bench")

	// inPod returns when a command began and ended, without the time of kubectl exec.
	inPod := func(command string) (began, ended time.Time) {
		syscall.Sync()
		out := i.run("kubectl", "exec", "trainer", "--", "/bin/sh", "-ec", "date +%s%N; /opt/shoal/shoal "+command+" >/data/log 2>&1; date +%s%N")
		var from, to int64
		if _, err := fmt.Sscan(out, &from, &to); err != nil {
			b.Fatal(err, out)
		}
		return time.Unix(0, from), time.Unix(0, to)
	}
	median := func(all []float64) float64 { return slices.Sorted(slices.Values(all))[len(all)/2] }
	for _, megabytes := range []int{30, 1024} {
		b.Run(fmt.Sprint(megabytes, "MiB"), func(b *testing.B) {
			var push, command, seen, ratio []float64
			for k := range 5 {
				version := fmt.Sprint(megabytes, "-", k)
				dir := filepath.Join(data, version)
				must(b, os.Rename(newModel(version, megabytes<<20).folder(b, version), dir))
				began, ended := inPod(fmt.Sprintf("push /data/%[1]s %[2]s/bench:%[1]s --plain-http --state /data/push-%[1]s", version, registry))
				push = append(push, ended.Sub(began).Seconds())
				began, ended = inPod(fmt.Sprintf("distribute /data/%[1]s --model-name bench --version %[1]s -l run=bench --keep 3 --state /data/state-%[1]s", version))
				at, _ := i.awaitLatest(follower, "bench-"+version)
				command, seen = append(command, ended.Sub(began).Seconds()), append(seen, at.Sub(began).Seconds())
				ratio = append(ratio, seen[k]/push[k])
				must(b, os.RemoveAll(dir))
			}
			b.Logf("seconds of push: %.2f, of distribute: %.2f, until seen: %.2f", push, command, seen)
			b.Logf("that is %.1f s more than twice the push (target for 1 GiB: 3)", median(seen)-2*median(push))
			for unit, all := range map[string][]float64{"push_%d_s": push, "distribute_%d_s": command, "seen_%d_s": seen, "ratio_%d": ratio} {
				b.ReportMetric(median(all), fmt.Sprintf(unit, megabytes))
			}
		})
	}
}
