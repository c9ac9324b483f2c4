package packing

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/uuid"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// Jobs packs models in Jobs. It is the hub's side of a packing. All of its state is in the API server, so a restarted hub
// continues with the Jobs that exist.
type Jobs struct {
	cfg        JobConfig
	registries *registries.Client
	client     client.Client
	apiServer  client.Reader // for reads that must be current; client's cache may be stale
	reach      map[string]string
}

// NewJobs returns Jobs. apiServer must not be a cache. reach is as in registries.NewClient.
func NewJobs(cfg JobConfig, registries *registries.Client, c client.Client, apiServer client.Reader, reach map[string]string) (*Jobs, error) {
	if cfg.Image == "" || cfg.Namespace == "" || cfg.URL == "" || cfg.Authority == nil {
		return nil, errors.New("packing: JobConfig needs Image, Namespace, URL and Authority")
	}
	return &Jobs{cfg: cfg, registries: registries, client: c, apiServer: apiServer, reach: reach}, nil
}

// pollInterval is how often the hub reads the report of a Job.
const pollInterval = time.Second

// Pack packs md into the registry md.Spec.Targets.Registries[to]. It uses the existing Job if there is one for the same
// task, and returns when the Job has ended. If ctx ends first, the Job continues: DeleteJob ends it.
func (j *Jobs) Pack(ctx context.Context, md *v1alpha1.ModelDistribution, to int, report func(Progress)) (Result, error) {
	task := newJobTask(md, to, j.reach)
	if err := j.checkInputs(ctx, task); err != nil {
		return Result{}, err
	}
	account, err := j.chooseAccount(ctx, md.Namespace)
	if err != nil {
		return Result{}, fmt.Errorf("look for the ServiceAccount of the packing: %w", err)
	}
	task.Account, task.Roles = account, j.registries.Roles.Only(md.Namespace)
	task.URL, task.Pod = j.cfg.URL+ReportsPath+string(md.UID), j.cfg.Pod.digest()
	task.Uploads = j.cfg.Uploads
	if task.builtInGrant().Repository != "" {
		task.BuiltIn = j.cfg.BuiltIn
	}
	var counted int64
	for first := true; ; first = false {
		authority, err := j.cfg.Authority()
		if err != nil {
			return Result{}, err
		}
		task.Authority = string(authority)
		job, reported, err := j.readReport(ctx, md)
		if err != nil {
			return Result{}, err
		}
		if first && !canContinue(job, reported) || job != nil && job.Annotations[inputAnnotation] != task.fingerprint() {
			if err := j.startJob(ctx, md, task); err != nil {
				return Result{}, err
			}
			continue
		}
		if !first { // an earlier call, perhaps of another controller, has counted what a running Job had read
			j.countRead(counted, reported.ReadBytes)
		}
		counted = reported.ReadBytes
		result, ended, err := jobOutcome(job, reported)
		if reported != (jobReport{}) {
			report(reported.progress())
		} else if !ended {
			report(Progress{WaitsFor: startProblem(job, time.Now())})
		}
		if ended {
			return result, j.withAccountAdvice(task, err)
		}
		if err := retry.Sleep(ctx, pollInterval); err != nil {
			return Result{}, err
		}
	}
}

// countRead counts the bytes between two reports. A Pod that replaces another one begins at 0.
func (j *Jobs) countRead(before, now int64) {
	if now < before {
		before = 0
	}
	if j.cfg.CountRead != nil {
		j.cfg.CountRead(int(now - before))
	}
}

// canContinue reports whether an existing Job is still packing, or has packed the model.
func canContinue(job *batchv1.Job, reported jobReport) bool {
	return job != nil && job.DeletionTimestamp.IsZero() && reported.Error == nil && (reported.Digest != "" || jobError(job) == nil)
}

// errJobDeleted means that somebody else deleted the Job while the hub waited for it.
var errJobDeleted = errors.New("the Job that packs the model was deleted")

// jobOutcome returns the result of a packing, or the error with which it has failed. ended is false while the Job is
// packing. The Pod's report takes precedence, because the Job's status lags behind it.
func jobOutcome(job *batchv1.Job, reported jobReport) (result Result, ended bool, err error) {
	switch {
	case reported.Digest != "":
		return Result{
			Digest: digest.Digest(reported.Digest), Revision: reported.Revision,
			Bytes: reported.ImageBytes, Rules: reported.Rules, LeftOut: reported.LeftOut, Verified: reported.Verified,
		}, true, nil
	case reported.Error != nil:
		return Result{}, true, reported.Error.err()
	case job == nil:
		return Result{}, true, errJobDeleted
	}
	err = jobError(job)
	return Result{}, err != nil, err
}

