package controlplane

import (
	"bytes"
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/testkit/ports"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// kubelet replaces the Job controller and a kubelet. It runs the command of a Job as a process on this machine, with
// files instead of mounts and with a real token of the Job's ServiceAccount.
type kubelet struct {
	*surroundings
	client kubernetes.Interface
	seen   map[string]bool   // Jobs, by UID
	inJobs []string          // flags of a hub that packs in Jobs
	claims map[string]string // folders with the files of the volumes, by PVC
}

func newKubelet(s *surroundings) *kubelet {
	s.t.Helper()
	client, err := kubernetes.NewForConfig(s.server.control.Config())
	if err != nil {
		s.t.Fatal(err)
	}
	address := "127.0.0.1:" + ports.Port(s.t) // the same for every hub of the test
	return &kubelet{s, client, map[string]bool{}, []string{
		"--packer=job", "--packer-image=registry.example.com/shoal:test", "--packer-hub=https://" + address, "--listen=" + address, "--certs=" + s.t.TempDir(),
	}, map[string]string{}}
}

// job waits for a new Job.
func (k *kubelet) job() *batchv1.Job {
	k.t.Helper()
	var found *batchv1.Job
	await(k.t, func() string {
		list, err := k.client.BatchV1().Jobs("default").List(within(k.t), metav1.ListOptions{LabelSelector: "shoal.dev/pack"})
		if err != nil {
			k.t.Fatal(err)
		}
		for i := range list.Items {
			if job := &list.Items[i]; !k.seen[string(job.UID)] {
				k.seen[string(job.UID)], found = true, job
				return ""
			}
		}
		return "there is no Job"
	})
	return found
}

// pod is the process of a Pod.
type pod struct {
	*exec.Cmd
	t    *testing.T
	out  bytes.Buffer
	gone chan struct{}
}

// run starts a Pod of a Job, with an empty disk.
func (k *kubelet) run(job *batchv1.Job) *pod {
	k.t.Helper()
	dir := k.t.TempDir()
	spec := job.Spec.Template.Spec
	container := spec.Containers[0]
	places := map[string]string{} // by volume
	for _, v := range spec.Volumes {
		places[v.Name] = filepath.Join(dir, v.Name)
		files := map[string][]byte{}
		switch {
		case v.PersistentVolumeClaim != nil:
			places[v.Name] = k.claims[v.PersistentVolumeClaim.ClaimName]
			continue
		case v.DownwardAPI != nil:
			item := v.DownwardAPI.Items[0]
			name := strings.TrimSuffix(strings.TrimPrefix(item.FieldRef.FieldPath, "metadata.annotations['"), "']")
			files[item.Path] = []byte(job.Spec.Template.Annotations[name])
		case v.Secret != nil:
			secret, err := k.client.CoreV1().Secrets(job.Namespace).Get(within(k.t), v.Secret.SecretName, metav1.GetOptions{})
			if err != nil {
				k.t.Fatal(err)
			}
			files = secret.Data
		case v.Projected != nil:
			files[v.Projected.Sources[0].ServiceAccountToken.Path] = k.token(job, v.Projected.Sources[0].ServiceAccountToken.Audience)
		case v.EmptyDir == nil:
			k.t.Fatalf("a volume of an unknown kind: %+v", v)
		}
		if err := os.Mkdir(places[v.Name], 0o700); err != nil {
			k.t.Fatal(err)
		}
		for name, content := range files {
			if err := os.WriteFile(filepath.Join(places[v.Name], name), content, 0o600); err != nil {
				k.t.Fatal(err)
			}
		}
	}
	secrets := filepath.Join(dir, "secrets") // the folder of those mounts
	if err := os.Mkdir(secrets, 0o700); err != nil {
		k.t.Fatal(err)
	}
	args := container.Args
	for _, m := range container.VolumeMounts {
		if name, ok := strings.CutPrefix(m.MountPath, "/secrets/"); ok {
			if err := os.Rename(places[m.Name], filepath.Join(secrets, name)); err != nil {
				k.t.Fatal(err)
			}
			continue
		}
		args = replace(args, m.MountPath, places[m.Name])
	}
	p := &pod{t: k.t, Cmd: exec.CommandContext(k.t.Context(), k.binary, replace(args, "/secrets", secrets)...), gone: make(chan struct{})}
	p.Env = append(os.Environ(), "ALIBABA_CLOUD_ACCESS_KEY_ID="+accessKey, "ALIBABA_CLOUD_ACCESS_KEY_SECRET="+accessPass, "HOME="+dir)
	p.Env = append(p.Env, k.podEnv...)
	p.Stderr = &p.out
	if err := p.Start(); err != nil {
		k.t.Fatal(err)
	}
	go func() {
		defer close(p.gone)
		_ = p.Wait()
	}()
	k.t.Cleanup(func() {
		p.end(syscall.SIGKILL)
		if k.t.Failed() {
			k.t.Logf("pod:\n%s", &p.out)
		}
		if bytes.Contains(p.out.Bytes(), []byte(accessPass)) || bytes.Contains(p.out.Bytes(), []byte(pushPass)) {
			k.t.Error("the log tells a secret")
		}
	})
	return p
}

// replace replaces the path of a mount.
func replace(args []string, mount, at string) []string {
	var out []string
	for _, arg := range args {
		if rest, ok := strings.CutPrefix(arg, mount); ok && (rest == "" || rest[0] == '/') {
			arg = at + rest
		}
		out = append(out, arg)
	}
	return out
}

// token returns a token for a new Pod of a Job.
func (k *kubelet) token(job *batchv1.Job, audience string) []byte {
	k.t.Helper()
	template := job.Spec.Template
	object, err := k.client.CoreV1().Pods(job.Namespace).Create(within(k.t), &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{GenerateName: job.Name + "-", Annotations: template.Annotations}, Spec: template.Spec,
	}, metav1.CreateOptions{})
	if err != nil {
		k.t.Fatal(err)
	}
	request, err := k.client.CoreV1().ServiceAccounts(job.Namespace).CreateToken(within(k.t), template.Spec.ServiceAccountName, &authenticationv1.TokenRequest{
		Spec: authenticationv1.TokenRequestSpec{
			Audiences: []string{audience}, BoundObjectRef: &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: object.Name, UID: object.UID},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		k.t.Fatal(err)
	}
	return []byte(request.Status.Token)
}

func (p *pod) awaitEnd() {
	p.t.Helper()
	wait.Receive(p.t, "the end of the Pod", p.gone)
}

func (p *pod) end(sig syscall.Signal) {
	_ = p.Process.Signal(sig) // it may have ended
	p.awaitEnd()
}

// packObjects returns everything that the hub has created for packings, in all namespaces.
func (k *kubelet) packObjects() string {
	return strings.TrimSpace(k.server.get(k.t, "jobs,configmaps,serviceaccounts,roles,rolebindings", "-A", "-l", "shoal.dev/pack", "-o", "name"))
}

// waitGone waits until a Job is deleted.
func (k *kubelet) waitGone(job *batchv1.Job) {
	k.t.Helper()
	await(k.t, func() string {
		now, err := k.client.BatchV1().Jobs(job.Namespace).Get(within(k.t), job.Name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) || err == nil && now.UID != job.UID {
			return ""
		}
		if err != nil {
			k.t.Fatal(err)
		}
		return "the Job " + job.Name + " is still there"
	})
}

// TestPackJob: a Job without any permission in the API server packs the example, and nothing of the Job is left behind.
func TestPackJob(t *testing.T) {
	s := newJobSurroundings(t)
	shard := tier.Pick[int64](1<<20, 20<<20)
	files := modelFiles(1, int(shard))
	s.put(folder, files)
	k := newKubelet(s)
	s.start(k.inJobs...)
	s.server.create(t, theSample(t, "one"))
	job := k.job()
	raw, err := json.Marshal(job)
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(raw, []byte(accessPass)) || bytes.Contains(raw, []byte(pushPass)) {
		t.Error("the Job's specification tells a secret")
	}
	account := "system:serviceaccount:default:" + job.Spec.Template.Spec.ServiceAccountName
	for _, what := range []string{"get configmaps/" + job.Name, "update configmaps/" + job.Name, "get secrets/access", "create pods", "create tokenreviews"} {
		out, _ := exec.CommandContext(within(t), filepath.Join(tools, "kubectl"), append([]string{"--kubeconfig", s.server.kubeconfig, "auth", "can-i", "--as", account}, strings.Fields(what)...)...).Output() // it fails if the answer is no
		if got := strings.TrimSpace(string(out)); got != "no" {
			t.Errorf("may the Job %s: %s", what, got)
		}
	}
	p := k.run(job)
	md := s.server.until(t, "one", "Synced", isTrue(v1alpha1.ConditionSynced))
	p.awaitEnd()
	if p.ProcessState.ExitCode() != 0 {
		t.Errorf("the Pod ended with %s", p.ProcessState)
	}
	s.holds(hangzhou, "qwen/qwen3-8b", "v1", files)
	s.holds(beijing, "test/qwen3-8b", "v1", files)
	if p := md.Status.Packing; p == nil || p.DoneBytes < 4*shard || md.Status.Revision == "" || md.Status.Bytes < 4*shard {
		t.Errorf("packing %+v, status %+v", p, md.Status)
	}
	k.waitGone(job)
	if left := k.packObjects(); left != "" {
		t.Errorf("left behind:\n%s", left)
	}
}

// TestPackJobKilled: after the Pod and the controller were killed during a packing, the next ones continue at the same
// place.
func TestPackJobKilled(t *testing.T) {
	tier.Long(t)
	s := newJobSurroundings(t)
	shard := killedShard(t)
	files := modelFiles(1, int(shard))
	s.put(folder, files)
	// The first three quarters of each shard are sent. The rest waits until the first Pod is dead.
	gate := make(chan struct{})
	s.failOSS(func(r *http.Request) osstest.Fault {
		var off, end int64
		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "safetensors") && rangeOf(r, &off, &end) && end > shard*3/4 {
			return osstest.Fault{Fault: faults.Fault{Wait: gate}}
		}
		return osstest.Fault{}
	})
	k := newKubelet(s)
	hub := s.start(k.inJobs...)
	s.server.create(t, theSample(t, "one"))
	job := k.job()
	p := k.run(job)
	s.server.until(t, "one", "half of it is packed", func(md *v1alpha1.ModelDistribution) bool {
		return md.Status.Packing != nil && md.Status.Packing.DoneBytes > 2*shard
	})
	p.end(syscall.SIGKILL)
	hub.end(syscall.SIGKILL)
	close(gate)
	s.failOSS(nil)
	received, read := s.members[hangzhou].Received(), s.read(folder, files)
	s.start(k.inJobs...)
	k.run(job) // the next Pod of the same Job
	s.server.until(t, "one", "Synced", isTrue(v1alpha1.ConditionSynced))
	s.holds(hangzhou, "qwen/qwen3-8b", "v1", files)
	again, sent := s.read(folder, files)-read, s.members[hangzhou].Received()-received
	t.Logf("before the kill %d MiB were read and %d received, after it %d and %d, of %d", read>>20, received>>20, again>>20, sent>>20, 4*shard>>20)
	if again > 3*shard || sent > 3*shard {
		t.Errorf("after the kill %d bytes were read and %d sent, of %d", again, sent, 4*shard)
	}
	k.waitGone(job)
	if len(k.seen) != 1 {
		t.Errorf("%d Jobs", len(k.seen))
	}
}

