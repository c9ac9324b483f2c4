package authority

import (
	"log/slog"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/tools/cache"

	"github.com/shoal-project/shoal/internal/certs"
)

// A request to replace the authority is not lost when a step of an earlier replacement is due.
func TestRequestDuringReplacement(t *testing.T) {
	ca, err := certs.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	secret := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: Name, Namespace: "shoal", Annotations: map[string]string{ReplaceAnnotation: "now"}}}
	if secret.Data, err = (state{signer: ca, old: ca.CertPEM()}).data(); err != nil {
		t.Fatal(err)
	}
	client := fake.NewClientset(secret)
	a := &Authority{cfg: Config{Client: client, Namespace: "shoal", Life: MinLife, Log: slog.New(slog.DiscardHandler)}, ready: make(chan struct{})}
	secrets, configs := cache.NewStore(cache.MetaNamespaceKeyFunc), cache.NewStore(cache.MetaNamespaceKeyFunc)
	if err := secrets.Add(secret); err != nil {
		t.Fatal(err)
	}
	if _, err := a.update(t.Context(), watchedObject{store: secrets}, watchedObject{store: configs}, nil); err != nil {
		t.Fatal(err)
	}
	if secret, err = client.CoreV1().Secrets("shoal").Get(t.Context(), Name, metav1.GetOptions{}); err != nil {
		t.Fatal(err)
	}
	if secret.Data[oldCert] != nil || secret.Annotations[ReplaceAnnotation] == "" {
		t.Errorf("the old authority is still trusted: %t; annotations: %v", secret.Data[oldCert] != nil, secret.Annotations)
	}
}
