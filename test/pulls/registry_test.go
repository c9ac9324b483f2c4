package pulls

import (
	"archive/tar"
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
)

// registry has one image under all names in the domain .registry.test, and a private authority. Names that begin with
// "client" need a client certificate. It is behind a proxy, because containerd does not verify registries on loopback.
type registry struct {
	address, proxy string
	cert, key      string // in PEM; the certificate is the authority, and is for both server and client
}

func startRegistry(t *testing.T) *registry {
	t.Helper()
	return startFront(t, imageHandler(t))
}

// startFront is startRegistry for the images of a handler.
func startFront(t *testing.T, images http.Handler) *registry {
	t.Helper()
	return startFrontAt(t, "127.0.0.1", images)
}

// startFrontAt is startFront for a registry that is also reached directly, at an IP address.
func startFrontAt(t *testing.T, ip string, images http.Handler) *registry {
	t.Helper()
	r := new(registry)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		DNSNames: []string{"*.registry.test"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, IPAddresses: []net.IP{net.ParseIP(ip)},
	}
	template.Subject.CommonName = "registry"
	der, errCert := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	keyDER, errKey := x509.MarshalECPrivateKey(key)
	if err := errors.Join(errCert, errKey); err != nil {
		t.Fatal(err)
	}
	r.cert = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	r.key = string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: keyDER}))

	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", ip+":0")
	if err != nil {
		t.Fatal(err)
	}
	r.address = l.Addr().String()
	server := &httptest.Server{Listener: l, Config: &http.Server{Handler: images}}
	server.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}, ClientAuth: tls.RequestClientCert}
	server.StartTLS()
	t.Cleanup(server.Close)
	proxy := httptest.NewServer(tunnelTo(r.address))
	t.Cleanup(proxy.Close)
	r.proxy = proxy.URL
	return r
}

// imageHandler serves an image with one small layer.
func imageHandler(t *testing.T) http.HandlerFunc {
	t.Helper()
	var layer bytes.Buffer
	archive := tar.NewWriter(&layer)
	if err := errors.Join(archive.WriteHeader(&tar.Header{Name: "file", Mode: 0o644}), archive.Close()); err != nil {
		t.Fatal(err)
	}
	const manifestType = "application/vnd.oci.image.manifest.v1+json"
	content := map[string]string{}
	add := func(mediaType, text string) (descriptor string) {
		content[digest.FromString(text).String()] = text
		return fmt.Sprintf(`{"mediaType":%q,"digest":%q,"size":%d}`, mediaType, digest.FromString(text), len(text))
	}
	config := fmt.Sprintf(`{"architecture":%q,"os":"linux","rootfs":{"type":"layers","diff_ids":[%q]}}`, runtime.GOARCH, digest.FromBytes(layer.Bytes()))
	content["v1"] = fmt.Sprintf(`{"schemaVersion":2,"mediaType":%q,"config":%s,"layers":[%s]}`, manifestType,
		add("application/vnd.oci.image.config.v1+json", config), add("application/vnd.oci.image.layer.v1.tar", layer.String()))
	add(manifestType, content["v1"])
	return func(w http.ResponseWriter, r *http.Request) {
		text, ok := content[path.Base(r.URL.Path)]
		switch {
		case strings.HasPrefix(r.Host, "client") && len(r.TLS.PeerCertificates) == 0:
			http.Error(w, "no client certificate", http.StatusForbidden)
		case !ok:
			http.NotFound(w, r)
		default:
			w.Header().Set("Content-Type", manifestType)
			w.Header().Set("Docker-Content-Digest", digest.FromString(text).String())
			http.ServeContent(w, r, "", time.Time{}, strings.NewReader(text))
		}
	}
}

// tunnelTo answers each CONNECT with a connection to address.
func tunnelTo(address string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		server, err := new(net.Dialer).DialContext(r.Context(), "tcp", address)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		defer server.Close()
		client, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return
		}
		// Errors below mean that one side has left.
		_, _ = io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
		done := make(chan struct{})
		go func() {
			defer close(done)
			defer server.Close()
			_, _ = io.Copy(server, client)
		}()
		_, _ = io.Copy(client, server)
		client.Close()
		<-done
	}
}
