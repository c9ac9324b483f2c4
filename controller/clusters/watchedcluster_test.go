package clusters

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestNoStreamingLists: Kubernetes 1.25 refuses client-go's first way to list. Such a cluster is healthy.
func TestNoStreamingLists(t *testing.T) {
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusUnprocessableEntity)
	}))
	defer api.Close()
	for query, healthy := range map[string]bool{"watch=true&sendInitialEvents=true": true, "limit=500": false} {
		w := &watchedCluster{
			transport: &transport{roundTripper: api.Client().Transport}, synced: true,
			log: slog.New(slog.DiscardHandler), notify: func(Change) {},
		}
		request, err := http.NewRequestWithContext(wait.Context(t), http.MethodGet, api.URL+"/apis/shoal.dev/v1alpha1/modelreplicas?"+query, nil)
		if err != nil {
			t.Fatal(err)
		}
		answer, err := w.RoundTrip(request)
		if err != nil {
			t.Fatal(err)
		}
		answer.Body.Close()
		if problem, _ := w.state(); (problem == nil) != healthy {
			t.Errorf("after ?%s, the cluster's problem is %v", query, problem)
		}
	}
}
