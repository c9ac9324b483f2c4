package controlplane

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corev1apply "k8s.io/client-go/applyconfigurations/core/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/shoal-project/shoal/controller/authority"
	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestAuthority: which Pod gets which certificate, with tokens of a real API server.
func TestAuthority(t *testing.T) {
	t.Parallel()
	s := newBareServer(t)
	client, err := kubernetes.NewForConfig(s.control.Config())
	if err != nil {
		t.Fatal(err)
	}
	pods := map[string]*corev1.Pod{}
	for _, namespace := range []string{shoalNS, "other"} {
		s.kubectl(t, "create", "namespace", namespace)
		for _, account := range []string{"shoal-peer", "shoal-tracker", "shoal-controller"} {
			s.kubectl(t, "-n", namespace, "create", "serviceaccount", account)
			pod, err := client.CoreV1().Pods(namespace).Create(within(t), &corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{Name: account},
				Spec: corev1.PodSpec{
					ServiceAccountName: account, AutomountServiceAccountToken: new(false), NodeName: "n1",
					Containers: []corev1.Container{{Name: "c", Image: "none"}},
				},
			}, metav1.CreateOptions{})
			if err != nil {
				t.Fatal(err)
			}
			pods[namespace+"/"+account] = pod
		}
	}
	issuer := runAuthority(t, client, "")
	web := httptest.NewServer(issuer)
	t.Cleanup(web.Close)

	// token returns a token that the API server has issued.
	token := func(of, audience string) string {
		pod := pods[of]
		request := &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{
			Audiences: []string{audience}, BoundObjectRef: &authenticationv1.BoundObjectReference{Kind: "Pod", APIVersion: "v1", Name: pod.Name, UID: pod.UID},
		}}
		got, err := client.CoreV1().ServiceAccounts(pod.Namespace).CreateToken(within(t), pod.Name, request, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return got.Status.Token
	}
	// signed returns a token with the key of the API server and any expiry. As before Kubernetes 1.30, it names no node.
	signed := func(until time.Time) string {
		pod := pods[shoalNS+"/shoal-peer"]
		account, err := client.CoreV1().ServiceAccounts(shoalNS).Get(within(t), "shoal-peer", metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		made, err := s.control.SignToken(map[string]any{
			"iss": "https://kubernetes.default.svc", "aud": []string{"shoal.dev"}, "sub": "system:serviceaccount:" + shoalNS + ":shoal-peer",
			"iat": until.Add(-time.Hour).Unix(), "nbf": until.Add(-time.Hour).Unix(), "exp": until.Unix(),
			"kubernetes.io": map[string]any{
				"namespace": shoalNS, "serviceaccount": map[string]any{"name": "shoal-peer", "uid": account.UID},
				"pod": map[string]any{"name": pod.Name, "uid": pod.UID},
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		return made
	}
	for _, tt := range []struct {
		name, token, asks string
		status            int
		want              string // the identity in the certificate, or a part of the error
	}{
		{"a peer", token(shoalNS+"/shoal-peer", "shoal.dev"), "node/n1", http.StatusOK, "cluster/beijing-1/node/n1"},
		{"the tracker", token(shoalNS+"/shoal-tracker", "shoal.dev"), "tracker", http.StatusOK, "cluster/beijing-1/tracker"},
		{"another node's name", token(shoalNS+"/shoal-peer", "shoal.dev"), "node/n2", http.StatusForbidden, "node/n1, and cannot get a certificate for node/n2"},
		{"another cluster's name", token(shoalNS+"/shoal-peer", "shoal.dev"), "cluster/x/node/n1", http.StatusForbidden, "cannot get a certificate"},
		{"another role", token(shoalNS+"/shoal-peer", "shoal.dev"), "controller", http.StatusForbidden, "cannot get a certificate for controller"},
		{"another account", token(shoalNS+"/shoal-controller", "shoal.dev"), "node/n1", http.StatusForbidden, "does not belong to Shoal"},
		{"another namespace", token("other/shoal-peer", "shoal.dev"), "node/n1", http.StatusForbidden, "does not belong to Shoal"},
		{"for another audience", token(shoalNS+"/shoal-peer", "https://kubernetes.default.svc"), "node/n1", http.StatusUnauthorized, "audience shoal.dev"},
		{"no token", "", "node/n1", http.StatusUnauthorized, "audience shoal.dev"},
		{"signed and valid", signed(time.Now().Add(time.Minute)), "node/n1", http.StatusOK, "cluster/beijing-1/node/n1"},
		{"signed, for another node", signed(time.Now().Add(time.Minute)), "node/n2", http.StatusForbidden, "node/n1, and cannot"},
		{"signed and expired", signed(time.Now().Add(-time.Minute)), "node/n1", http.StatusUnauthorized, "no valid"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			status, answer := requestCertificate(t, web.URL, tt.token, tt.asks)
			if status != tt.status || !strings.Contains(answer, tt.want) {
				t.Errorf("%d: %s; want %d: %s", status, answer, tt.status, tt.want)
			}
		})
	}
	t.Run("the settings of a node", func(t *testing.T) {
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", Labels: map[string]string{corev1.LabelTopologyZone: "east"}}}
		node.Status.Allocatable = corev1.ResourceList{"memory": resource.MustParse("5Gi")}
		node.Status.Capacity = corev1.ResourceList{"memory": resource.MustParse("8Gi"), "hugepages-2Mi": resource.MustParse("2Gi")}
		node.Status.DaemonEndpoints.KubeletEndpoint.Port = 10251
		if _, err := client.CoreV1().Nodes().Create(within(t), node, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		for bearer, want := range map[string]int{
			signed(time.Now().Add(time.Minute)):          http.StatusOK,
			token(shoalNS+"/shoal-tracker", "shoal.dev"): http.StatusForbidden,
			token("other/shoal-peer", "shoal.dev"):       http.StatusForbidden,
			"":                                           http.StatusUnauthorized,
		} {
			req, answer := httptest.NewRequestWithContext(within(t), http.MethodGet, certs.NodeSettingsPath, nil), httptest.NewRecorder()
			req.Header.Set("Authorization", "Bearer "+bearer)
			issuer.ServeSettings(answer, req)
			got, err := certs.ParseNodeSettings(answer.Body.Bytes())
			if answer.Code != want || (err == nil && got.Zone == "east") != (want == http.StatusOK) {
				t.Errorf("status %d, want %d; zone %q, %v", answer.Code, want, got.Zone, err)
			}
			if want == http.StatusOK && (got.AllocatableMemory != 7<<30 || got.KubeletPort != 10251) {
				t.Errorf("%d bytes are allocatable, and the kubelet has the port %d", got.AllocatableMemory, got.KubeletPort)
			}
		}
	})
	t.Run("a Pod that is gone", func(t *testing.T) {
		stolen := token(shoalNS+"/shoal-peer", "shoal.dev")
		withoutNode := signed(time.Now().Add(time.Hour))
		if status, answer := requestCertificate(t, web.URL, withoutNode, "node/n1"); status != http.StatusOK {
			t.Fatalf("%d: %s", status, answer)
		}
		s.kubectl(t, "-n", shoalNS, "delete", "pod", "shoal-peer", "--force", "--grace-period=0")
		successor := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "shoal-peer"}, Spec: pods[shoalNS+"/shoal-peer"].Spec}
		successor.Spec.NodeName = "n2"
		if _, err := client.CoreV1().Pods(shoalNS).Create(within(t), successor, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		if status, answer := requestCertificate(t, web.URL, withoutNode, "node/n2"); status != http.StatusUnauthorized {
			t.Errorf("for the node of a later Pod with the same name: %d: %s", status, answer)
		}
		await(t, func() string { // the API server caches valid tokens for ten seconds
			if status, answer := requestCertificate(t, web.URL, stolen, "node/n1"); status != http.StatusUnauthorized {
				return fmt.Sprintf("%d: %s", status, answer)
			}
			return ""
		})
	})
	t.Run("a stolen authority", func(t *testing.T) {
		old, err := issuer.Trusted()
		if err != nil {
			t.Fatal(err)
		}
		s.kubectl(t, "-n", shoalNS, "delete", "secret", authority.Name)
		await(t, func() string {
			if trusted, err := issuer.Trusted(); err != nil || bytes.Contains(trusted, bytes.TrimSpace(old)) {
				return fmt.Sprintf("certificates of the old authority are still accepted (%v)", err)
			}
			return ""
		})
	})
}

// TestStolenSharedAuthority: after the shared Secret has changed, both authorities are trusted. Deleting shoal-ca ends the
// trust in the old one.
func TestStolenSharedAuthority(t *testing.T) {
	t.Parallel()
	s := newBareServer(t)
	client, err := kubernetes.NewForConfig(s.control.Config())
	if err != nil {
		t.Fatal(err)
	}
	s.kubectl(t, "create", "namespace", shoalNS)
	share := func() (cert []byte) {
		ca, err := certs.NewAuthority()
		if err != nil {
			t.Fatal(err)
		}
		key, err := ca.KeyPEM()
		if err != nil {
			t.Fatal(err)
		}
		secret := corev1apply.Secret("shared", shoalNS).WithType(corev1.SecretTypeTLS).
			WithData(map[string][]byte{corev1.TLSCertKey: ca.CertPEM(), corev1.TLSPrivateKeyKey: key})
		if _, err := client.CoreV1().Secrets(shoalNS).Apply(within(t), secret, metav1.ApplyOptions{FieldManager: "test"}); err != nil {
			t.Fatal(err)
		}
		return ca.CertPEM()
	}
	stolen := share()
	issuer := runAuthority(t, client, "shared")
	awaitTrusted := func(want ...[]byte) {
		t.Helper()
		await(t, func() string {
			if got, err := issuer.Trusted(); err != nil || !bytes.Equal(got, bytes.Join(want, nil)) {
				return fmt.Sprintf("trusted: %s (%v), want %s", got, err, want)
			}
			return ""
		})
	}
	next := share()
	awaitTrusted(stolen, next)
	s.kubectl(t, "-n", shoalNS, "delete", "secret", authority.Name)
	awaitTrusted(next)
}

// runAuthority runs the authority of a cluster until the test ends.
func runAuthority(t *testing.T, client kubernetes.Interface, sharedCA string) *authority.Authority {
	t.Helper()
	issuer, err := authority.New(authority.Config{Client: client, Namespace: shoalNS, Cluster: "beijing-1", SharedCA: sharedCA, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- issuer.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := wait.Receive(t, "the end of the issuer", ended); err != nil {
			t.Error(err)
		}
	})
	if err := issuer.WaitReady(within(t)); err != nil {
		t.Fatal(err)
	}
	return issuer
}

// requestCertificate requests a certificate for id. It returns the identity in the certificate, or why there is none.
func requestCertificate(t *testing.T, issuer, token, id string) (status int, answer string) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{URIs: []*url.URL{{Scheme: "spiffe", Host: "shoal", Path: "/" + id}}}, key)
	if err != nil {
		t.Fatal(err)
	}
	body := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr})
	req, err := http.NewRequestWithContext(within(t), http.MethodPost, issuer+certs.CertificatesPath, bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	if resp.StatusCode != http.StatusOK {
		return resp.StatusCode, string(got)
	}
	block, _ := pem.Decode(got)
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	of, err := certs.Of(cert)
	if err != nil {
		t.Fatal(err)
	}
	if life := time.Until(cert.NotAfter).Round(time.Hour); life != 24*time.Hour {
		t.Errorf("the certificate is valid for %v, want a day", life)
	}
	if !key.PublicKey.Equal(cert.PublicKey) {
		t.Error("the certificate is for another key")
	}
	return resp.StatusCode, fmt.Sprint(of)
}
