package nodeprobe

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/tlstest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestCallRegistry: a probe has no client certificate, so a registry that demands one counts as reached.
func TestCallRegistry(t *testing.T) {
	valid, early := tlstest.Valid(t), tlstest.New(t, 6*time.Hour)
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: valid.Pool()}}}
	for want, server := range map[string]*tls.Config{"<nil>": valid.Demanding(valid), "not valid yet": early.Server()} {
		err := callRegistry(wait.Context(t), client, "https://"+tlstest.Serve(t, server, nil))
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
