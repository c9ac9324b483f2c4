package packing

import (
	"cmp"
	"encoding/json"
	"slices"

	"github.com/opencontainers/go-digest"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/internal/podtoken"
	"github.com/shoal-project/shoal/controller/record"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/kube"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/model/publish"
)

// JobLabel is the label of all objects that are created for a packing in a Job. Its value is the UID of the
// ModelDistribution.
const JobLabel = "shoal.dev/pack"

// Annotations of the objects of a packing.
const (
	// inputAnnotation of the Job is jobTask.fingerprint. A Job for another task is replaced.
	inputAnnotation = "shoal.dev/pack-input"
	// attemptAnnotation of the Job and the ConfigMap is jobTask.Attempt.
	attemptAnnotation = "shoal.dev/pack-attempt"
	// reportAnnotation of the ConfigMap is the last jobReport of the attempt. reportTimeAnnotation is when that report
	// was received.
	reportAnnotation     = "shoal.dev/pack-report"
	reportTimeAnnotation = "shoal.dev/pack-reported"
	// distributionAnnotation of the ConfigMap is the ModelDistribution, as NAMESPACE/NAME.
	distributionAnnotation = "shoal.dev/pack-of"
	// accountAnnotation of the ConfigMap is jobTask.Account.
	accountAnnotation = "shoal.dev/pack-account"
	// repositoryAnnotation of the ConfigMap is the repository of the built-in registry into which the Pod packs, or "".
	repositoryAnnotation = "shoal.dev/pack-repository"
	// tagAnnotation of the ConfigMap is the version that the Pod may write there.
	tagAnnotation = "shoal.dev/pack-tag"
	// taskAnnotation of the Pod is its jobTask. The Pod reads it from a file.
	taskAnnotation = "shoal.dev/pack-task"
)

// Folders in the Pod.
const (
	taskMount    = "/task"
	tokenMount   = "/token"
	secretsMount = "/secrets"
	stateMount   = "/state"
	volumeMount  = "/volume" // the volume of the source, if it is a PVC
)

// podUser is the user and group of the Pod. It owns no file in the container image.
const podUser = 65532

// exitReported is the exit status of `shoal pack-job` if the hub knows about the error, or if the hub did not answer
// for hubTimeout. After this exit status, the Job does not start another Pod: the hub decides what to do.
const exitReported = 1

// JobConfig configures the Jobs that pack models.
type JobConfig struct {
	// Image is a container image whose entrypoint is shoal.
	Image string
	// Resources of the container. Packing needs 12 MiB for each layer that is sent in parallel, and about
	// one CPU for each GB/s that is hashed.
	Resources corev1.ResourceRequirements
	// NodeSelector of the Pods. nil: any node.
	NodeSelector map[string]string
	// Namespace is the hub's namespace. It has the ConfigMaps with the states of the packings.
	Namespace string
	// URL is the address at which Pods reach the handler of NewReportServer, as https://HOST[:PORT].
	URL string
	// Authority returns the certificates, in PEM, of all authorities that may have signed the hub's certificate. When they
	// change, running Jobs are replaced by Jobs that trust the new ones.
	Authority func() ([]byte, error)
	// Env and PodLabels are added to the Pods. Users of a Pod's namespace can read them.
	Env       []corev1.EnvVar
	PodLabels map[string]string
	// Pod changes the Pods further. When it changes, running Jobs are replaced.
	Pod PodPatch
	// BuiltIn is the address of the built-in registry as HOST:PORT, or "" if there is none.
	BuiltIn string
	// Uploads holds for each Job. Running Jobs keep what they have begun with.
	Uploads publish.UploadConfig
	// CountRead is that of Packer, for what the Jobs report. It may be nil.
	CountRead func(n int)
}

// jobTask tells a Pod what to pack. It contains no secrets: they are mounted.
type jobTask struct {
	Namespace string `json:"namespace"`
	// URL is where the Pod sends its reports. Authority has the PEM certificates of the authorities that the Pod trusts
	// for that URL.
	URL       string `json:"url"`
	Authority string `json:"authority"`
	// Attempt is different for each Job of the same packing.
	Attempt string `json:"attempt,omitempty"`
	// Spec has the model, its source, and the registry that it is packed into.
	Spec v1alpha1.ModelDistributionSpec `json:"spec"`
	// Rules, Expect and KeepTag are those of Task. A hub that names no rules expects model.Rules1.
	Rules   model.Rules   `json:"rules,omitempty"`
	Expect  digest.Digest `json:"expect,omitempty"`
	KeepTag bool          `json:"keepTag,omitempty"`
	// Contents are those in the object's annotation.
	Contents record.Contents `json:"contents,omitempty"`
	// Reach maps hosts to other addresses, as in registries.NewClient.
	Reach map[string]string `json:"reach,omitempty"`
	// Roles says what the Pod may use its own role for. It never gets the hub's credentials.
	Roles cloud.Policy `json:"roles,omitzero"`
	// Account is roleAccount, or "" if the Pod runs with the ServiceAccount of its packing.
	Account string `json:"account,omitempty"`
	// BuiltIn is JobConfig.BuiltIn if the model is packed into that registry.
	BuiltIn string `json:"builtIn,omitempty"`
	// Pod is the digest of JobConfig.Pod. It replaces a Job that could not be scheduled with an earlier patch.
	Pod digest.Digest `json:"pod,omitempty"`
	// Uploads is JobConfig.Uploads.
	Uploads publish.UploadConfig `json:"uploads,omitzero"`
}

