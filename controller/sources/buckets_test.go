package sources

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/testkit/azuretest"
	"github.com/shoal-project/shoal/internal/testkit/cloudtest"
	"github.com/shoal-project/shoal/internal/testkit/gcstest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestLoginsOfGCSAndAzure sends the requests for all hosts to stand-ins.
func TestLoginsOfGCSAndAzure(t *testing.T) {
	type test struct {
		namespace            string // default: allowed
		endpoint             v1alpha1.Endpoint
		field, value         string // of the Secret
		public, asksForToken bool
		problem              string
	}
	policy := cloud.Policy{Namespaces: []string{"allowed"}, Endpoints: []string{"https://listed.test"}}
	run := func(identity, name string, c test) {
		t.Run(identity+"/"+name, func(t *testing.T) {
			services := cloudtest.Start(t, identity)
			inGCS, inAzure := &gcstest.Server{Public: c.public}, &azuretest.Server{Public: c.public}
			inGCS.Put("models", "a", gcstest.Bytes(nil))
			inAzure.Put("models", "a", azuretest.Bytes(nil))
			var secret v1alpha1.SecretName
			if c.field != "" {
				secret = "login"
			}
			hosts := http.NewServeMux()
			hosts.Handle("/", services)
			var spec v1alpha1.ModelSource
			if identity == "GKE" || identity == "Google key" {
				spec.GCS = &v1alpha1.GCSSource{Bucket: "models", Endpoint: c.endpoint, Secret: secret}
				hosts.Handle(cmp.Or(string(c.endpoint), "storage.googleapis.com")+"/", inGCS)
			} else {
				spec.AzureBlob = &v1alpha1.AzureBlobSource{Account: "shoal", Container: "models", Endpoint: c.endpoint, Secret: secret}
				hosts.Handle(cmp.Or(string(c.endpoint), "shoal.blob.core.windows.net")+"/", inAzure)
			}
			cloudtest.Intercept(t, hosts)

			ctx := wait.Context(t)
			scope := Scope{Namespace: cmp.Or(c.namespace, "allowed"), Roles: policy}
			scope.Secret = func(context.Context) (map[string][]byte, error) {
				return map[string][]byte{c.field: []byte(c.value)}, nil
			}
			src, err := Opener{}.Open(ctx, &spec, scope)
			if err == nil {
				_, err = src.List(ctx)
			}
			if (err == nil) != (c.problem == "") || !strings.Contains(fmt.Sprint(err), c.problem) {
				t.Errorf("%v, want %q", err, c.problem)
			}
			if n := services.Requests.Load(); (n > 0) != c.asksForToken {
				t.Errorf("%d requests for tokens", n)
			}
		})
	}
	for _, identity := range []string{"GKE", "Google key", "AKS", "managed identity"} {
		run(identity, "role", test{asksForToken: true})
		run(identity, "listed endpoint", test{endpoint: "listed.test", asksForToken: true})
		run(identity, "other endpoint", test{endpoint: "other.test", problem: "hub.roles.endpoints"})
		run(identity, "other namespace", test{namespace: "other", problem: "hub.roles.namespaces"})
		run(identity, "other namespace, public", test{namespace: "other", public: true})
		run(identity, "wrong Secret", test{field: "a", problem: "the Secret login"})
	}
	run("GKE", "public", test{public: true})
	run("GKE", "key", test{namespace: "other", field: "key.json", value: string(cloudtest.GoogleKey("")), asksForToken: true})
	run("managed identity", "public", test{public: true})
	run("AKS", "key", test{field: "azurestorageaccountkey", value: azuretest.Key})
	run("AKS", "endpoint of another account", test{endpoint: "other.blob.core.windows.net", problem: "not to shoal"})
	for text, problem := range map[string]string{
		"AccountName=shoal;EndpointSuffix=core.windows.net": "",
		"AccountName=other":       "give those of shoal",
		"BlobEndpoint=other.test": "give that as endpoint",
	} {
		run("AKS", text, test{field: "AZURE_STORAGE_CONNECTION_STRING", value: text + ";AccountKey=" + azuretest.Key, problem: problem})
	}
}

func TestRevisionIgnoresClaimedChecksums(t *testing.T) {
	revision := func(etag string) string {
		return Revision(nil, []model.File{{Path: "a", Checksum: "md5:00", Revision: etag, CheckOnly: true}})
	}
	if revision("1") == revision("2") {
		t.Error("a replaced blob has the old revision")
	}
}
