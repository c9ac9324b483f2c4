package oss_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/source/oss"
	"github.com/shoal-project/shoal/internal/testkit/cloudtest"
	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func TestRolesAndCustomDomains(t *testing.T) {
	policy := cloud.Policy{Namespaces: []string{"allowed"}, Endpoints: []string{"https://files.test"}}
	store := osstest.New(osstest.Config{Keys: map[string]osstest.Key{cloudtest.KeyID: {Secret: cloudtest.Secret, Token: cloudtest.Token}}})
	store.Put("models", "config.json", osstest.Bytes([]byte("{}")))
	transport := cloudtest.Transport(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.Host {
		case "models.oss-cn-hangzhou.aliyuncs.com":
			http.Error(w, "<Error><Code>PublicEndpointForbidden</Code></Error>", http.StatusBadRequest)
			return
		case "files.test", "unlisted.test":
			r.Host = "models.oss-cn-hangzhou.aliyuncs.com"
		}
		store.ServeHTTP(w, r)
	}))
	const internal = "oss-cn-hangzhou-internal.aliyuncs.com"
	for name, c := range map[string]struct{ identity, namespace, endpoint, problem string }{
		"command":           {"RRSA", "", internal, ""},
		"no credentials":    {"", "", internal, "set OSS_ACCESS_KEY_ID"},
		"allowed namespace": {"RRSA", "allowed", internal, ""},
		"other namespace":   {"RRSA", "other", internal, "hub.roles.namespaces"},
		"custom domain":     {"RRSA", "allowed", "files.test", ""},
		"unlisted domain":   {"RRSA", "allowed", "unlisted.test", "https://unlisted.test added"},
		"public endpoint":   {"RRSA", "", "", "--oss-cname"},
	} {
		t.Run(name, func(t *testing.T) {
			cloudtest.Start(t, c.identity)
			cfg := oss.Config{Endpoint: c.endpoint, CNAME: strings.HasSuffix(c.endpoint, ".test"), Region: "cn-hangzhou", Transport: transport}
			cfg.Bucket = "models"
			open := oss.NewFromEnv
			if c.namespace != "" {
				open, cfg.Role = oss.New, policy.Role(cloud.NewAlibaba(), c.namespace)
			}
			source, err := open(cfg)
			if err != nil {
				t.Fatal(err)
			}
			defer source.Close()
			files, err := source.List(wait.Context(t))
			if (len(files) == 1) != (c.problem == "") || !strings.Contains(fmt.Sprint(err), c.problem) {
				t.Errorf("%v, %v", files, err)
			}
		})
	}
}
