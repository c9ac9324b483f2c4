package packing

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/controller/sources"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// checkInputs checks the Secrets and the volume that a Pod will mount. If one is missing, the kubelet would wait for it
// forever, and the user would see no error in the ModelDistribution.
func (j *Jobs) checkInputs(ctx context.Context, task jobTask) error {
	if volume := task.Spec.ModelSource.PVC; volume != nil {
		var claim corev1.PersistentVolumeClaim
		err := j.apiServer.Get(ctx, client.ObjectKey{Namespace: task.Namespace, Name: volume.ClaimName}, &claim)
		if apierrors.IsNotFound(err) {
			err = fmt.Errorf("there is no PersistentVolumeClaim %s in namespace %s: create it, and the model continues by itself", volume.ClaimName, task.Namespace)
		} else if err == nil {
			err = checkClaim(&claim)
		}
		if err != nil {
			return &sources.Error{Err: err}
		}
	}
	if name := sources.SecretName(&task.Spec.ModelSource); name != "" {
		if _, err := j.registries.ReadSecret(ctx, task.Namespace, name); err != nil {
			return &sources.Error{Err: err}
		}
	}
	for _, l := range registries.Locations(&task.Spec) {
		if _, err := j.registries.Credentials(ctx, task.Namespace, l); err != nil {
			return err
		}
	}
	return nil
}

// chooseAccount returns roleAccount if a namespace has it and may use roles, and otherwise "".
func (j *Jobs) chooseAccount(ctx context.Context, namespace string) (string, error) {
	if permitted := j.registries.Roles.Permit(namespace) == nil; !permitted {
		return "", nil
	}
	err := j.apiServer.Get(ctx, client.ObjectKey{Namespace: namespace, Name: roleAccount}, &corev1.ServiceAccount{})
	if err != nil {
		return "", client.IgnoreNotFound(err)
	}
	return roleAccount, nil
}

// withAccountAdvice adds the remedy to the error of a Job that has run without the role that the chart gives its
// namespace. Such a Job is started all the same, because most packings need no role. err may be nil.
func (j *Jobs) withAccountAdvice(task jobTask, err error) error {
	lacksAccount := task.Account == "" && slices.Contains(j.registries.Roles.Namespaces, task.Namespace)
	if err == nil || !lacksAccount {
		return err
	}
	remedy := problem.Restore("ServiceAccount", roleAccount)
	return problem.Needing(problem.Helm, fmt.Errorf("%w. The Job had no cloud role. %s", err, remedy))
}

// checkClaim returns an error if a Pod cannot mount the volume of a claim.
func checkClaim(claim *corev1.PersistentVolumeClaim) error {
	name := claim.Namespace + "/" + claim.Name
	switch {
	case !claim.DeletionTimestamp.IsZero():
		return fmt.Errorf("the PersistentVolumeClaim %s is being deleted: name another one", name)
	case claim.Status.Phase == corev1.ClaimLost:
		return fmt.Errorf("the PersistentVolumeClaim %s has lost its volume: name another one", name)
	case claim.Spec.VolumeMode != nil && *claim.Spec.VolumeMode == corev1.PersistentVolumeBlock:
		return fmt.Errorf("the PersistentVolumeClaim %s is a block device: use a volume with a file system", name)
	}
	return nil
}