// TestPackJobFaults: errors in a Job appear in the status like errors of a packing in the hub. A new Job continues when
// they are corrected.
func TestPackJobFaults(t *testing.T) {
	tier.Long(t)
	s := newJobSurroundings(t)
	files := modelFiles(1, 1<<20)
	s.put(folder, files)
	k := newKubelet(s)
	s.start(k.inJobs...)

	t.Run("Source", func(t *testing.T) {
		s.server.secret(t, "wrong", "Opaque", map[string]string{"akId": accessKey, "akSecret": "guess"})
		s.server.create(t, theSample(t, "one", func(md *v1alpha1.ModelDistribution) { md.Spec.ModelSource.OSS.Secret = "wrong" }))
		p := k.run(k.job())
		p.awaitEnd()
		if p.ProcessState.ExitCode() != 1 {
			t.Errorf("the Pod ended with %s", p.ProcessState)
		}
		s.server.until(t, "one", "its failure", func(md *v1alpha1.ModelDistribution) bool {
			_, reason, message := conditionOf(md, v1alpha1.ConditionSourceResolved)
			return reason == "SourceFailed" && strings.Contains(message, "SignatureDoesNotMatch")
		})
		s.server.secret(t, "wrong", "Opaque", map[string]string{"akId": accessKey, "akSecret": accessPass})
		k.run(k.job())
		s.server.until(t, "one", "Synced", isTrue(v1alpha1.ConditionSynced))
	})

	t.Run("FirstRegistryDown", func(t *testing.T) { // the registry near the source is down: the model is packed into the other one
		s.server.create(t, theSample(t, "two", func(md *v1alpha1.ModelDistribution) { md.Spec.ModelName = "two" }))
		first := k.job() // the hub would start none for a registry that is down already
		s.fail(hangzhou, down)
		k.run(first).awaitEnd()
		k.run(k.job())
		s.server.until(t, "two", "packed into the other registry", isTrue(v1alpha1.ConditionPackaged))
		s.fail(hangzhou, nil)
		s.server.until(t, "two", "Synced after it is up again", isTrue(v1alpha1.ConditionSynced))
		s.holds(hangzhou, "qwen/two", "v1", files)
	})

	t.Run("NoSecret", func(t *testing.T) { // no Pod is started that would wait for it
		s.server.create(t, theSample(t, "three", func(md *v1alpha1.ModelDistribution) {
			md.Spec.ModelName, md.Spec.ModelSource.OSS.Secret = "three", "gone"
		}))
		s.server.until(t, "three", "its failure", func(md *v1alpha1.ModelDistribution) bool {
			_, reason, message := conditionOf(md, v1alpha1.ConditionSourceResolved)
			return reason == "SecretUnusable" && strings.Contains(message, "Secret gone")
		})
		s.server.kubectl(t, "delete", "mdist", "three")
		if left := k.packObjects(); left != "" {
			t.Errorf("left behind:\n%s", left)
		}
	})
}

