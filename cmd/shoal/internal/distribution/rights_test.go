package distribution

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"k8s.io/client-go/rest"

	"github.com/shoal-project/shoal/api/v1alpha1"
)

func TestAdviseOnRights(t *testing.T) {
	const request = ` cannot patch resource "modeldistributions" in API group "ack.alibabacloud.com" in the namespace "a"`
	for message, want := range map[string]string{
		`User "https://id.example.com/#ada"` + request: "rolebinding shoal-model-editor-https-id.example.com-ada " +
			"--clusterrole shoal-model-editor --namespace a --user 'https://id.example.com/#ada'",
		`modeldistributions "m" is forbidden: exceeded quota: count`: "",
	} {
		if got := adviseOnRights(message); !strings.HasSuffix(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: got %q, want the end %q", message, got, want)
		}
	}
}

// The status of a Ready model says nothing about a Pod's own download, which only the nodes show.
func TestExplainNamesUnseenNodes(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusForbidden)
	}))
	defer server.Close()
	c, err := NewClient(&rest.Config{Host: server.URL}, "team-a", true)
	if err != nil {
		t.Fatal(err)
	}
	for _, ready := range []bool{true, false} {
		d := &v1alpha1.ModelDistribution{}
		d.Namespace, d.Status.Clusters = "team-a", []v1alpha1.ClusterStatus{{Name: "hub", Ready: ready}}
		var f explanation
		c.addPace(t.Context(), d, &f)
		if got := f.page(); strings.Contains(got, "Note: Downloads on single nodes were not checked") != ready {
			t.Errorf("ready is %t: %s", ready, got)
		}
	}
}
