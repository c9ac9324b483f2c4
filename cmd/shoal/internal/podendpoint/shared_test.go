package podendpoint

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientapi"
	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

func TestSharedEndpointGetsReadsOfOtherModels(t *testing.T) {
	hub := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "from the hub") }))
	defer hub.Close()
	shared := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case strings.Contains(r.URL.Path, "declined"):
			clientapi.Decline(w, http.StatusForbidden, "not allowed")
		case strings.Contains(r.URL.Path, "damaged"):
			clientapi.WriteError(w, http.StatusBadGateway, "wrong bytes")
		default:
			fmt.Fprint(w, "shared ", r.Header.Get("Authorization"))
		}
	}))
	defer shared.Close()
	start := func(plainTokens bool) *Endpoint {
		e, err := New(Config{
			Hub: clientcache.HuggingFace, Cache: mount(t), Models: []string{"Acme/Tiny"}, Log: slog.New(slog.DiscardHandler),
			Upstream: hub.URL, Shared: shared.URL, PlainTokens: plainTokens,
		})
		if err != nil {
			t.Fatal(err)
		}
		return e
	}
	const other = "GET /o/m/resolve/main/a"
	e := start(true)
	check(t, e, map[string][]string{
		other:                           {"shared Bearer " + token},
		"GET /api/models/o/m/tree/main": {"shared"},
		"GET /Acme/Tiny/resolve/main/config.json": {commit},
		"GET /o/declined/resolve/main/a":          {"200 ", "from the hub", "!not allowed"},
		"GET /o/damaged/resolve/main/a":           {"502 "},
		"GET /datasets/o/m/resolve/main/a":        {"from the hub"},
		"GET /api/whoami-v2":                      {"from the hub"},
		"POST /api/models/o/m/commit/main new":    {"from the hub"},
	})

	withoutTokens, anonymous := start(false), httptest.NewRecorder()
	check(t, withoutTokens, map[string][]string{other: {"from the hub"}})
	if withoutTokens.ServeHTTP(anonymous, httptest.NewRequest(http.MethodGet, "/api/models/o/m", nil)); anonymous.Body.String() != "shared " {
		t.Errorf("without a token, the answer is %q", anonymous.Body)
	}

	shared.Close()
	check(t, e, map[string][]string{other: {"from the hub"}})
}
