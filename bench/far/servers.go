package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/registryserver"
	"github.com/shoal-project/shoal/internal/testkit/testbed/regiontest"
)

// side is an end of the link. All clients are near.
type side int

const (
	near side = iota
	far
)

// makeCertificate creates the certificate of all servers, which is also the clients' authority.
func (s *site) makeCertificate() error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "far"}, IsCA: true, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(0, 0, 7),
		IPAddresses: []net.IP{net.ParseIP(s.ip[near]), net.ParseIP(s.ip[far])},
	}
	raw, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return err
	}
	s.certificate = tls.Certificate{Certificate: [][]byte{raw}, PrivateKey: key}
	return os.WriteFile(s.path("ca.pem"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: raw}), 0o644)
}

// serve offers a handler with TLS, HTTP/2 and HTTP/1.1 until ctx ends, and returns its address.
func (s *site) serve(ctx context.Context, at side, handler http.Handler) (string, error) {
	listen := new(net.ListenConfig).Listen
	if at == far {
		listen = s.host.Listen
	}
	l, err := listen(ctx, "tcp", s.ip[at]+":0")
	if err != nil {
		return "", err
	}
	server := &http.Server{
		Handler: handler, ReadHeaderTimeout: time.Minute, ErrorLog: log.New(io.Discard, "", 0),
		TLSConfig: &tls.Config{Certificates: []tls.Certificate{s.certificate}},
	}
	context.AfterFunc(ctx, func() { _ = server.Close() })
	go func() { _ = server.ServeTLS(l, "", "") }() // ends with Close
	return l.Addr().String(), nil
}

func proxyTo(host string) *httputil.ReverseProxy {
	return &httputil.ReverseProxy{
		Transport: &http.Transport{MaxIdleConnsPerHost: 64}, ErrorLog: log.New(io.Discard, "", 0),
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "http", Host: host})
			r.SetXForwarded()
		},
	}
}

// hostedRegistry is a registry with tokens, which redirects reads of blobs to a storage.
type hostedRegistry struct {
	host   string
	direct string // the address of the same content on loopback, for what is not measured
	dir    string
}

// startRegistry runs an empty registry until ctx ends.
func (s *site) startRegistry(ctx context.Context, at side, dir string) (r hostedRegistry, err error) {
	server, stop, err := regiontest.StartRegistry(ctx, registryserver.Config{Dir: dir})
	if err != nil {
		return r, err
	}
	context.AfterFunc(ctx, func() { _ = stop() }) // its content was checked before
	r.direct, r.dir = server.Addr().String(), filepath.Join(dir, "docker/registry/v2/blobs/sha256")
	storage, err := s.serve(ctx, at, http.FileServer(http.Dir(r.dir)))
	if err != nil {
		return r, err
	}
	proxy := proxyTo(r.direct)
	r.host, err = s.serve(ctx, at, http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		_, hex, isBlob := strings.Cut(req.URL.Path, "/blobs/sha256:")
		switch {
		case req.URL.Path == "/token":
			fmt.Fprint(w, `{"token": "any", "expires_in": 3600}`)
		case req.Header.Get("Authorization") == "":
			w.Header().Set("WWW-Authenticate", `Bearer realm="https://`+req.Host+`/token",service="far"`)
			w.WriteHeader(http.StatusUnauthorized)
		case isBlob && req.Method == http.MethodGet:
			http.Redirect(w, req, fmt.Sprintf("https://%s/%.2s/%[2]s/data", storage, hex), http.StatusTemporaryRedirect)
		default:
			proxy.ServeHTTP(w, req)
		}
	}))
	return r, err
}

const hubModel = "Far/Model"

// startModelHub serves the model from an imitation of Hugging Face on the far side, until ctx ends.
func (s *site) startModelHub(ctx context.Context) (err error) {
	files := map[string][]byte{}
	for name := range s.sums {
		if files[name], err = os.ReadFile(s.path("model", name)); err != nil {
			return err
		}
	}
	hub := modelhubtest.Start(modelhubtest.Config{})
	context.AfterFunc(ctx, hub.Close)
	hub.Commit(hubModel, files)
	direct := hub.HuggingFace
	for _, address := range []*string{&hub.HuggingFace, &hub.Storage} {
		host, err := s.serve(ctx, far, proxyTo(strings.TrimPrefix(*address, "http://")))
		if err != nil {
			return err
		}
		*address = "https://" + host
	}
	s.modelHub = hub.HuggingFace
	for name := range files {
		address, err := signedAddress(ctx, direct+"/"+hubModel+"/resolve/main/"+name)
		if err != nil {
			return err
		}
		s.hubFiles = append(s.hubFiles, address)
	}
	return nil
}

// signedAddress returns an address that is valid for all ranges of a file. aria2 would use the address of one range
// for the next one too, and lose a connection with each refusal.
func signedAddress(ctx context.Context, file string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, file, http.NoBody)
	if err != nil {
		return "", err
	}
	resp, err := new(http.Transport).RoundTrip(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusFound {
		return "", fmt.Errorf("%s is not redirected to the storage: %s", file, resp.Status)
	}
	return resp.Header.Get("Location"), nil
}