// jobError returns why a Job has ended without a report of its result, nil if it has not ended.
func jobError(job *batchv1.Job) error {
	for _, c := range job.Status.Conditions {
		if c.Type == batchv1.JobFailed && c.Status == corev1.ConditionTrue {
			return fmt.Errorf("the Job %s/%s has failed, %s: %s. %s", job.Namespace, job.Name, c.Reason, c.Message,
				problem.See("kubectl logs --namespace "+job.Namespace+" job/"+job.Name+" --container "+containerName))
		}
		if c.Type == batchv1.JobComplete && c.Status == corev1.ConditionTrue {
			return fmt.Errorf("the Job %s/%s has succeeded, but did not report a result", job.Namespace, job.Name)
		}
	}
	return nil
}

// podStartTime is how long a Pod may take to start before the status mentions it.
const podStartTime = 30 * time.Second

// startProblem returns a message for the status if the Pod of a Job has not started after podStartTime. One cause is a
// node that cannot attach the volume. It returns "" if there is no problem.
func startProblem(job *batchv1.Job, now time.Time) string {
	if now.Sub(job.CreationTimestamp.Time) < podStartTime || job.Status.Ready != nil && *job.Status.Ready > 0 {
		return ""
	}
	return "the Pod that packs the model has not started. " + seePods(job)
}

func seePods(job *batchv1.Job) string {
	return problem.See("kubectl describe pods --namespace " + job.Namespace + " --selector job-name=" + job.Name)
}

// readReport returns the Job of md, nil if there is none, and the last report of its Pod.
func (j *Jobs) readReport(ctx context.Context, md *v1alpha1.ModelDistribution) (*batchv1.Job, jobReport, error) {
	// The Job is read before the report: if the Job has ended, the report that is read afterwards is its last one.
	var job batchv1.Job
	err := j.apiServer.Get(ctx, client.ObjectKey{Namespace: md.Namespace, Name: objectName(md)}, &job)
	if apierrors.IsNotFound(err) {
		return nil, jobReport{}, nil
	}
	if err != nil {
		return nil, jobReport{}, err
	}
	state := metav1.PartialObjectMetadata{TypeMeta: configMapType} // only the metadata: the content has up to 900 KiB
	err = j.apiServer.Get(ctx, client.ObjectKey{Namespace: j.cfg.Namespace, Name: job.Name}, &state)
	if err != nil || state.Annotations[attemptAnnotation] != job.Annotations[attemptAnnotation] {
		return &job, jobReport{}, client.IgnoreNotFound(err)
	}
	report, err := parseReport(state.Annotations[reportAnnotation])
	if isOpen := report.Digest == "" && report.Error == nil; isOpen && isAbandoned(&job, state.Annotations, time.Now()) {
		report.Error = &reportedError{Message: "the container that packs the model has stopped, and no other has started. " + seePods(&job)}
	}
	return &job, report, err
}

// abandonTime is ten times the longest pause between two reports.
const abandonTime = 5 * time.Minute

// isAbandoned reports whether a Job that has begun to pack has been without a running container for long. After a crash,
// a sidecar keeps the Pod from ending, so the Job neither fails nor starts another Pod.
func isAbandoned(job *batchv1.Job, state map[string]string, now time.Time) bool {
	last, err := time.Parse(time.RFC3339Nano, state[reportTimeAnnotation])
	if err != nil || state[reportAnnotation] == "" || now.Sub(last) < abandonTime {
		return false
	}
	return job.Status.Active > 0 && job.Status.Ready != nil && *job.Status.Ready == 0
}

var configMapType = metav1.TypeMeta{APIVersion: "v1", Kind: "ConfigMap"}

