package pullthrough

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/peer/peertest"
	"github.com/shoal-project/shoal/peer/transfer"
)

func TestMain(m *testing.M) {
	// distribution never stops the broadcaster of its notifications.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/docker/go-events.(*Broadcaster).run"))
}

// node is a Server with its store.
type node struct {
	*Server
	dir   string
	store *store.Store
}

// newNode returns a node that reads from the region's registry.
func newNode(r *peertest.Region, change ...func(*Config)) *node {
	r.T.Helper()
	n := &node{dir: r.T.TempDir()}
	n.store = peertest.OpenStore(r.T, n.dir, 0)
	client := peertest.NewSwarm(r.T, 1, nil)
	cfg := Config{Store: n.store, Registries: &transfer.Registries{
		Upstreams: map[string]transfer.Upstream{r.Host(): {Host: r.Host(), PlainHTTP: true}},
	}}
	for _, c := range change {
		c(&cfg)
	}
	cfg.Registries.Connect()
	cfg.Transfers = transfer.New(transfer.Config{
		Name: "n1", Store: n.store, Swarm: client, Tracker: r.NewClient(), Registries: cfg.Registries,
	})
	var err error
	if n.Server, err = New(cfg); err != nil {
		r.T.Fatal(err)
	}
	r.T.Cleanup(func() {
		n.Close()
		cfg.Transfers.Wait()
		cfg.Registries.Disconnect()
		if err := client.Close(); err != nil {
			r.T.Error(err)
		}
		if err := n.store.Close(); err != nil {
			r.T.Error(err)
		}
	})
	return n
}

// throughMirror makes a node read through a mirror of the region's registry. change alters the mirror's answers.
func throughMirror(r *peertest.Region, change func(*http.Response) error) func(*Config) {
	r.T.Helper()
	registry, err := url.Parse("http://" + r.Host())
	if err != nil {
		r.T.Fatal(err)
	}
	mirror := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite:        func(p *httputil.ProxyRequest) { p.SetURL(registry) },
		ModifyResponse: change,
		ErrorLog:       log.New(io.Discard, "", 0),
	})
	r.T.Cleanup(mirror.Close)
	return func(c *Config) {
		c.Registries = &transfer.Registries{Mirrors: []string{strings.TrimPrefix(mirror.URL, "http://")}}
	}
}
