package registries

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/testkit/acrtest"
	"github.com/shoal-project/shoal/internal/testkit/cloudtest"
	"github.com/shoal-project/shoal/internal/testkit/tlstest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestSecretLogins: the login of the project is used, and the Secret is read again for a second call.
func TestSecretLogins(t *testing.T) {
	reads := 0
	c := NewClient(func(context.Context, string, string) (map[string][]byte, error) {
		reads++
		return map[string][]byte{".dockerconfigjson": fmt.Appendf(nil, `{"auths": {
			"docker.io": {"username": "all", "password": "p"},
			"https://index.docker.io/v1/red": {"username": "red", "password": "%d"}}}`, reads)}, nil
	}, nil)
	l := Location{Host: "docker.io", Repository: "red/m", Secret: "s", PullSecret: "s"}
	find, err := c.Credentials(t.Context(), "a", l)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"1", "2"} {
		if got, err := find(t.Context(), "registry-1.docker.io"); err != nil || got.Password != want {
			t.Errorf("password %q, want %q: %v", got.Password, want, err)
		}
	}
	const want = `{"auths":{"docker.io":{"auth":"cmVkOjI="}}}` // red:2
	if got, err := c.PullConfig(t.Context(), "a", l); err != nil || string(got) != want {
		t.Errorf("clusters get %s, %v", got, err)
	}
}

func TestRolesOfRegistries(t *testing.T) {
	const ecr = "123456789012.dkr.ecr.eu-west-1.amazonaws.com"
	cloudtest.Start(t, "IRSA")
	c := NewClient(nil, nil)
	c.Roles = cloud.Policy{Namespaces: []string{"allowed"}, ACRNamespaces: []string{"allowed"}}
	for name, tc := range map[string]struct {
		namespace string
		location  Location
		want      string // in the password or the error
	}{
		"ECR":                  {"allowed", Location{Host: ecr}, "ecr-1"},
		"ECR, insecure":        {"allowed", Location{Host: ecr, Insecure: true}, "remove insecure"},
		"ECR, other namespace": {"other", Location{Host: ecr}, "hub.roles.namespaces"},
		"ACR, other namespace": {"other", Location{Host: "acr.test", ACRInstance: "cri-1"}, "hub.roles.acrNamespaces"},
	} {
		find, err := c.Credentials(t.Context(), tc.namespace, tc.location)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(find(t.Context(), tc.location.Host))
		}
		if !strings.Contains(got, tc.want) {
			t.Errorf("%s: %s, want %s", name, got, tc.want)
		}
	}
}

func TestInsecureIsForOneObject(t *testing.T) {
	c := NewClient(nil, nil)
	for _, start := range []func(http.Handler) *httptest.Server{httptest.NewServer, httptest.NewTLSServer} {
		web := start(http.NotFoundHandler())
		defer web.Close()
		for _, insecure := range []bool{true, false, true} {
			repo, err := c.Open(t.Context(), "a", Location{Host: web.Listener.Addr().String(), Repository: "m", Insecure: insecure})
			if err != nil {
				t.Fatal(err)
			}
			defer repo.Close()
			if _, err := repo.Resolve(t.Context(), "v1"); (registry.StatusOf(err) == http.StatusNotFound) != insecure {
				t.Errorf("%s, insecure %t: %v", web.URL, insecure, err)
			}
		}
	}
}

// TestLoginsFollowVPC: two objects name one instance, and only the second has options.vpc.
func TestLoginsFollowVPC(t *testing.T) {
	t.Setenv("ALIBABA_CLOUD_ACCESS_KEY_ID", "AKID")
	t.Setenv("ALIBABA_CLOUD_ACCESS_KEY_SECRET", "topsecret")
	apis, reach := map[bool]*acrtest.Server{}, map[string]string{}
	for vpc, name := range map[bool]string{false: "cr", true: "cr-vpc"} {
		apis[vpc] = acrtest.New(acrtest.Config{InstanceID: "cri-1", Keys: map[string]string{"AKID": "topsecret"}})
		web := httptest.NewServer(apis[vpc])
		defer web.Close()
		reach[name+".cn-beijing.aliyuncs.com"] = web.URL
	}
	c := NewClient(nil, reach)
	defer c.Close()
	for _, vpc := range []bool{false, true} {
		var spec v1alpha1.ModelDistributionSpec
		spec.Targets.Registries = []v1alpha1.RegistryTarget{{Options: v1alpha1.RegistryOptions{
			Type: v1alpha1.RegistryACR, InstanceID: "cri-1", InstanceName: "m", Region: "cn-beijing", VPC: vpc,
		}}}
		l := Locations(&spec)[0]
		find, err := c.Credentials(t.Context(), "a", l)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := find(t.Context(), l.Host); err != nil || apis[vpc].Issued() != 1 {
			t.Errorf("vpc %t: its endpoint has issued %d logins: %v", vpc, apis[vpc].Issued(), err)
		}
	}
}

// TestClientCertificateOfSecret follows the advice for a registry that demands a client certificate.
func TestClientCertificateOfSecret(t *testing.T) {
	client := tlstest.Valid(t)
	host := tlstest.Serve(t, tlstest.Valid(t).Demanding(client), http.NotFoundHandler())
	login := fmt.Appendf(nil, `{"auths": {%q: {"username": "u", "password": "p"}}}`, host)
	for name, tc := range map[string]struct {
		secret map[string][]byte
		want   string
	}{
		"only a login":       {map[string][]byte{".dockerconfigjson": login}, "give one in the keys tls.crt and tls.key"},
		"only a certificate": {map[string][]byte{"tls.crt": client.CertPEM, "tls.key": client.KeyPEM}, "not found"},
		"both":               {map[string][]byte{".dockerconfigjson": login, "tls.crt": client.CertPEM, "tls.key": client.KeyPEM}, "not found"},
		"no key":             {map[string][]byte{"tls.crt": client.CertPEM}, "the Secret a/s has no usable client certificate"},
	} {
		c := NewClient(func(context.Context, string, string) (map[string][]byte, error) { return tc.secret, nil }, nil)
		repo, err := c.Open(wait.Context(t), "a", Location{Host: host, Repository: "m", Secret: "s", Insecure: true})
		if err == nil {
			_, err = repo.Resolve(wait.Context(t), "v1")
			repo.Close()
		}
		if !strings.Contains(fmt.Sprint(err), tc.want) {
			t.Errorf("%s: %v, want %q", name, err, tc.want)
		}
	}
}