// newJobTask returns the task of packing md into the registry md.Spec.Targets.Registries[to]. URL, Authority and
// Attempt are not set.
func newJobTask(md *v1alpha1.ModelDistribution, to int, reach map[string]string) jobTask {
	t := NewTask(md, registries.Locations(&md.Spec)[to])
	return jobTask{
		Namespace: md.Namespace, Reach: reach, Rules: t.Rules, Expect: t.Expect, KeepTag: t.KeepTag, Contents: record.ContentsOf(t.annotated),
		Spec: v1alpha1.ModelDistributionSpec{
			ModelName: md.Spec.ModelName, ModelVersion: md.Spec.ModelVersion, ModelSource: *t.Source, MaxBytes: t.MaxBytes,
			Targets: v1alpha1.Targets{Registries: []v1alpha1.RegistryTarget{md.Spec.Targets.Registries[to]}},
		},
	}
}

// fingerprint returns a digest that is equal for tasks that differ only in the attempt, the uploads and the contents.
func (t jobTask) fingerprint() string {
	t.Attempt, t.Uploads, t.Contents = "", publish.UploadConfig{}, nil
	return digest.FromBytes(t.marshal()).String()
}

func (t jobTask) marshal() []byte {
	raw, err := json.Marshal(t)
	if err != nil { // impossible: it consists of strings, numbers, lists and maps
		panic(err)
	}
	return raw
}

// builtInGrant returns what the Pod may write in the built-in registry. It is empty if the model goes to another one.
func (t jobTask) builtInGrant() builtin.Grant {
	if l := registries.Locations(&t.Spec)[0]; l.Host == builtin.Host && builtin.InNamespace(l.Repository, t.Namespace) {
		return builtin.Grant{Repository: l.Repository, Tag: l.Tag}
	}
	return builtin.Grant{}
}

// secrets returns the names of the Secrets that the task needs, without duplicates.
func (t jobTask) secrets() []string {
	names := []string{sources.SecretName(&t.Spec.ModelSource)}
	for _, l := range registries.Locations(&t.Spec) {
		names = append(names, l.Secret)
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == "" })
}

// namePrefix is the name prefix of a packing's objects. The UID of the ModelDistribution follows.
const namePrefix = "shoal-pack-"

// roleAccount is the ServiceAccount through which an operator gives a role to the packings of a
// namespace. Clouds bind roles to names of ServiceAccounts, so the name must be known in advance.
const roleAccount = "shoal-pack"

func objectName(md *v1alpha1.ModelDistribution) string { return namePrefix + string(md.UID) }

// objectMeta returns the metadata of the Job and the ServiceAccount. They are in the namespace of md, because a Pod can only
// mount Secrets of its own namespace.
func objectMeta(md *v1alpha1.ModelDistribution) metav1.ObjectMeta {
	owner := metav1.NewControllerRef(md, v1alpha1.GroupVersion().WithKind("ModelDistribution"))
	owner.BlockOwnerDeletion = nil // needs an additional permission in some clusters
	return metav1.ObjectMeta{
		Name: objectName(md), Namespace: md.Namespace,
		// A restored ModelDistribution has another UID, so it could not use these objects or their Pod.
		Labels:          map[string]string{JobLabel: string(md.UID), kube.NoBackupLabel: "true"},
		OwnerReferences: []metav1.OwnerReference{*owner},
	}
}

// newServiceAccount returns the ServiceAccount of a packing. It has no permissions. Its name and namespace tell the hub
// which packing a Pod reports for.
func newServiceAccount(md *v1alpha1.ModelDistribution) *corev1.ServiceAccount {
	return &corev1.ServiceAccount{ObjectMeta: objectMeta(md), AutomountServiceAccountToken: new(false)}
}

