package uninstall

import (
	"context"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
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
	isClaim := func(v corev1.Volume) bool { return v.PersistentVolumeClaim != nil }
	if !slices.ContainsFunc(set.Spec.Template.Spec.Volumes, isClaim) {
		cfg.printf("The images of the built-in registry stay in its bucket for a later installation.")
		return nil
	}
	cfg.printf("The claim %s/%s of the built-in registry stays for a later installation. It may have the only copy of uploaded "+
		"models. Its PersistentVolume even outlives the claim and the namespace: docs/uninstall.md says how to delete it.", cfg.Namespace, builtin.Name)
	return nil
}

// reportRegistryFolder says where images stay if the built-in registry uses the disk of a node. dirs are the peers'
// present and previous folders.
func (cfg *Config) reportRegistryFolder(ctx context.Context, dirs []string) error {
	var folders []string
	for _, dir := range dirs {
		folders = append(folders, path.Join(dir, builtin.Folder))
	}
	list, err := cfg.Kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{FieldSelector: "metadata.name=" + builtin.Name})
	if err != nil {
		return err
	}
	for i := range list.Items {
		if node := list.Items[i].Annotations[builtin.NodeAnnotation]; node != "" {
			cfg.printf("If the built-in registry has images, they stay on the node %s. To give them up, delete the folder %s there.",
				node, strings.Join(folders, " or "))
		}
	}
	return nil
}