// TestPackJobUnwanted: a Job ends when the object is paused or deleted, or when the source or the certificate authority
// changes. A Pod that continues to run has no effect.
func TestPackJobUnwanted(t *testing.T) {
	s := newJobSurroundings(t)
	files := modelFiles(1, 1<<20)
	s.put(folder, files)
	s.put("other", files)
	gate := make(chan struct{})
	s.failOSS(func(r *http.Request) osstest.Fault {
		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "safetensors") {
			return osstest.Fault{Fault: faults.Fault{Wait: gate}}
		}
		return osstest.Fault{}
	})
	k := newKubelet(s)
	s.start(k.inJobs...)
	s.server.create(t, theSample(t, "one"))
	first := k.job()
	old := k.run(first)
	s.server.until(t, "one", "its revision", func(md *v1alpha1.ModelDistribution) bool { return md.Status.Revision != "" })

	s.server.kubectl(t, "patch", "mdist", "one", "--type=merge", "-p", `{"spec":{"paused":true}}`)
	k.waitGone(first)
	if left := k.packObjects(); !strings.Contains(left, "configmap/"+first.Name) {
		t.Errorf("the state of the packing is not kept: %s", left)
	}
	s.server.kubectl(t, "patch", "mdist", "one", "--type=merge", "-p", `{"spec":{"paused":false}}`)
	second := k.job()
	old.awaitEnd() // it learns that another attempt has replaced it
	if !strings.Contains(old.out.String(), "another attempt") {
		t.Errorf("the first Pod says %s", &old.out)
	}
	kept, err := k.client.CoreV1().ConfigMaps(shoalNS).Get(within(t), first.Name, metav1.GetOptions{})
	if err != nil || kept.Annotations["shoal.dev/pack-report"] != "" {
		t.Errorf("the first Pod reports for the second: %v, %v", kept.Annotations, err)
	}

	s.server.kubectl(t, "patch", "mdist", "one", "--type=merge", "-p", `{"spec":{"modelSource":{"oss":{"path":"other"}}}}`)
	k.waitGone(second)
	third := k.job()
	if task := third.Spec.Template.Annotations["shoal.dev/pack-task"]; !strings.Contains(task, `"other"`) {
		t.Errorf("the third Job's task is %s", task)
	}
	close(gate)
	s.failOSS(nil)

	// A Pod that trusts only the old authority could soon no longer report.
	s.server.kubectl(t, "annotate", "secret", "shoal-ca", "-n", shoalNS, "shoal.dev/replace=now")
	k.waitGone(third)
	if task := k.job().Spec.Template.Annotations["shoal.dev/pack-task"]; strings.Count(task, "BEGIN CERTIFICATE") != 2 {
		t.Errorf("the next Job's task is %s", task)
	}

	s.server.kubectl(t, "delete", "mdist", "one")
	if left := k.packObjects(); left != "" {
		t.Errorf("left behind:\n%s", left)
	}
}

