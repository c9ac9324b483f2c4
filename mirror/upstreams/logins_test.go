package upstreams

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func TestLogins(t *testing.T) {
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"authorizationData": [{"authorizationToken": "QVdTOnJvbGU="}]}`) // AWS:role
	}))
	defer api.Close()
	for name, value := range map[string]string{
		"AWS_ENDPOINT_URL_ECR": api.URL, "AWS_EC2_METADATA_DISABLED": "true", "AWS_PROFILE": "",
		"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "key",
		"AWS_CONFIG_FILE": os.DevNull, "AWS_SHARED_CREDENTIALS_FILE": os.DevNull,
	} {
		t.Setenv(name, value)
	}
	file := filepath.Join(t.TempDir(), "pull.json")
	logins := `{"auths": {"a.test/red": {"username": "u", "password": "red"},
		"a.test/blue": {"username": "u", "password": "blue"}}}`
	if err := os.WriteFile(file, []byte(logins), 0o600); err != nil {
		t.Fatal(err)
	}
	const ecr = "name: 123456789012.dkr.ecr.us-east-1.amazonaws.com, ecr: true"
	for entry, password := range map[string]string{ecr: "role", "name: a.test, credentials: " + file: "red"} {
		all, err := new(Opener).OpenAll([]string{"{address: 'https://b.test/cache', " + entry + "}"})
		if err != nil {
			t.Fatal(err)
		}
		for host, want := range map[string]string{"b.test": password, "other.test": ""} {
			if got, err := all[0].Credential(wait.Context(t), host, "cache/red/model"); err != nil || got.Password != want {
				t.Errorf("%s: %s gets %q, %v; want %q", entry, host, got.Password, err, want)
			}
		}
	}
	for entry, want := range map[string]string{
		"name: a.test, ecr: true":          "ecr needs a name such as",
		ecr + ", credentials: x":           "exclude each other",
		ecr + ", insecure: true":           "verified HTTPS",
		ecr + ", address: 'http://b.test'": "verified HTTPS",
	} {
		_, err := new(Opener).OpenAll([]string{"{" + entry + "}"})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", entry, err, want)
		}
	}
}
