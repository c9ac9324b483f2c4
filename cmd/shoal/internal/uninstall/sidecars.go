package uninstall

import (
	"context"
	"fmt"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// jobName is the chart's hook.
const jobName = "shoal-uninstall"

// endJobWithSidecar completes the hook's Job if its Pod has got a second container, which may never end. Helm would
// wait for it in vain. An Indexed Job is complete when it is scaled to zero, from Kubernetes 1.27.
//
// That deletes the Pod with its log, so report goes into an Event first.
func (cfg *Config) endJobWithSidecar(ctx context.Context, report string) error {
	pods, err := cfg.pods(ctx, &metav1.LabelSelector{MatchLabels: map[string]string{"job-name": jobName}})
	if err != nil {
		return err
	}
	hasSidecar := func(p corev1.Pod) bool { return len(p.Spec.Containers) > 1 }
	if !slices.ContainsFunc(pods, hasSidecar) {
		return nil
	}
	now := metav1.Now()
	event := &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{GenerateName: jobName + ".", Labels: pods[0].Labels},
		InvolvedObject: corev1.ObjectReference{
			APIVersion: batchv1.SchemeGroupVersion.String(), Kind: "Job", Namespace: cfg.Namespace, Name: jobName,
		},
		Type: corev1.EventTypeNormal, Reason: "Uninstalled", Message: report,
		Source: corev1.EventSource{Component: jobName}, FirstTimestamp: now, LastTimestamp: now, Count: 1,
	}
	if _, err := cfg.Kube.CoreV1().Events(cfg.Namespace).Create(ctx, event, metav1.CreateOptions{}); err != nil {
		return fmt.Errorf("save this text in an Event: %w", err)
	}
	toZero := []byte(`{"spec":{"completions":0,"parallelism":0}}`)
	_, err = cfg.Kube.BatchV1().Jobs(cfg.Namespace).Patch(ctx, jobName, types.MergePatchType, toZero, metav1.PatchOptions{})
	return err
}
