package hub

import (
	"context"
	"errors"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/controller/packing"
	"github.com/shoal-project/shoal/controller/registries"
	"github.com/shoal-project/shoal/internal/kube"
)

// TestReleaseOfOutdatedObject: as long as the finalizer stays, the hub knows that the tags are deleted, and has the login
// of a deleted Secret.
func TestReleaseOfOutdatedObject(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, scheme := t.Context(), runtime.NewScheme()
	must(errors.Join(v1alpha1.AddToScheme(scheme), corev1.AddToScheme(scheme)))
	md := &v1alpha1.ModelDistribution{ObjectMeta: metav1.ObjectMeta{
		Namespace: "team", Name: "one", UID: "1", Finalizers: []string{kube.HubFinalizer}, DeletionTimestamp: new(metav1.Now().Rfc3339Copy()),
	}}
	secret := &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Namespace: "team", Name: "push"},
		Data:       map[string][]byte{corev1.DockerConfigJsonKey: []byte(`{"auths":{"registry.example.com":{"username":"u","password":"p"}}}`)},
	}
	server := fake.NewClientBuilder().WithScheme(scheme).WithObjects(md, secret).Build()
	ops := newOperations(ctx, 1, never, func(types.UID) {})
	h := &reconciler{
		cfg: Config{StateDir: t.TempDir()}, client: server, packs: ops, copies: ops, aheads: ops, replicas: ops, logins: ops,
		signatures: ops, proofs: ops, holds: ops, drafts: ops, rooms: ops,
		packer: &packing.Packer{Registries: registries.NewClient(registries.SecretsOf(server), nil)},
	}
	defer h.packer.Registries.Close()
	logIn := func() error {
		repo, err := h.packer.Registries.OpenForDeletion(ctx, "team", registries.Location{Host: "registry.example.com", Repository: "m", Tag: "v1", Secret: "push"})
		if err == nil {
			repo.Close()
		}
		return err
	}
	deletion := operationKey{md.UID, deleteOperation}
	ops.ensureStarted(deletion, "", func(context.Context, func(packing.Progress)) (any, error) { return nil, logIn() })
	ops.wait()
	must(ops.state(deletion).Err)
	must(server.Delete(ctx, secret))

	outdated := md.DeepCopy()
	must(server.Update(ctx, md))
	must(h.release(ctx, outdated))
	if deleted, err := ops.state(deletion).Succeeded, logIn(); !deleted || err != nil {
		t.Errorf("after a conflict, the tags count as deleted: %t; login: %v", deleted, err)
	}
	must(h.release(ctx, md))
	if err := logIn(); len(ops.byUID) > 0 || err == nil {
		t.Errorf("after the release, the operations are %v; login: %v", ops.byUID, err)
	}
}
