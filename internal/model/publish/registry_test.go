package publish_test

import (
	"context"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distribution/distribution/v3/configuration"
	"github.com/distribution/distribution/v3/registry/handlers"
	_ "github.com/distribution/distribution/v3/registry/storage/driver/filesystem"
	"go.uber.org/goleak"
	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/builtin/distributionapp"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/scratch"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func TestMain(m *testing.M) {
	// distribution never stops the goroutine that sends its notifications.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/docker/go-events.(*Broadcaster).run"))
}

// testRegistry is distribution v3 on loopback, with a handler for faults in front of it.
type testRegistry struct {
	t    *testing.T
	host string
	dir  string
	app  http.Handler

	mu    sync.Mutex
	fault func(w http.ResponseWriter, r *http.Request) bool // returns true if it has answered the request
}

func newRegistry(t *testing.T, change ...func(configuration.Storage)) *testRegistry {
	t.Helper()
	dir := scratch.Dir(t)
	config := &configuration.Configuration{
		Version: "0.1",
		Storage: configuration.Storage{
			"filesystem":  {"rootdirectory": dir},
			"delete":      {"enabled": true},
			"maintenance": {"uploadpurging": map[any]any{"enabled": false}},
		},
	}
	for _, c := range change {
		c(config.Storage)
	}
	config.Log.AccessLog.Disabled = true
	config.HTTP.Secret = "test"
	// distribution would log each request to stderr, and bury the message of a test that fails.
	quiet := distributionapp.WithLogger(context.WithoutCancel(t.Context()), slog.New(slog.DiscardHandler))
	app := handlers.NewApp(quiet, config)
	reg := &testRegistry{t: t, app: app, dir: dir}
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		reg.mu.Lock()
		fault := reg.fault
		reg.mu.Unlock()
		if fault == nil || !fault(w, r) {
			app.ServeHTTP(w, r)
		}
	}))
	server.Config.ErrorLog = log.New(os.Stderr, "registry: ", 0)
	server.Config.BaseContext = func(net.Listener) context.Context { return quiet }
	server.Start()
	t.Cleanup(func() {
		server.Close()
		if err := app.Shutdown(); err != nil {
			t.Error(err)
		}
	})
	reg.host = strings.TrimPrefix(server.URL, "http://")
	return reg
}

func (r *testRegistry) setFault(fault func(http.ResponseWriter, *http.Request) bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.fault = fault
}

func (r *testRegistry) open(name string) *registry.Repository {
	r.t.Helper()
	repo, err := registry.Open(r.host+"/"+name, registry.Config{
		PlainHTTP:  true,
		Credential: auth.StaticCredential("", auth.EmptyCredential),
		Retry:      registry.Retry{Tries: 4, Base: time.Millisecond, Max: 10 * time.Millisecond},
		Stall:      wait.Patience,
	})
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(repo.Close)
	return repo
}
