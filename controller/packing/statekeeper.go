package packing

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

// The hub does not use the ConfigMap of a Job, because users can make a Job's Pod report any state.
const keptPrefix, keptLabel = "shoal-progress-", "shoal.dev/progress"

const (
	// keepTimeout fits into the 30 seconds that a Pod has after SIGTERM.
	keepTimeout = 10 * time.Second
	// maxKeptBytes limits the state of one model. It has room for the piece hashes of 256 GiB.
	maxKeptBytes = 16 << 20
	// pageBytes is how many bytes of piece hashes a ConfigMap has. Hashes are appended, so only the last one changes.
	pageBytes = 256 << 10
)

// pages are the ConfigMaps of one state: their data by their names.
type pages map[string]map[string][]byte

// paginate puts the piece hashes into ConfigMaps of their own, and the other files into the one with the shortest name.
func paginate(uid string, state map[string][]byte) pages {
	all := pages{}
	var others []stateBlob
	for key, content := range state {
		if !strings.HasSuffix(key, ".hashes") {
			others = append(others, stateBlob{files: map[string][]byte{key: content}, size: len(content)})
			continue
		}
		for i, part := range slices.Collect(slices.Chunk(content, pageBytes)) {
			name := fmt.Sprintf("%s%s-%.12s-%03d", keptPrefix, uid, digest.FromString(key).Encoded(), i)
			all[name] = map[string][]byte{key: part}
		}
	}
	if len(others) > 0 {
		all[keptPrefix+uid] = selectStateBlobs(others, maxStateBytes)
	}
	return all
}

// join reverses paginate. Package publish notices missing or outdated hashes by their checksum.
func (p pages) join() map[string][]byte {
	state := map[string][]byte{}
	for _, name := range slices.Sorted(maps.Keys(p)) {
		for key, part := range p[name] {
			state[key] = append(state[key], part...)
		}
	}
	return state
}

// StateKeeper keeps the hub's own state folders in ConfigMaps, from which its next Pod continues.
type StateKeeper struct {
	Client    client.Client
	APIServer client.Reader // must not be a cache
	Namespace string        // of the ConfigMaps; "" keeps nothing
	Dir       string        // has a state folder for each UID of a ModelDistribution

	restore sync.Once
	// saved has the ConfigMaps by UID. An entry is empty if there are none yet. Calls of Save must not overlap.
	saved map[string]pages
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
		k.saved = map[string]pages{}
		for _, kept := range list.Items {
			k.pagesOf(kept.Labels[keptLabel])[kept.Name] = kept.BinaryData
		}
		for uid, saved := range k.saved {
			dir := filepath.Join(k.Dir, uid)
			if _, statErr := os.Stat(dir); os.IsNotExist(statErr) {
				err = errors.Join(err, os.MkdirAll(dir, 0o755), writeState(dir, saved.join()))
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
		state, err := readState(filepath.Join(k.Dir, uid), maxKeptBytes)
		if _, known := k.saved[uid]; err == nil && (known || last) {
			err = k.saveState(ctx, uid, state)
		} else if len(state) > 0 {
			k.saved[uid] = pages{}
		}
		failed = errors.Join(failed, err)
	}
	for uid := range gone {
		failed = errors.Join(failed, k.saveState(ctx, uid, nil))
	}
	return failed
}

// pagesOf returns the entry of k.saved, which it adds if there is none.
func (k *StateKeeper) pagesOf(uid string) pages {
	if k.saved[uid] == nil {
		k.saved[uid] = pages{}
	}
	return k.saved[uid]
}

// saveState writes the ConfigMaps that have changed, and deletes those that state does not need.
func (k *StateKeeper) saveState(ctx context.Context, uid string, state map[string][]byte) error {
	saved, wanted := k.pagesOf(uid), paginate(uid, state)
	configMap := func(name string) *corev1.ConfigMap {
		meta := metav1.ObjectMeta{Namespace: k.Namespace, Name: name, Labels: map[string]string{keptLabel: uid}}
		return &corev1.ConfigMap{ObjectMeta: meta, BinaryData: wanted[name]}
	}
	// The hashes come first, so that a saved position never lacks them.
	for _, name := range slices.Backward(slices.Sorted(maps.Keys(wanted))) {
		if maps.EqualFunc(wanted[name], saved[name], bytes.Equal) {
			continue
		}
		err := k.Client.Update(ctx, configMap(name))
		if apierrors.IsNotFound(err) {
			err = k.Client.Create(ctx, configMap(name))
		}
		if err != nil {
			return err
		}
		saved[name] = wanted[name]
	}
	for name := range saved {
		if wanted[name] != nil {
			continue
		}
		if err := k.Client.Delete(ctx, configMap(name)); client.IgnoreNotFound(err) != nil {
			return err
		}
		delete(saved, name)
	}
	if len(saved) == 0 {
		delete(k.saved, uid)
	}
	return nil
}
