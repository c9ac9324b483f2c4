package s3_test

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/source/bucket"
	"github.com/shoal-project/shoal/internal/source/s3"
	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/cloudtest"
	"github.com/shoal-project/shoal/internal/testkit/s3test"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func TestRoles(t *testing.T) {
	policy := cloud.Policy{Namespaces: []string{"allowed"}}
	for name, c := range map[string]struct {
		identity, bucket, endpoint string
		namespace                  string // "" for a command
		roleUnknown                bool   // the store refuses the role
		usesRole                   bool
		problem                    string
	}{
		"IRSA":                     {identity: "IRSA", bucket: "private", usesRole: true},
		"Pod Identity":             {identity: "Pod Identity", bucket: "private", usesRole: true},
		"machine":                  {identity: "EC2", bucket: "private", usesRole: true},
		"public: no metadata":      {identity: "EC2", bucket: "public"},
		"other store: no metadata": {identity: "EC2", bucket: "private", endpoint: "http://127.0.0.1", problem: "set AWS_ACCESS_KEY_ID"},
		"no credentials":           {bucket: "private", problem: "set AWS_ACCESS_KEY_ID"},
		"public, role refused":     {identity: "IRSA", bucket: "public", roleUnknown: true, usesRole: true},
		"private, role refused":    {identity: "IRSA", bucket: "private", roleUnknown: true, usesRole: true, problem: "does not know this access key"},
		"allowed namespace":        {identity: "IRSA", bucket: "private", namespace: "allowed", usesRole: true},
		"hub without a role":       {bucket: "private", namespace: "allowed", problem: "cloudIdentity"},
		"other namespace":          {identity: "IRSA", bucket: "private", namespace: "other", problem: "hub.roles.namespaces"},
		"other namespace, public":  {identity: "IRSA", bucket: "public", namespace: "other"},
		"endpoint is not listed":   {identity: "IRSA", bucket: "private", namespace: "allowed", endpoint: "127.0.0.1", problem: "hub.roles.endpoints"},
	} {
		t.Run(name, func(t *testing.T) {
			services := cloudtest.Start(t, c.identity)
			keys := map[string]buckettest.Key{cloudtest.KeyID: {Secret: cloudtest.Secret, Token: cloudtest.Token}}
			if c.roleUnknown {
				keys = nil
			}
			store := s3test.New(s3test.Config{Keys: keys, Public: []string{"public"}, Regions: map[string]string{"private": "eu-west-1"}})
			store.Put(c.bucket, "config.json", s3test.Bytes([]byte("{}")))
			cfg := s3.Config{Config: bucket.Config{Bucket: c.bucket}, Endpoint: c.endpoint, Transport: cloudtest.Transport(t, store)}
			source, err := s3.NewFromEnv(wait.Context(t), cfg)
			if c.namespace != "" {
				cfg.Role = policy.Role(new(cloud.AWS), c.namespace)
				source, err = s3.New(cfg)
			}
			if err != nil {
				t.Fatal(err)
			}
			defer source.Close()
			files, err := source.List(wait.Context(t))
			if (len(files) == 1) != (c.problem == "") || !strings.Contains(fmt.Sprint(err), c.problem) {
				t.Errorf("%v, %v", files, err)
			}
			if n := services.Requests.Load(); (n > 0) != c.usesRole {
				t.Errorf("%d requests for credentials", n)
			}
		})
	}
}

// TestPathStyle also shows that a role's credentials follow no redirect.
func TestPathStyle(t *testing.T) {
	cloudtest.Start(t, "IRSA")
	for pathStyle, want := range map[bool]string{false: "models.storage.test/", true: "models.storage.test/models/"} {
		var last atomic.Value
		source, err := s3.NewFromEnv(wait.Context(t), s3.Config{
			Config: bucket.Config{Bucket: "models"}, Endpoint: "models.storage.test", PathStyle: pathStyle,
			Transport: cloudtest.Transport(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				last.Store(r.Host + r.URL.Path)
				http.Redirect(w, r, "https://other.test/", http.StatusTemporaryRedirect)
			})),
		})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := source.List(wait.Context(t)); err == nil || last.Load() != want {
			t.Errorf("the last request went to %v, want %s: %v", last.Load(), want, err)
		}
	}
}
