package upstreams

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"oras.land/oras-go/v2/registry/remote/auth"

	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/cloudtest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestFleetNeedsPodIdentity: the node's role reads ordinary repositories, and none of a fleet.
func TestFleetNeedsPodIdentity(t *testing.T) {
	const (
		ecr, acr = "123456789012.dkr.ecr.eu-west-1.amazonaws.com", "m-registry.cn-beijing.cr.aliyuncs.com"
		inFleet  = "shoal-by-name/one/team/model"
	)
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status := http.StatusNotFound
		if _, _, ok := r.BasicAuth(); !ok {
			w.Header().Set("WWW-Authenticate", "Basic")
			status = http.StatusUnauthorized
		}
		w.WriteHeader(status)
	}))
	defer web.Close()
	for name, c := range map[string]struct {
		identity, host, repository string
		logsIn                     bool
	}{
		"IRSA":             {"IRSA", ecr, inFleet, true},
		"Pod Identity":     {"Pod Identity", ecr, inFleet, true},
		"RRSA":             {"RRSA", acr, inFleet, true},
		"a node of EC2":    {"EC2", ecr, inFleet, false},
		"a node of ECS":    {"", acr, inFleet, false},
		"another cloud's":  {"IRSA", acr, inFleet, false},
		"outside of fleet": {"EC2", ecr, "team/model", true},
	} {
		t.Run(name, func(t *testing.T) {
			services := cloudtest.Start(t, c.identity)
			ofInstance := func(context.Context, string) (auth.Credential, error) {
				return auth.Credential{Username: "temporary", Password: "p"}, nil
			}
			set, err := NewSet(SetConfig{
				Upstreams: []Upstream{{
					Name: c.host, Registry: web.Listener.Addr().String(), PlainHTTP: true,
					Credential: registry.ByHost(auth.StaticCredential("", auth.EmptyCredential)),
				}},
				Parallel: 1, Retry: registry.Retry{Tries: 1}, Logins: NewLogins(new(cloud.AWS).ECRLogin),
				ACR: func(string, string) (auth.CredentialFunc, error) { return ofInstance, nil },
			})
			if err != nil {
				t.Fatal(err)
			}
			defer set.Close()
			repo := Repository{Upstream: c.host, Name: c.repository, account: ECRAccount}
			if c.host == acr {
				repo.account = ACRPrefix + "cri-1"
			}
			up, _ := set.Find(c.host)
			client, err := up.Client(repo)
			if err != nil {
				t.Fatal(err)
			}
			_, err = client.Resolve(wait.Context(t), "v1")
			failed, _ := errors.AsType[*UpstreamError](up.Explain(repo, err))
			if c.logsIn {
				if failed.Status != http.StatusNotFound {
					t.Errorf("no login has arrived: %v", failed)
				}
				return
			}
			isExplained := strings.Contains(fmt.Sprint(failed), "cloudIdentity")
			if !isExplained || failed.Status != http.StatusForbidden || services.Requests.Load() > 0 {
				t.Errorf("status %d after %d requests for keys: %v", failed.Status, services.Requests.Load(), failed)
			}
		})
	}
}
