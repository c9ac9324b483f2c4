package uninstall

import (
	"context"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shoal-project/shoal/internal/builtin"
)

// stopRegistry ends the Pod of the built-in registry. Its volume may be a folder of a peer, which has to unmount it.
func (cfg *Config) stopRegistry(ctx context.Context) error {
	sets := cfg.Kube.AppsV1().StatefulSets(cfg.Namespace)
	set, err := sets.Patch(ctx, builtin.Name, types.StrategicMergePatchType, []byte(`{"spec":{"replicas":0}}`), metav1.PatchOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	} else if err != nil {
		return err
	}
	left, err := cfg.waitUntilNone(ctx, func() (int, error) {
		pods, err := cfg.pods(ctx, set.Spec.Selector)
		return len(pods), err
	})
	if err != nil {
		return err
	}
	if left > 0 {
		cfg.printf("The Pod of the built-in registry has not ended, probably because its node is down: delete it with --force.")
	}
	onNode := "are removed with the models"
	if cfg.KeepModels {
		onNode = "stay"
	}
	cfg.printf("The claim %s/%s of the built-in registry stays for a later installation: delete it to free its volume. "+
		"Images on the disk of a node %s.", cfg.Namespace, builtin.Name, onNode)
	return nil
}