// newJob returns the Job of a task.
func newJob(md *v1alpha1.ModelDistribution, task jobTask, cfg JobConfig) *batchv1.Job {
	job := &batchv1.Job{ObjectMeta: objectMeta(md)}
	job.Annotations = map[string]string{inputAnnotation: task.fingerprint(), attemptAnnotation: task.Attempt}
	job.Spec = batchv1.JobSpec{
		// A new Pod continues after a crash. If a node is drained or lost, that does not count as a failure. After an
		// error that was reported, the hub decides: it may choose another registry.
		BackoffLimit: new(int32(6)),
		PodFailurePolicy: &batchv1.PodFailurePolicy{Rules: []batchv1.PodFailurePolicyRule{
			{Action: batchv1.PodFailurePolicyActionIgnore, OnPodConditions: []batchv1.PodFailurePolicyOnPodConditionsPattern{{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue}}},
			{Action: batchv1.PodFailurePolicyActionFailJob, OnExitCodes: &batchv1.PodFailurePolicyOnExitCodesRequirement{
				ContainerName: new(containerName), Operator: batchv1.PodFailurePolicyOnExitCodesOpIn, Values: []int32{exitReported},
			}},
		}},
		// The hub deletes a Job once the ModelDistribution's status has the result. The TTL cleans up Jobs whose hub is
		// gone.
		TTLSecondsAfterFinished: new(int32(24 * 3600)),
		Template: corev1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Labels: labels.Merge(cfg.PodLabels, job.Labels), Annotations: map[string]string{taskAnnotation: string(task.marshal())}},
			Spec:       newPodSpec(cmp.Or(task.Account, job.Name), task, cfg),
		},
	}
	return job
}

const containerName = "pack"

func newPodSpec(serviceAccount string, task jobTask, cfg JobConfig) corev1.PodSpec {
	container := corev1.Container{
		Name: containerName, Image: cfg.Image, Resources: cfg.Resources, Env: cfg.Env,
		Args: []string{"pack-job", "--task", taskMount + "/task", "--token", tokenMount + "/token", "--secrets", secretsMount, "--state", stateMount},
		SecurityContext: &corev1.SecurityContext{
			AllowPrivilegeEscalation: new(false), ReadOnlyRootFilesystem: new(true),
			Capabilities: &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}},
		},
		TerminationMessagePolicy: corev1.TerminationMessageFallbackToLogsOnError,
	}
	var volumes []corev1.Volume
	mount := func(name, path string, source corev1.VolumeSource) {
		volumes = append(volumes, corev1.Volume{Name: name, VolumeSource: source})
		container.VolumeMounts = append(container.VolumeMounts, corev1.VolumeMount{Name: name, MountPath: path, ReadOnly: path != stateMount})
	}
	mount("task", taskMount, corev1.VolumeSource{DownwardAPI: &corev1.DownwardAPIVolumeSource{Items: []corev1.DownwardAPIVolumeFile{
		{Path: "task", FieldRef: &corev1.ObjectFieldSelector{APIVersion: "v1", FieldPath: "metadata.annotations['" + taskAnnotation + "']"}},
	}}})
	mount("token", tokenMount, corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{
		{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Audience: podtoken.Audience, Path: "token"}},
	}}})
	mount("state", stateMount, corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}})
	// By the name of this volume, the node's peer knows Shoal's own Pods. It does not slow transfers down for them.
	mount("shoal-component", "/var/run/shoal-component", corev1.VolumeSource{DownwardAPI: &corev1.DownwardAPIVolumeSource{
		Items: []corev1.DownwardAPIVolumeFile{{Path: "pod", FieldRef: &corev1.ObjectFieldSelector{APIVersion: "v1", FieldPath: "metadata.name"}}},
	}})
	if claim := task.Spec.ModelSource.PVC; claim != nil {
		// The volume has to be read-only, and not just the mount: otherwise the kubelet may change the group of its files.
		mount("volume", volumeMount, corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim.ClaimName, ReadOnly: true}})
		container.Args = append(container.Args, "--volume", volumeMount)
	}
	for i, name := range task.secrets() { // the name of a Secret may be too long for a volume
		mount("secret-"+string(rune('a'+i)), secretsMount+"/"+name, corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: name, DefaultMode: new(int32(0o440))}})
	}
	return corev1.PodSpec{
		Containers: []corev1.Container{container}, Volumes: volumes,
		RestartPolicy:      corev1.RestartPolicyNever, // a pod failure policy requires it
		ServiceAccountName: serviceAccount, AutomountServiceAccountToken: new(false),
		EnableServiceLinks: new(false),
		NodeSelector:       cfg.NodeSelector,
		SecurityContext: &corev1.PodSecurityContext{
			RunAsNonRoot: new(true), RunAsUser: new(int64(podUser)), RunAsGroup: new(int64(podUser)), FSGroup: new(int64(podUser)),
			SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault},
		},
	}
}
