package authority

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/controller/internal/podtoken"
	"github.com/shoal-project/shoal/internal/certs"
)

// roles are the roles of the ServiceAccounts in Shoal's namespace.
var roles = map[string]certs.Role{
	"shoal-peer":     certs.Node,
	"shoal-mirror":   certs.Mirror,
	"shoal-tracker":  certs.Tracker,
	"shoal-registry": certs.Registry,
}

// maxRequest is the maximum size of a signing request in bytes.
const maxRequest = 16 << 10

// ServeHTTP answers a signing request (POST certs.CertificatesPath) with a certificate in PEM.
func (a *Authority) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	pod, ok := a.admitPod(w, r)
	if !ok {
		return
	}
	csr, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequest))
	if err != nil {
		http.Error(w, "the signing request: "+err.Error(), http.StatusBadRequest)
		return
	}
	wanted, request, err := certs.ParseRequest(csr)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	id, err := a.identityOf(pod)
	if err == nil && (wanted.Role != id.Role || wanted.Name != id.Name || wanted.Cluster != "" && wanted.Cluster != id.Cluster) {
		err = fmt.Errorf("the Pod %s is %s, and cannot get a certificate for %s", pod.Name, id, wanted)
	}
	if err != nil {
		a.cfg.Log.Warn("refused a certificate", "namespace", pod.Namespace, "pod", pod.Name, "error", err)
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	s := a.current.Load()
	if s == nil {
		http.Error(w, "the certificate authority is not ready yet: try again", http.StatusServiceUnavailable)
		return
	}
	cert, err := s.signer.Sign(id, request.PublicKey, a.cfg.Life)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	a.cfg.Log.Info("issued a certificate", "identity", id.String(), "pod", pod.Name)
	w.Header().Set("Content-Type", "application/pem-certificate-chain")
	_, _ = w.Write(cert) // an error means that the Pod is gone
}

// admitPod returns the Pod that has sent r. If that is not known, it answers the request, and ok is false.
func (a *Authority) admitPod(w http.ResponseWriter, r *http.Request) (pod podtoken.Pod, ok bool) {
	pod, err := a.tokens.Review(r.Context(), r)
	if err == nil && pod.Node == "" && pod.Namespace == a.cfg.Namespace && roles[pod.ServiceAccount] == certs.Node {
		pod.Node, err = a.nodeOf(r.Context(), pod)
	}
	switch {
	case errors.Is(err, podtoken.ErrRefused):
		http.Error(w, err.Error(), http.StatusUnauthorized)
	case err != nil:
		a.cfg.Log.Warn("cannot identify a Pod", "error", err)
		http.Error(w, "the API server cannot review the token: try again", http.StatusServiceUnavailable)
	}
	return pod, err == nil
}

// nodeOf reads the node of a Pod from the API server, for tokens that do not name it. The node of a Pod never changes.
func (a *Authority) nodeOf(ctx context.Context, pod podtoken.Pod) (string, error) {
	found, err := a.cfg.Client.CoreV1().Pods(pod.Namespace).Get(ctx, pod.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return "", podtoken.ErrRefused
	case err != nil:
		return "", fmt.Errorf("read the Pod %s/%s: %w", pod.Namespace, pod.Name, err)
	case string(found.UID) != pod.UID: // the API server remembers valid tokens for ten seconds, and the name may be reused
		return "", podtoken.ErrRefused
	}
	return found.Spec.NodeName, nil
}

// identityOf returns the identity for the certificate of a Pod.
func (a *Authority) identityOf(pod podtoken.Pod) (certs.Identity, error) {
	role, ok := roles[pod.ServiceAccount]
	if !ok || pod.Namespace != a.cfg.Namespace {
		return certs.Identity{}, fmt.Errorf("the ServiceAccount %s/%s does not belong to Shoal, and cannot get a certificate", pod.Namespace, pod.ServiceAccount)
	}
	id := certs.Identity{Role: role, Cluster: a.cfg.Cluster}
	if role == certs.Node {
		if id.Name = pod.Node; id.Name == "" {
			return certs.Identity{}, fmt.Errorf("the Pod %s is not on a node", pod.Name)
		}
	}
	return id, nil
}
