package nodeserver

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/shoal-project/shoal/controller/clusters"
	"github.com/shoal-project/shoal/internal/kube/nodeview"
	"github.com/shoal-project/shoal/tracker/wire"
)

// reviewer takes a token for the name of its owner and its audience.
type reviewer struct{}

func (reviewer) Create(_ context.Context, r *authenticationv1.TokenReview, _ metav1.CreateOptions) (*authenticationv1.TokenReview, error) {
	user, audience, _ := strings.Cut(r.Spec.Token, " ")
	r.Status = authenticationv1.TokenReviewStatus{Authenticated: true, Audiences: []string{audience}, User: authenticationv1.UserInfo{Username: user}}
	return r, nil
}

// engine is a hub that has no connections.
type engine struct{}

func (engine) List() []clusters.Cluster                { return []clusters.Cluster{{Name: "far"}, {Name: "own"}} }
func (engine) Connection(string) (*rest.Config, error) { return nil, clusters.ErrIndirect }

// TestOnlyViewersSeeNodes checks the Server's decisions. TestPage of package e2e has real tokens.
func TestOnlyViewersSeeNodes(t *testing.T) {
	problems := []wire.Problem{{Reason: "ContainerdConfig", ContainerdBefore: "2.0"}, {Reason: "DriverMissing"}}
	s := &Server{
		Tokens: reviewer{}, Namespace: "ns", Cluster: "own", Version: "v1", Members: engine{},
		Runtime: func(context.Context, string) string { return "containerd://2.1.0" },
		Own: &nodeview.Reused[nodeview.Cluster]{Read: func(context.Context) (nodeview.Cluster, time.Duration) {
			return nodeview.Cluster{NodesReply: wire.NodesReply{Nodes: []wire.NodeState{{Name: "n", Problems: problems}}}}, 0
		}},
	}
	get := func(token, query string) *httptest.ResponseRecorder {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, nodeview.Path+query, nil)
		r.Header.Set(nodeview.TokenHeader, token)
		s.ServeHTTP(w, r)
		return w
	}
	const viewer = "system:serviceaccount:ns:shoal-viewer "
	for _, token := range []string{"", viewer + "shoal.dev", "system:serviceaccount:other:shoal-viewer " + nodeview.Audience, "admin " + nodeview.Audience} {
		if w := get(token, ""); w.Code != http.StatusUnauthorized {
			t.Errorf("%q gets %d: %s", token, w.Code, w.Body)
		}
	}
	fleet, err := nodeview.Parse(get(viewer+nodeview.Audience, "").Body.Bytes())
	if err != nil || len(fleet.Clusters) != 2 || !fleet.Clusters[0].Indirect || !fleet.Clusters[1].Own {
		t.Fatalf("%+v, %v", fleet, err)
	}
	if got := fleet.Clusters[1].Problems(); len(got) != 1 || got[0].Reason != "DriverMissing" {
		t.Errorf("the problems of containerd 2.1 are %+v", got)
	}
	if fleet, err = nodeview.Parse(get(viewer+nodeview.Audience, "?own=true").Body.Bytes()); err != nil || len(fleet.Clusters) != 1 {
		t.Errorf("another hub gets %+v, %v", fleet, err)
	}
}

// TestGlanceWaitsBriefly: a tracker that hangs does not hide the other clusters, and its late answer is kept.
func TestGlanceWaitsBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answer := make(chan struct{})
		s := &Server{
			Tokens: reviewer{}, Namespace: "ns", Cluster: "own", Version: "v1", Members: engine{},
			Own: &nodeview.Reused[nodeview.Cluster]{Read: func(context.Context) (nodeview.Cluster, time.Duration) {
				<-answer
				return nodeview.Cluster{NodesReply: wire.NodesReply{Settled: true}}, time.Minute
			}},
		}
		glance := func() []nodeview.Cluster {
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, nodeview.Path+"?glance=true", nil)
			r.Header.Set(nodeview.TokenHeader, "system:serviceaccount:ns:shoal-viewer "+nodeview.Audience)
			s.ServeHTTP(w, r)
			fleet, err := nodeview.Parse(w.Body.Bytes())
			if err != nil || len(fleet.Clusters) != 2 || !fleet.Clusters[0].Indirect {
				t.Fatalf("%+v, %v", fleet, err)
			}
			return fleet.Clusters
		}
		if own := glance()[1]; own.Name != "own" || !strings.Contains(own.Error, "in time") {
			t.Errorf("while the tracker hangs: %+v", own)
		}
		close(answer)
		if own := glance()[1]; !own.Settled || own.Error != "" {
			t.Errorf("after its answer: %+v", own)
		}
	})
}