// startJob replaces the Job of md, if there is one, by a new Job that continues from the stored state.
func (j *Jobs) startJob(ctx context.Context, md *v1alpha1.ModelDistribution, task jobTask) error {
	if err := j.deleteJob(ctx, md); err != nil {
		return err
	}
	if err := j.client.Create(ctx, newServiceAccount(md)); err != nil && !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("create the ServiceAccount of the packing: %w", err)
	}
	task.Attempt = string(uuid.NewUUID())
	// From now on, the report server rejects Pods of earlier attempts.
	state := j.stateConfigMap(md)
	state.Annotations = map[string]string{attemptAnnotation: task.Attempt, distributionAnnotation: md.Namespace + "/" + md.Name}
	state.Annotations[accountAnnotation] = task.Account
	grant := task.builtInGrant()
	state.Annotations[repositoryAnnotation], state.Annotations[tagAnnotation] = grant.Repository, grant.Tag
	err := j.client.Create(ctx, state)
	if apierrors.IsAlreadyExists(err) {
		patch := client.RawPatch(types.MergePatchType, fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%q,%q:%q,%q:%q,%q:%q,%q:null}}}`,
			attemptAnnotation, task.Attempt, accountAnnotation, task.Account,
			repositoryAnnotation, grant.Repository, tagAnnotation, grant.Tag, reportAnnotation))
		err = j.client.Patch(ctx, state, patch)
	}
	if err != nil {
		return fmt.Errorf("prepare the ConfigMap %s/%s for the packing: %w", state.Namespace, state.Name, err)
	}
	job := newJob(md, task, j.cfg)
	if err := j.cfg.Pod.apply(&job.Spec.Template); err != nil {
		return err
	}
	if err := j.client.Create(ctx, job); err != nil {
		return fmt.Errorf("create the Job of the packing: %w", err)
	}
	return nil
}

// stateConfigMap returns the metadata of the ConfigMap with the state of a packing.
func (j *Jobs) stateConfigMap(md *v1alpha1.ModelDistribution) *corev1.ConfigMap {
	return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: objectName(md), Namespace: j.cfg.Namespace, Labels: map[string]string{JobLabel: string(md.UID)}}}
}

// DeleteJob deletes the Job of md if there is one. With keepState, a later packing continues from its state. Otherwise
// everything that belongs to the packing is deleted.
func (j *Jobs) DeleteJob(ctx context.Context, md *v1alpha1.ModelDistribution, keepState bool) error {
	// From the cache, because this runs in almost every reconciliation.
	err := j.client.Get(ctx, client.ObjectKey{Namespace: md.Namespace, Name: objectName(md)}, &batchv1.Job{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return err
	}
	if keepState {
		return j.deleteJob(ctx, md)
	}
	return j.DeleteAll(ctx, md)
}

// DeleteAll deletes everything that was created for the packing of md.
func (j *Jobs) DeleteAll(ctx context.Context, md *v1alpha1.ModelDistribution) error {
	if err := j.client.Delete(ctx, j.stateConfigMap(md)); client.IgnoreNotFound(err) != nil {
		return err
	}
	err := client.IgnoreNotFound(j.client.Delete(ctx, newServiceAccount(md)))
	if err == nil {
		err = j.deleteJob(ctx, md) // it is last: as long as it exists, DeleteJob tries again
	}
	// A namespace in which the hub has no rights must not hold up the deletion of md. md owns both objects, so
	// Kubernetes deletes them with it.
	if apierrors.IsForbidden(err) {
		return nil
	}
	return err
}

func (j *Jobs) deleteJob(ctx context.Context, md *v1alpha1.ModelDistribution) error {
	err := j.client.Delete(ctx, &batchv1.Job{ObjectMeta: objectMeta(md)}, client.PropagationPolicy("Background"))
	return client.IgnoreNotFound(err)
}

// DeleteOrphans deletes the ConfigMaps of ModelDistributions that no longer exist. DeleteAll normally does that before
// the finalizer is removed. But DeleteAll does not run if a person or an uninstallation removes the finalizer.
func (j *Jobs) DeleteOrphans(ctx context.Context) error {
	list := metav1.PartialObjectMetadataList{TypeMeta: configMapType}
	if err := j.apiServer.List(ctx, &list, client.InNamespace(j.cfg.Namespace), client.HasLabels{JobLabel}); err != nil {
		return err
	}
	for i := range list.Items {
		state := list.Items[i].ObjectMeta
		var md v1alpha1.ModelDistribution
		namespace, name, _ := strings.Cut(state.Annotations[distributionAnnotation], "/")
		err := j.apiServer.Get(ctx, client.ObjectKey{Namespace: namespace, Name: name}, &md)
		if err == nil && string(md.UID) == state.Labels[JobLabel] {
			continue
		}
		if client.IgnoreNotFound(err) != nil {
			return err
		}
		if err := j.client.Delete(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: state.Name, Namespace: state.Namespace}}); client.IgnoreNotFound(err) != nil {
			return err
		}
	}
	return nil
}