// TestPackJobDies: a Job that has failed without a report is replaced.
func TestPackJobDies(t *testing.T) {
	s := newJobSurroundings(t)
	files := modelFiles(1, 1<<20)
	s.put(folder, files)
	k := newKubelet(s)
	s.start(k.inJobs...)
	s.server.create(t, theSample(t, "one"))
	job := k.job()
	now := metav1.Now()
	job.Status.StartTime = &now
	for _, kind := range []batchv1.JobConditionType{batchv1.JobFailureTarget, batchv1.JobFailed} {
		job.Status.Conditions = append(job.Status.Conditions, batchv1.JobCondition{
			Type: kind, Status: corev1.ConditionTrue, Reason: "BackoffLimitExceeded", Message: "Job has reached the specified backoff limit", LastTransitionTime: now,
		})
	}
	if _, err := k.client.BatchV1().Jobs("default").UpdateStatus(within(t), job, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	s.server.until(t, "one", "its failure", func(md *v1alpha1.ModelDistribution) bool {
		_, _, message := conditionOf(md, v1alpha1.ConditionPackaged)
		return strings.Contains(message, "BackoffLimitExceeded") && strings.Contains(message, "kubectl logs --namespace default")
	})
	p := k.run(k.job())
	s.server.until(t, "one", "Synced", isTrue(v1alpha1.ConditionSynced))
	p.awaitEnd()
	if p.ProcessState.ExitCode() != 0 {
		t.Errorf("the Pod ended with %s", p.ProcessState)
	}
}

// TestPackJobHubAway: a Pod continues to pack while there is no hub, and reports its result to the next hub. The next
// hub also deletes what the first one could not.
func TestPackJobHubAway(t *testing.T) {
	s := newJobSurroundings(t)
	files := modelFiles(1, 1<<20)
	s.put(folder, files)
	gate := make(chan struct{})
	s.failOSS(func(r *http.Request) osstest.Fault {
		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "safetensors") {
			return osstest.Fault{Fault: faults.Fault{Wait: gate}}
		}
		return osstest.Fault{}
	})
	k := newKubelet(s)
	hub := s.start(k.inJobs...)
	s.server.create(t, theSample(t, "one"))
	job := k.job()
	p := k.run(job)
	s.server.until(t, "one", "its revision", func(md *v1alpha1.ModelDistribution) bool { return md.Status.Revision != "" })
	hub.end(syscall.SIGKILL)
	close(gate)
	await(t, func() string {
		if !s.tagged(hangzhou, "qwen/qwen3-8b", "v1") {
			return "the Pod does not pack without a hub"
		}
		return ""
	})
	// As after an uninstallation: the finalizer is removed, and the ModelDistribution is deleted.
	gone := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{
		Name: "shoal-pack-gone", Labels: map[string]string{"shoal.dev/pack": "gone"}, Annotations: map[string]string{"shoal.dev/pack-of": "default/gone"},
	}}
	if _, err := k.client.CoreV1().ConfigMaps(shoalNS).Create(within(t), gone, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	s.start(k.inJobs...)
	s.server.until(t, "one", "Synced", isTrue(v1alpha1.ConditionSynced))
	p.awaitEnd()
	if p.ProcessState.ExitCode() != 0 || len(k.seen) != 1 {
		t.Errorf("the Pod ended with %s, of %d Jobs", p.ProcessState, len(k.seen))
	}
	k.waitGone(job)
	await(t, k.packObjects)
}

