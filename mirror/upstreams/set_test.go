package upstreams

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/model/draft"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/tier"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/mirror/internal/background"
)

// newTestSet returns a Set with the registry reg.example.com at an address.
func newTestSet(t *testing.T, address string) *Set {
	t.Helper()
	set, err := NewSet(SetConfig{
		Upstreams: []Upstream{{Name: "reg.example.com", Registry: address, PlainHTTP: true, Credential: registry.ByHost(auth.StaticCredential("", auth.EmptyCredential))}},
		Parallel:  1, Retry: registry.Retry{Tries: 1}, File: filepath.Join(t.TempDir(), "registries.json"),
		Writer: background.NewFiles(slog.New(slog.DiscardHandler)),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(set.Close)
	t.Cleanup(set.cfg.Writer.Wait)
	return set
}

// TestNamedRegistriesAreBounded: one cluster cannot use up the places for registries, nor replace registries in use.
func TestNamedRegistriesAreBounded(t *testing.T) {
	var names []string
	for i := range maxNamed + 1 {
		names = append(names, fmt.Sprintf("r%03d.example.com", i))
	}
	ups := newTestSet(t, "reg.example.com")
	if err := ups.SetNamed(map[string][]string{"greedy": append(names[2:], "no host")}, false); err == nil || !strings.Contains(err.Error(), "no host") {
		t.Errorf("a name that is not a host: %v", err)
	}
	if err := ups.SetNamed(map[string][]string{"greedy": names}, false); err == nil || !strings.Contains(err.Error(), names[1]) {
		t.Errorf("one too many: %v", err)
	}
	if _, err := ups.Find(names[maxNamed]); err != nil {
		t.Errorf("a new registry takes the place of one that is served: %v", err)
	}
	few := []string{"x.example.com", "y.example.com"}
	if err := ups.SetNamed(map[string][]string{"greedy": names, "modest": few}, false); err == nil {
		t.Error("three registries too many, and no error")
	}
	for _, name := range few {
		if _, err := ups.Find(name); err != nil {
			t.Errorf("one cluster uses all places: %v", err)
		}
	}
	if len(ups.byName) != maxNamed+1 {
		t.Errorf("%d registries are served, want %d and the configured one", len(ups.byName), maxNamed)
	}
}

// TestDraftsHaveTheirOwnLimit: drafts and registries do not take each other's places.
func TestDraftsHaveTheirOwnLimit(t *testing.T) {
	var names []string
	for i := range maxDrafts {
		names = append(names, fmt.Sprintf("d%03d.%s", i, draft.ServerName))
	}
	for i := range maxNamed {
		names = append(names, fmt.Sprintf("r%03d.example.com", i))
	}
	ups := newTestSet(t, "reg.example.com")
	if err := ups.SetNamed(map[string][]string{"a": names}, false); err != nil {
		t.Fatal(err)
	}
	extra := "extra." + draft.ServerName
	err := ups.SetNamed(map[string][]string{"a": append([]string{extra}, names...)}, false)
	if err == nil || !strings.Contains(err.Error(), extra) {
		t.Errorf("one draft too many: %v", err)
	}
	for _, name := range names {
		if _, err := ups.Find(name); err != nil {
			t.Error(err)
		}
	}
}

// TestSilentDraftFailsNoOther: the controller does not count as silent because one of its sources is.
func TestSilentDraftFailsNoOther(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	controller := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/silent/") {
			<-r.Context().Done()
		}
		w.Header().Set("Content-Length", "1")
	}))
	defer controller.Close()
	ups := newTestSet(t, "reg.example.com")
	ups.cfg.Drafts = &Upstream{Registry: controller.Listener.Addr().String(), PlainHTTP: true}
	silent, other := "silent."+draft.ServerName, "other."+draft.ServerName
	if err := ups.SetNamed(map[string][]string{"a": {silent, other}}, false); err != nil {
		t.Fatal(err)
	}
	ask := func(ctx context.Context, host string) error {
		up, err := ups.Find(host)
		if err == nil {
			_, err = up.StatBlob(ctx, Repository{Upstream: host, Name: "files"}, digest.FromString("x"))
		}
		return err
	}
	limited, cancel := context.WithTimeout(t.Context(), 9*time.Second) // a host counts as silent after 8 s
	defer cancel()
	if err := ask(limited, silent); err == nil {
		t.Fatal("the silent source has answered")
	}
	if err := ask(wait.Context(t), other); err != nil {
		t.Error(err)
	}
}

func TestShareNamed(t *testing.T) {
	none := func(string) bool { return false }
	for name, tt := range map[string]struct {
		wanted map[string][]string
		served func(string) bool
		chosen string
		left   string
	}{
		"the clusters take turns": {map[string][]string{"a": {"r1", "r2", "r3"}, "b": {"r4"}}, none, "r1 r4 r2", "r3"},
		"enough places":           {map[string][]string{"a": {"r1"}, "b": {"r1", "r2"}}, none, "r1 r2", ""},
		"one that is in use":      {map[string][]string{"a": {"r1", "r2", "r3", "r4"}}, func(r string) bool { return r == "r4" }, "r4 r1 r2", "r3"},
	} {
		chosen, left := shareNamed(tt.wanted, tt.served, 3)
		if got := strings.Join(chosen, " "); got != tt.chosen || left != tt.left {
			t.Errorf("%s: %s, %q is left; want %s and %q", name, got, left, tt.chosen, tt.left)
		}
	}
}
