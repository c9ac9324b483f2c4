package packing

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// The hub does not use the ConfigMap of a Job, because users can make a Job's Pod report any state.
const keptPrefix, keptLabel = "shoal-progress-", "shoal.dev/progress"

// keepTimeout fits into the 30 seconds that a Pod has after SIGTERM.
const keepTimeout = 10 * time.Second

// StateKeeper keeps the hub's own state folders in ConfigMaps, from which its next Pod continues.
type StateKeeper struct {
	Client    client.Client
	APIServer client.Reader // must not be a cache
	Namespace string        // of the ConfigMaps; "" keeps nothing
	Dir       string        // has a state folder for each UID of a ModelDistribution

	restore sync.Once
	// saved has the ConfigMaps' content by UID, nil if there is none yet. Calls of Save must not overlap.
	saved map[string]map[string][]byte
}

// Restore writes the folders that are missing. Only the first call does that, and others wait for it.
func (k *StateKeeper) Restore(ctx context.Context) (err error) {
	k.restore.Do(func() {
		if k.Namespace == "" { // List would read the ConfigMaps of users
			return
		}
		ctx, cancel := context.WithTimeout(ctx, keepTimeout)
		defer cancel()
		var list corev1.ConfigMapList
		err = k.APIServer.List(ctx, &list, client.InNamespace(k.Namespace), client.HasLabels{keptLabel})
		k.saved = map[string]map[string][]byte{}
		for _, kept := range list.Items {
			uid := kept.Labels[keptLabel]
			k.saved[uid] = kept.BinaryData
			dir := filepath.Join(k.Dir, uid)
			if _, statErr := os.Stat(dir); os.IsNotExist(statErr) {
				err = errors.Join(err, os.MkdirAll(dir, 0o755), writeState(dir, kept.BinaryData))
			}
		}
	})
	return err
}

// Save writes the states that have changed, and deletes those of finished work and deleted objects.
// Unless last is set, a new state waits for the next call, so that short work causes no write.
func (k *StateKeeper) Save(ctx context.Context, last bool) error {
	if err := k.Restore(ctx); err != nil || k.Namespace == "" {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, keepTimeout)
	defer cancel()
	var list v1alpha1.ModelDistributionList
	if err := k.Client.List(ctx, &list, client.UnsafeDisableDeepCopy); err != nil {
		return err
	}
	var failed error
	gone := maps.Clone(k.saved)
	for i := range list.Items {
		uid := string(list.Items[i].UID)
		delete(gone, uid)
		state, err := readState(filepath.Join(k.Dir, uid), maxStateBytes)
		if _, known := k.saved[uid]; err == nil && (known || last) {
			err = k.saveState(ctx, uid, state)
		} else if len(state) > 0 {
			k.saved[uid] = nil
		}
		failed = errors.Join(failed, err)
	}
	for uid := range gone {
		failed = errors.Join(failed, k.saveState(ctx, uid, nil))
	}
	return failed
}

// saveState writes a ConfigMap if state has changed. An empty state has no ConfigMap.
func (k *StateKeeper) saveState(ctx context.Context, uid string, state map[string][]byte) (err error) {
	kept := &corev1.ConfigMap{BinaryData: state}
	kept.Namespace, kept.Name, kept.Labels = k.Namespace, keptPrefix+uid, map[string]string{keptLabel: uid}
	switch {
	case maps.EqualFunc(state, k.saved[uid], bytes.Equal):
	case len(state) == 0:
		err = client.IgnoreNotFound(k.Client.Delete(ctx, kept))
	default:
		if err = k.Client.Update(ctx, kept); apierrors.IsNotFound(err) {
			err = k.Client.Create(ctx, kept)
		}
	}
	if err == nil && len(state) == 0 {
		delete(k.saved, uid)
	} else if err == nil {
		k.saved[uid] = state
	}
	return err
}