// TestPackJobAfterSecondUpload: a Job gives a restored object its digest, although the registries have
// nothing, and the bucket has other checksums.
func TestPackJobAfterSecondUpload(t *testing.T) {
	s := newJobSurroundings(t)
	files := modelFiles(1, 1<<10)
	s.put(folder, files)
	k := newKubelet(s)
	s.start(k.inJobs...)
	s.server.create(t, theSample(t, "one"))
	k.run(k.job())
	backup := s.server.until(t, "one", "its annotation has the content", func(md *v1alpha1.ModelDistribution) bool {
		return strings.Contains(md.Annotations[v1alpha1.RecordAnnotation], "crc64-ecma:")
	})
	for name, content := range files {
		again := osstest.Bytes(content)
		again.ETag, again.CRC64 = `"in-parts-2"`, ""
		s.oss.Put(bucket, folder+"/"+name, again)
	}
	restored := theSample(t, "two")
	restored.Annotations = map[string]string{v1alpha1.RecordAnnotation: backup.Annotations[v1alpha1.RecordAnnotation]}
	for i := range restored.Spec.Targets.Registries {
		restored.Spec.Targets.Registries[i].Namespace = "empty"
	}
	s.server.create(t, restored)
	k.run(k.job())
	if md := s.server.until(t, "two", "Synced", isTrue(v1alpha1.ConditionSynced)); md.Status.Digest != backup.Status.Digest {
		t.Errorf("want the image %s: %+v", backup.Status.Digest, md.Status)
	}
}
