// Package cloudtest imitates the services that give roles their credentials, on loopback: the STS of
// AWS and of Alibaba Cloud, the agent of Pod Identity, EC2's metadata service, and the API of ECR.
package cloudtest

import (
	"context"
	"encoding/base64"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// The temporary key of the role.
const (
	KeyID  = "role"
	Secret = "role-secret"
	Token  = "role-token"
)

const podToken = "pod-token"

// Server has all services at one address.
type Server struct {
	// Requests counts all requests. Logins counts those for ECR: login N has the password "ecr-N".
	Requests, Logins atomic.Int64
	// Life is how long a key is valid. Change it before the first request.
	Life time.Duration

	url, dir string
}

// Isolate hides the machine's credentials, and switches the metadata services off.
func Isolate(setenv func(name, value string)) {
	for _, entry := range os.Environ() {
		name, _, _ := strings.Cut(entry, "=")
		if prefix, _, _ := strings.Cut(name, "_"); prefix == "AWS" || prefix == "ALIBABA" || prefix == "OSS" {
			setenv(name, "")
		}
	}
	setenv("AWS_CONFIG_FILE", os.DevNull)
	setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull)
	setenv("AWS_EC2_METADATA_DISABLED", "true")
	setenv("ALIBABA_CLOUD_ECS_METADATA_DISABLED", "true")
	setenv("ALIBABA_CLOUD_CLI_PROFILE_DISABLED", "true")
}

// Start starts the services, and gives the test's process one identity: "IRSA", "Pod Identity",
// "EC2", "RRSA", or "" for none.
func Start(t *testing.T, identity string) *Server {
	t.Helper()
	s := &Server{Life: time.Hour, dir: t.TempDir()}
	web := httptest.NewServer(s)
	t.Cleanup(web.Close)
	s.url = web.URL
	Isolate(t.Setenv)
	t.Setenv("HOME", s.dir)
	for _, name := range []string{"ENDPOINT_URL_STS", "ENDPOINT_URL_ECR", "EC2_METADATA_SERVICE_ENDPOINT"} {
		t.Setenv("AWS_"+name, s.url)
	}
	token := filepath.Join(s.dir, "token")
	if err := os.WriteFile(token, []byte(podToken), 0o600); err != nil {
		t.Fatal(err)
	}
	switch identity {
	case "IRSA":
		t.Setenv("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/shoal")
		t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", token)
	case "Pod Identity":
		t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", s.url+"/v1/credentials")
		t.Setenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token)
	case "EC2":
		t.Setenv("AWS_EC2_METADATA_DISABLED", "false")
	case "RRSA":
		// This SDK has no variable for the address of STS. It copies the default transport.
		before := http.DefaultTransport
		http.DefaultTransport = Transport(t, s)
		t.Cleanup(func() { http.DefaultTransport = before })
		t.Setenv("ALIBABA_CLOUD_ROLE_ARN", "acs:ram::1:role/shoal")
		t.Setenv("ALIBABA_CLOUD_OIDC_PROVIDER_ARN", "acs:ram::1:oidc-provider/ack")
		t.Setenv("ALIBABA_CLOUD_OIDC_TOKEN_FILE", token)
	}
	return s
}

// Transport returns a transport that sends the requests for all hosts to handler, on loopback.
func Transport(t *testing.T, handler http.Handler) *http.Transport {
	web := httptest.NewServer(handler)
	t.Cleanup(web.Close)
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, web.Listener.Addr().String())
	}
	return &http.Transport{DialContext: dial, DialTLSContext: dial, DisableKeepAlives: true}
}

// ServeHTTP implements http.Handler.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.Requests.Add(1)
	w.Header().Set("Connection", "close")
	key := func(format string) {
		fmt.Fprintf(w, format, KeyID, Secret, Token, time.Now().Add(s.Life).UTC().Format(time.RFC3339))
	}
	switch {
	case r.FormValue("WebIdentityToken") == podToken:
		key(`<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>
<AccessKeyId>%s</AccessKeyId><SecretAccessKey>%s</SecretAccessKey>
<SessionToken>%s</SessionToken><Expiration>%s</Expiration>
</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`)
	case r.FormValue("OIDCToken") == podToken:
		key(`{"Credentials": {"AccessKeyId": %q, "AccessKeySecret": %q, "SecurityToken": %q, "Expiration": %q}}`)
	case r.Header.Get("Authorization") == podToken, strings.HasSuffix(r.URL.Path, "/security-credentials/node"):
		key(`{"Code": "Success", "AccessKeyId": %q, "SecretAccessKey": %q, "Token": %q, "Expiration": %q}`)
	case strings.HasPrefix(r.URL.Path, "/latest/"):
		w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "300")
		fmt.Fprint(w, "node")
	case strings.HasSuffix(r.Header.Get("X-Amz-Target"), ".GetAuthorizationToken") &&
		r.Header.Get("X-Amz-Security-Token") == Token:
		login := base64.StdEncoding.EncodeToString(fmt.Appendf(nil, "AWS:ecr-%d", s.Logins.Add(1)))
		fmt.Fprintf(w, `{"authorizationData": [{"authorizationToken": %q}]}`, login)
	default:
		http.Error(w, `{"__type": "AccessDeniedException"}`, http.StatusBadRequest)
	}
}
