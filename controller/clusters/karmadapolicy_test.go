package clusters

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/shoal-project/shoal/internal/kube/karmada"
)

// TestKarmadaDeletesOnEvidence: the delivery and the policy of the cluster b go only after an
// explicit answer.
func TestKarmadaDeletesOnEvidence(t *testing.T) {
	const (
		cluster  = `{"apiVersion":"cluster.karmada.io/v1alpha1","kind":"Cluster"}`
		notFound = `{"apiVersion":"v1","kind":"Status","status":"Failure","reason":"NotFound","code":404`
	)
	for name, c := range map[string]struct {
		listed, silent, finished bool
		// status and answer are what Karmada says when it is asked for b.
		status    int
		answer    string
		deletions int32
	}{
		"no report":        {listed: true},
		"a removed model":  {listed: true, finished: true, deletions: 1},
		"a silent cluster": {listed: true, finished: true, silent: true},
		"a short list":     {status: 200, answer: cluster},
		"no answer":        {status: 503},
		"a missing route":  {status: 404, answer: notFound + "}"},
		"a proxy's page":   {status: 404, answer: "not found"},
		"a cluster that has left": {
			status: 404, answer: notFound + `,"details":{"name":"b"}}`, deletions: 2,
		},
	} {
		t.Run(name, func(t *testing.T) {
			var deletions atomic.Int32
			server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Content-Type", "application/json")
				switch r.Method {
				case http.MethodGet:
					w.WriteHeader(c.status)
					fmt.Fprint(w, c.answer)
				case http.MethodDelete:
					deletions.Add(1)
					fmt.Fprint(w, `{"apiVersion":"v1","kind":"Status","status":"Success"}`)
				default:
					fmt.Fprint(w, cluster)
				}
			}))
			defer server.Close()
			config := &rest.Config{Host: server.URL, TLSClientConfig: rest.TLSClientConfig{Insecure: true}}
			k, err := newKarmadaEngine(Config{ID: "hub", Karmada: &KarmadaConfig{REST: config}}, nil)
			if err != nil {
				t.Fatal(err)
			}
			defer k.transport.close()
			k.synced = true

			member := &karmadaMember{Cluster: Cluster{Name: "a"}}
			if c.listed {
				member.Name = "b"
			}
			if c.silent {
				member.Err = newError("b", Unreachable, "it is not ready")
			}
			member.meta.Name = member.Name
			d, binding := &delivery{}, &bindingReport{}
			d.Name, d.spec.Revision = deliveryName("default.m", "b"), "1"
			binding.Name = karmada.BindingName(deliveryKind, d.Name)
			if c.finished {
				binding.Revision = d.spec.Revision
			}
			policy := &metav1.ObjectMeta{Name: "b", Labels: map[string]string{clusterLabel: "b"}}
			if err := errors.Join(
				k.members.informer.GetStore().Add(member), k.policies.informer.GetStore().Add(policy),
				k.deliveries.informer.GetStore().Add(d), k.reports.informer.GetStore().Add(binding),
			); err != nil {
				t.Fatal(err)
			}
			if err := k.maintainOnce(t.Context()); deletions.Load() != c.deletions {
				t.Errorf("%d objects are deleted, want %d: %v", deletions.Load(), c.deletions, err)
			}
		})
	}
}
