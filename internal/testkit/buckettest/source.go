package buckettest

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

// The bucket of the tests of sources, and the access key for it. Secrets begin with "THE-", so that
// Explained finds them.
const (
	Bucket = "models"
	KeyID  = "ak"
	Secret = "THE-SECRET"
	Token  = "THE-TOKEN"
)

// Keys returns the access keys of a server that accepts KeyID.
func Keys() map[string]Key { return map[string]Key{KeyID: {Secret: Secret, Token: Token}} }

// Serve runs a server on loopback until the test ends, and returns its URL.
func Serve(t *testing.T, store http.Handler) string {
	server := httptest.NewServer(store)
	t.Cleanup(server.Close)
	return server.URL
}

// ServeTLS is like Serve, for https only. The transport sends the requests for all hosts there.
func ServeTLS(t *testing.T, store http.Handler) *http.Transport {
	server := httptest.NewTLSServer(store)
	t.Cleanup(server.Close)
	to := &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, // the certificate is for another name
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
		},
	}
	t.Cleanup(to.CloseIdleConnections)
	return to
}

// Client has the settings of a source that all stores have.
type Client struct {
	Endpoint, Region, Bucket, Path string
	// Without KeyID, requests are not signed.
	KeyID, Secret, Token string
	ReadAhead            int
	RangeBytes           int
	Stall                time.Duration
	Retry                retry.Policy
}

// NewClient returns the settings for the folder m/v1, with short ranges and short pauses.
func NewClient(endpoint string) Client {
	return Client{
		Endpoint: endpoint, Bucket: Bucket, Path: "/m/v1", KeyID: KeyID, Secret: Secret, Token: Token,
		ReadAhead: 3, RangeBytes: 1000,
		Retry: retry.Policy{Tries: 4, Base: time.Millisecond, Max: 2 * time.Millisecond},
	}
}

// Source is the source under test. F is model.File, which packages below internal do not import.
type Source[F any] interface {
	List(ctx context.Context) ([]F, error)
	Open(ctx context.Context, path string, offset int64, caller readahead.Caller) (io.ReadCloser, error)
}

// Read reads a listed file from offset on.
func Read[F any](ctx context.Context, s Source[F], path string, offset int64) (string, error) {
	r, err := s.Open(ctx, path, offset, readahead.Caller{})
	if err != nil {
		return "", err
	}
	got, err := io.ReadAll(r)
	return string(got), errors.Join(err, r.Close())
}

// ListAndRead lists the model, and reads one file from offset on.
func ListAndRead[F any](t *testing.T, s Source[F], path string, offset int64) (string, error) {
	ctx := wait.Context(t)
	if _, err := s.List(ctx); err != nil {
		return "", err
	}
	return Read(ctx, s, path, offset)
}

// Explained checks that err contains all parts, has one line, and does not contain credentials.
func Explained(t *testing.T, err error, parts ...string) {
	t.Helper()
	if err == nil {
		t.Fatalf("no error, want %q", parts)
	}
	for _, part := range parts {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("error %q, want %q in it", err, part)
		}
	}
	if text := err.Error(); strings.Contains(text, "THE-") || strings.Contains(text, "\n") {
		t.Errorf("error %q has credentials or lines in it", text)
	}
}

// Noise returns n random bytes, the same ones for the same seed.
func Noise(seed byte, n int) []byte {
	content := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(content) // never fails
	return content
}
