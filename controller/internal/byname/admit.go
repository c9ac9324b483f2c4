package byname

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/webhook/admission"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/kube/modeluse"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// admittedAnnotation repeats the annotation for which a Pod got its volumes. The chart's webhook.yaml compares the two,
// so that a Pod does not need the standby if the controller has answered.
const admittedAnnotation = "shoal.dev/admitted"

// NewStandby returns the admission without the loop. It leaves the Pods alone that the controller has admitted.
func NewStandby(apiServer client.Client, cfg Config) *Controller {
	// The API server calls it only for allowed namespaces. During an upgrade, its own list could be out of date.
	cfg.Namespaces = append(slices.Clone(cfg.Namespaces), "*")
	return &Controller{cfg: cfg, client: apiServer, cache: apiServer, standby: true}
}

// AdmitPod implements scheduling.Admitter. It creates nothing.
func (c *Controller) AdmitPod(ctx context.Context, pod *corev1.Pod, namespace string) (warnings []string, err error) {
	text := pod.Annotations[modeluse.Annotation]
	if text == "" || c.standby && pod.Annotations[admittedAnnotation] == text && !modeluse.Missed(pod) {
		return nil, nil
	}
	if off := c.cfg.checkNamespace(namespace); off != nil {
		if c.cfg.Enforce && modeluse.Missed(pod) {
			return nil, off
		}
		return []string{problem.ForTenant(off)}, nil
	}
	rules := c.cfg.admissionIn(namespace)
	modeluse.RecordWeights(pod, c.cfg.Weights)
	added := rules.AddModels(pod)
	models, err := modeluse.OfPod(pod.Annotations)
	if err != nil {
		return nil, err
	}
	for _, m := range models {
		if err := cmp.Or(c.cfg.checkModel(namespace, m), c.checkName(ctx, namespace, m)); err != nil {
			return nil, fmt.Errorf("the annotation %s: %w", modeluse.Annotation, err)
		}
	}
	pod.Annotations[admittedAnnotation] = text
	warnings, err = rules.Inject(&pod.Spec, models)
	warnings = append(added, warnings...)
	modeluse.RecordWarnings(pod, warnings)
	return warnings, err
}

func (c *Controller) checkName(ctx context.Context, namespace string, m modeluse.Model) error {
	key := client.ObjectKey{Namespace: namespace, Name: m.ClaimName()}
	md, errModel := find(ctx, c.client, key, &v1alpha1.ModelDistribution{})
	claim, errClaim := find(ctx, c.cache, key, &corev1.PersistentVolumeClaim{})
	return cmp.Or(errModel, errClaim, c.cfg.checkName(m, md, claim))
}

// find returns a cached object, or nil. The caller must not modify it.
func find[T client.Object](ctx context.Context, from client.Reader, key client.ObjectKey, into T) (none T, err error) {
	if err := from.Get(ctx, key, into, client.UnsafeDisableDeepCopy); err != nil {
		return none, client.IgnoreNotFound(err)
	}
	return into, nil
}

// CheckObject implements scheduling.Admitter.
func (c *Controller) CheckObject(ctx context.Context, request admission.Request) (warnings []string, err error) {
	if request.Kind.Kind == "PersistentVolumeClaim" {
		return nil, checkClaim(request)
	}
	return c.checkWorkload(ctx, request)
}

// checkClaim reserves the names of models. A Pod that waits for its model would take any claim with that name.
func checkClaim(request admission.Request) error {
	if !modeluse.IsClaimName(request.Name) {
		return nil
	}
	var claim corev1.PersistentVolumeClaim
	if err := json.Unmarshal(request.Object.Raw, &claim); err != nil {
		return err
	}
	if claim.Namespace = request.Namespace; !isOwnClaim(&claim) {
		return fmt.Errorf("names such as %s are for the models of the annotation %s: choose another one", claim.Name, modeluse.Annotation)
	}
	return nil
}

// workload is what Deployments, StatefulSets, DaemonSets, Jobs and CronJobs have in common.
type workload struct {
	metav1.ObjectMeta `json:"metadata"`

	Spec struct {
		Template    *corev1.PodTemplateSpec `json:"template"`
		JobTemplate batchv1.JobTemplateSpec `json:"jobTemplate"`
	} `json:"spec"`
}

// readWorkload returns the annotation of a workload itself, and the Pod of its template.
func readWorkload(raw []byte) (own string, pod *corev1.Pod) {
	var w workload
	_ = json.Unmarshal(raw, &w) // a new object has no earlier version, and its Pods are checked anyway
	template := cmp.Or(w.Spec.Template, &w.Spec.JobTemplate.Spec.Template)
	return w.Annotations[modeluse.Annotation], &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}
}

// checkWorkload tells the person who writes an annotation what only a ReplicaSet would hear otherwise. If the
// annotation has not changed, it only warns: nothing must keep a workload from being scaled or deleted.
func (c *Controller) checkWorkload(ctx context.Context, request admission.Request) (warnings []string, err error) {
	own, pod := readWorkload(request.Object.Raw)
	text := pod.Annotations[modeluse.Annotation]
	if text == "" && own != "" {
		return []string{"the annotation " + modeluse.Annotation + " has no effect here: move it into the metadata of the Pod template"}, nil
	}
	warnings, err = c.AdmitPod(ctx, pod, request.Namespace)
	if _, before := readWorkload(request.OldObject.Raw); err != nil && before.Annotations[modeluse.Annotation] == text {
		return []string{problem.ForTenant(err)}, nil
	}
	return warnings, err
}
