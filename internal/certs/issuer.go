package certs

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/text/userinput"
)

// CertificatesPath is the path to which signing requests are sent by POST.
const CertificatesPath = "/v1/certificates"

// maxReply is the length limit of an issuer's answer in bytes.
const maxReply = 64 << 10

// Issuer sends requests to the controller, with the ServiceAccount token of the Pod.
type Issuer struct {
	address, tokenFile string
	client             *http.Client
}

// NewIssuer returns a client for the controller at address (https://HOST:PORT). It reads tokenFile for each request,
// because the kubelet replaces the token.
func NewIssuer(address, tokenFile string, authorities func() ([]byte, error)) *Issuer {
	return &Issuer{address, tokenFile, &http.Client{
		// There is a long time between two requests, so connections are not kept open.
		Transport: &http.Transport{TLSClientConfig: AnonymousClient(authorities, Controller), DisableKeepAlives: true},
		Timeout:   30 * time.Second,
	}}
}

// Sign requests a certificate. It has the type of Renewer.Request.
func (i *Issuer) Sign(ctx context.Context, csr []byte) ([]byte, error) {
	return i.send(ctx, http.MethodPost, CertificatesPath, csr)
}

// Get returns the controller's answer for a path.
func (i *Issuer) Get(ctx context.Context, path string) ([]byte, error) {
	return i.send(ctx, http.MethodGet, path, nil)
}

func (i *Issuer) send(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	token, err := userinput.ReadFile(i.tokenFile, userinput.MaxSettings)
	if err != nil {
		return nil, fmt.Errorf("the ServiceAccount token: %w", err)
	}
	req, err := http.NewRequestWithContext(ctx, method, i.address+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	resp, err := i.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(io.LimitReader(resp.Body, maxReply))
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s: %s", i.address, resp.Status, strings.TrimSpace(string(answer)))
	}
	return answer, nil
}
