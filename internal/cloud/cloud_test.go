package cloud_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/cloudtest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestRoleEndpoints only compares names: no request goes to them.
func TestRoleEndpoints(t *testing.T) {
	policy := cloud.Policy{Namespaces: []string{"a"}, Endpoints: []string{"http://minio.test:9000", "https://*.vpc.test"}}
	check := func(chain cloud.Chain, want bool, addresses string) {
		t.Helper()
		for address := range strings.FieldsSeq(addresses) {
			scheme, host, _ := strings.Cut(address, "://")
			keys, err := policy.Role(chain, "a").Keys(wait.Context(t), &url.URL{Scheme: scheme, Host: host})
			if (keys.Token == cloudtest.Token) != want || strings.Contains(fmt.Sprint(err), "hub.roles.endpoints") == want {
				t.Errorf("%s: %v", address, err)
			}
		}
	}
	cloudtest.Start(t, "IRSA")
	check(new(cloud.AWS), true, `https://b.s3.us-east-1.amazonaws.com https://s3.amazonaws.com:443
		https://s3.cn-north-1.amazonaws.com.cn https://s3-fips.dualstack.us-gov-west-1.amazonaws.com
		http://minio.test:9000 https://b.vpc.test`)
	check(new(cloud.AWS), false, `http://s3.us-east-1.amazonaws.com https://s3.amazonaws.com:8443
		https://s3.amazonaws.com.test https://x.execute-api.us-east-1.amazonaws.com https://s3.elb.amazonaws.com
		https://s3-1.us-east-1.elb.amazonaws.com https://s3.compute-1.amazonaws.com
		https://b.s3-website-us-east-1.amazonaws.com https://b.oss-cn-hangzhou.aliyuncs.com
		http://minio.test http://b.minio.test:9000 http://b.vpc.test https://a.b.vpc.test`)
	cloudtest.Start(t, "RRSA")
	check(cloud.NewAlibaba(), true, `https://b.oss-cn-hangzhou-internal.aliyuncs.com
		https://b.oss-accelerate.aliyuncs.com https://b.ap-southeast-1.oss.aliyuncs.com`)
	check(cloud.NewAlibaba(), false, `http://b.oss-cn-hangzhou.aliyuncs.com https://1.cn-hangzhou.fc.aliyuncs.com
		https://b.oss-cn-x.cn-hangzhou.alb.aliyuncs.com https://b.oss-cn-hangzhou.aliyuncs.com.test`)
	cloudtest.Start(t, "GKE")
	check(new(cloud.Google), true, `https://storage.googleapis.com https://storage.europe-west3.rep.googleapis.com`)
	check(new(cloud.Google), false, `http://storage.googleapis.com https://storage.googleapis.com.test
		https://compute.googleapis.com https://abc.blob.core.windows.net`)
	cloudtest.Start(t, "AKS")
	check(new(cloud.Azure), true, `https://abc.blob.core.windows.net https://abc-secondary.blob.core.chinacloudapi.cn
		https://abc.z12.blob.storage.azure.net:443`)
	check(new(cloud.Azure), false, `http://abc.blob.core.windows.net https://abc.blob.core.windows.net.test
		https://abc.z1.web.core.windows.net https://abc.azurewebsites.net https://storage.googleapis.com`)
}

func TestKeysAreRenewed(t *testing.T) {
	policy := cloud.Policy{Namespaces: []string{"*"}, Endpoints: []string{"https://store.test"}}
	for _, identity := range []string{"IRSA", "Pod Identity", "RRSA"} {
		for life, want := range map[time.Duration]int64{time.Hour: 1, time.Minute: 2} {
			s := cloudtest.Start(t, identity)
			s.Life = life
			role := policy.Role(new(cloud.AWS), "a")
			if identity == "RRSA" {
				role = policy.Role(cloud.NewAlibaba(), "a")
			}
			for range 2 {
				if _, err := role.Keys(wait.Context(t), &url.URL{Scheme: "https", Host: "store.test"}); err != nil {
					t.Fatal(identity, err)
				}
			}
			if got := s.Requests.Load(); got != want {
				t.Errorf("%s, valid for %v: %d requests, want %d", identity, life, got, want)
			}
		}
	}
}

// TestPolicyOfAJob: the part of the policy that a Job gets decides like the whole.
func TestPolicyOfAJob(t *testing.T) {
	for name, c := range map[string]struct {
		policy     cloud.Policy
		roles, acr bool
	}{
		"default": {cloud.Policy{}, false, true},
		"listed":  {cloud.Policy{Namespaces: []string{"other", "a"}, ACRNamespaces: []string{"a"}}, true, true},
		"others":  {cloud.Policy{Namespaces: []string{"other"}, ACRNamespaces: []string{"other"}}, false, false},
		"no ACR":  {cloud.Policy{Namespaces: []string{"*"}, ACRNamespaces: []string{}}, true, false},
	} {
		var sent cloud.Policy
		raw, err := json.Marshal(c.policy.Only("a"))
		if err := errors.Join(err, json.Unmarshal(raw, &sent), c.policy.Check()); err != nil {
			t.Fatal(err)
		}
		if (sent.Permit("a") == nil) != c.roles || (sent.PermitACR("a") == nil) != c.acr || strings.Contains(string(raw), "other") {
			t.Errorf("%s: %s", name, raw)
		}
	}
	for _, wrong := range []cloud.Policy{{Namespaces: []string{"team-*"}}, {Endpoints: []string{"minio:9000"}}} {
		if wrong.Check() == nil {
			t.Errorf("%v is accepted", wrong)
		}
	}
}

func TestECRLogin(t *testing.T) {
	const host = "123456789012.dkr.ecr.eu-west-1.amazonaws.com"
	t.Setenv("DOCKER_CONFIG", t.TempDir())
	for _, identity := range []string{"IRSA", "Pod Identity", "EC2"} {
		cloudtest.Start(t, identity)
		find, err := cloud.UserLogins()
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct{ host, want string }{
			{host, "ecr-1"}, {host, "ecr-2"}, {host + ".test", ""}, {"123456789012.dkr.ecr.s3-us-west-2.amazonaws.com", ""},
			{"123456789012.dkr-ecr.eu-west-1.on.aws", "ecr-3"}, {"123456789012.lambda-url.eu-west-1.on.aws", ""},
		} {
			if got, err := find(wait.Context(t), c.host, "m"); err != nil || got.Password != c.want {
				t.Errorf("%s, %s: %q, %v", identity, c.host, got.Password, err)
			}
		}
	}
	t.Setenv("AWS_ACCESS_KEY_ID", "without")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "rights")
	_, err := new(cloud.AWS).ECRLogin(wait.Context(t), host)
	var cause interface{ Refused() bool }
	if _, typed := errors.AsType[*registry.LoginError](err); !typed || !errors.As(err, &cause) || !cause.Refused() {
		t.Errorf("without rights: %v", err)
	}
}
