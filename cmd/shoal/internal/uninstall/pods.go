package uninstall

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shoal-project/shoal/controller/member"
	"github.com/shoal-project/shoal/internal/builtin"
	"github.com/shoal-project/shoal/internal/text/words"
)

// checkNoPodUsesModels returns an error if Pods have mounted models, and waits for Pods that are terminating. The
// kubelet cannot unmount models without the peers, which are the CSI driver: such Pods would stay in Terminating for
// ever.
func (cfg *Config) checkNoPodUsesModels(ctx context.Context) error {
	_, err := cfg.Kube.AppsV1().DaemonSets(cfg.Namespace).Get(ctx, peerName, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil // there is no CSI driver that Pods could need
	} else if err != nil {
		return err
	}
	var users []string
	var ending bool
	_, err = cfg.waitUntilNone(ctx, func() (int, error) {
		if users, ending, err = cfg.podsWithModels(ctx); err != nil || !ending {
			return 0, err
		}
		return len(users), nil
	})
	if err != nil || len(users) == 0 {
		return err
	}
	slices.Sort(users)
	named := words.FirstN(10, users, ", ")
	return fmt.Errorf("nothing was removed, because Pods that mount models could not be deleted without Shoal: %s. "+
		"Delete them, with the Deployments that make them, and uninstall again%s", named, cfg.Release.rollbackAdvice())
}

// rollbackAdvice says how to go on with Shoal. Helm stores the state "uninstalling" before it runs a hook, keeps it if
// the hook fails, and then refuses upgrades.
func (r Release) rollbackAdvice() string {
	if r.Name == "" {
		return ""
	}
	return fmt.Sprintf(`. Helm keeps the release in the state "uninstalling". To keep Shoal, end that state with: helm rollback %s %s --namespace %s`,
		r.Name, r.Revision, r.Namespace)
}

// podsWithModels returns the Pods that have mounted models, as NAMESPACE/NAME. ending is true if all of them are
// terminating.
func (cfg *Config) podsWithModels(ctx context.Context) (users []string, ending bool, err error) {
	claims := map[types.NamespacedName]bool{}
	for page := ""; ; {
		list, err := cfg.Kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{Limit: 500, Continue: page})
		if err != nil {
			return nil, false, fmt.Errorf("find the volumes of models: %w", err)
		}
		for i := range list.Items {
			_, isModel := list.Items[i].Labels[member.ReplicaLabel] // also those of Fluid's driver
			if pv := &list.Items[i].Spec; pv.CSI != nil && (pv.CSI.Driver == member.Driver || isModel) && pv.ClaimRef != nil && pv.CSI.VolumeHandle != builtin.Name {
				claims[types.NamespacedName{Namespace: pv.ClaimRef.Namespace, Name: pv.ClaimRef.Name}] = true
			}
		}
		if page = list.Continue; page == "" {
			break
		}
	}
	ending = true
	for page := ""; ; {
		list, err := cfg.Kube.CoreV1().Pods("").List(ctx, metav1.ListOptions{Limit: 500, Continue: page})
		if err != nil {
			return nil, false, fmt.Errorf("find the Pods that mount models: %w", err)
		}
		for i := range list.Items {
			p := &list.Items[i]
			mounts := func(v corev1.Volume) bool {
				return v.CSI != nil && v.CSI.Driver == member.Driver ||
					v.PersistentVolumeClaim != nil && claims[types.NamespacedName{Namespace: p.Namespace, Name: v.PersistentVolumeClaim.ClaimName}]
			}
			if p.Spec.NodeName == "" || p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed || !slices.ContainsFunc(p.Spec.Volumes, mounts) {
				continue
			}
			users = append(users, p.Namespace+"/"+p.Name)
			ending = ending && p.DeletionTimestamp != nil
		}
		if page = list.Continue; page == "" {
			return users, ending, nil
		}
	}
}
