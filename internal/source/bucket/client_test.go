package bucket_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/source/bucket"
	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestSignatures: they cover no header that proxies change, and errors do not show them.
func TestSignatures(t *testing.T) {
	address := buckettest.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Accept-Encoding") != "identity" || r.UserAgent() != "shoal" {
			t.Errorf("the store gets %v", r.Header)
		}
		w.WriteHeader(http.StatusForbidden)
	}))
	client := bucket.NewClient(nil)
	defer client.Close()
	client.Sign = func(r *http.Request) error {
		if len(r.Header) != 1 {
			t.Errorf("the signature covers %v", r.Header)
		}
		r.URL.RawQuery = "sig=secret"
		return nil
	}
	_, err := client.Send(wait.Context(t), http.MethodGet, address, map[string]string{"If-Match": "a"})
	if err == nil || strings.Contains(err.Error(), "secret") {
		t.Errorf("got %v", err)
	}
}
