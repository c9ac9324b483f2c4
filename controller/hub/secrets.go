package hub

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// secretReader reads Secrets, and remembers their UIDs.
type secretReader struct {
	client.Reader

	mu   sync.Mutex
	uids map[client.ObjectKey]types.UID
}

// Get implements client.Reader.
func (r *secretReader) Get(ctx context.Context, key client.ObjectKey, secret client.Object, opts ...client.GetOption) error {
	err := r.Reader.Get(ctx, key, secret, opts...)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err == nil && r.uids == nil:
		r.uids = map[client.ObjectKey]types.UID{key: secret.GetUID()}
	case err == nil:
		r.uids[key] = secret.GetUID()
	case apierrors.IsNotFound(err):
		delete(r.uids, key)
	}
	return err
}

// version returns the version of a login from a Secret that was read. It is the same after a restart. Readers of
// ModelReplicas see it, and cannot test a guessed password against it, because they do not know the UID of the Secret.
func (r *secretReader) version(namespace, name string, login []byte) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	mac := hmac.New(sha256.New, []byte(r.uids[client.ObjectKey{Namespace: namespace, Name: name}]))
	mac.Write(login)
	return hex.EncodeToString(mac.Sum(nil)[:8])
}
