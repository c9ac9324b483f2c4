package gcs

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/bucket"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/cloudtest"
	"github.com/shoal-project/shoal/internal/testkit/gcstest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

var suite = buckettest.Suite[gcstest.Object, model.File]{
	Scheme: "gs", ListRight: "storage.objects.list", GetRight: "storage.objects.get", ErrChanged: source.ErrChanged,
	NewServer: func(c buckettest.Config) buckettest.Server[gcstest.Object] { return &gcstest.Server{Faults: c.Faults} },
	NewObject: gcstest.Bytes,
	NewSource: newSource,
}

func newSource(t *testing.T, c buckettest.Client) buckettest.Source[model.File] {
	cloudtest.Intercept(t, cloudtest.Start(t, ""))
	cfg := Config{Endpoint: c.Endpoint, Transport: new(http.Transport), Config: bucket.Config{
		Bucket: c.Bucket, Path: c.Path,
		Options: remote.Options{ReadAhead: c.ReadAhead, RangeBytes: c.RangeBytes, Stall: c.Stall, Retry: c.Retry},
	}}
	if c.KeyID != "" {
		cfg.Key = func() (cloud.GoogleKey, error) { return cloud.ParseGoogleKey(cloudtest.GoogleKey("")) }
	}
	s, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

func TestNames(t *testing.T) { suite.Names(t) }

func TestOverFaults(t *testing.T) { suite.OverFaults(t) }

func TestChange(t *testing.T) { suite.Change(t) }

func TestChangeWithoutConditions(t *testing.T) {
	careless := suite
	careless.NewServer = func(c buckettest.Config) buckettest.Server[gcstest.Object] {
		return &gcstest.Server{Faults: c.Faults, NoConditions: true}
	}
	careless.Change(t)
}

func TestErrors(t *testing.T) {
	compressed, encrypted := gcstest.Bytes([]byte("x")), gcstest.Bytes([]byte("x"))
	compressed.ContentEncoding, encrypted.CustomerEncryption = "gzip", &struct{}{}
	suite.Errors(t, map[string]buckettest.Failure[gcstest.Object]{
		"gzip":      {Object: &compressed, Want: []string{buckettest.Bucket, "weights", "without compression"}},
		"encrypted": {Object: &encrypted, Want: []string{buckettest.Bucket, "customer-supplied"}},
		"wrong token": {
			Fault: buckettest.Lists(buckettest.Forever, buckettest.Refuse(401, "authError")),
			Want:  []string{buckettest.InFolder, "does not accept", "authError"},
		},
		"another server": {
			Fault: buckettest.Lists(1, buckettest.Refuse(200, "")),
			Want:  []string{buckettest.InFolder, "check the endpoint"},
		},
	})
}

func TestNewFromEnv(t *testing.T) {
	const emulator, override = "STORAGE_EMULATOR_HOST", "CLOUDSDK_API_ENDPOINT_OVERRIDES_STORAGE"
	store := new(gcstest.Server)
	store.Put("my_models", "a", gcstest.Bytes([]byte("123456789")))
	const listed = "crc32c:e3069283" // the check value of CRC-32C
	for name, c := range map[string]struct{ identity, variable, value, want string }{
		"key":                     {"Google key", override, "", listed},
		"key, other endpoint":     {"Google key", override, "https://store.test/storage/v1/", listed},
		"key, emulator":           {"Google key", emulator, "store.test:4443", "http://store.test:4443: not everybody"},
		"machine":                 {"GKE", override, "", listed},
		"machine, other endpoint": {"GKE", override, "store.test", "set GOOGLE_APPLICATION_CREDENTIALS"},
		"nothing":                 {"", override, "", "set GOOGLE_APPLICATION_CREDENTIALS"},
		"missing file":            {"GKE", "GOOGLE_APPLICATION_CREDENTIALS", "missing.json", "open missing.json"},
	} {
		t.Run(name, func(t *testing.T) {
			cloudtest.Start(t, c.identity)
			t.Setenv(c.variable, c.value)
			s, err := NewFromEnv(Config{Config: bucket.Config{Bucket: "my_models"}, Transport: cloudtest.Transport(t, store)})
			if err != nil {
				t.Fatal(err)
			}
			if got := fmt.Sprint(s.List(wait.Context(t))); !strings.Contains(got, c.want) {
				t.Errorf("%s, want %s", got, c.want)
			}
		})
	}
}

func TestFromSecret(t *testing.T) {
	type data = map[string][]byte
	key := cloudtest.GoogleKey("https://oauth2.googleapis.com/token")
	for _, good := range []data{{"any": key}, {"key.json": append([]byte("\ufeff"), key...), "other": nil}} {
		if _, err := FromSecret(good); err != nil {
			t.Error(err)
		}
	}
	for want, bad := range map[string]data{
		"into key.json":        {"a": key, "b": key},
		"not valid JSON":       {"a": []byte("THE-KEY")},
		"token_uri":            {"a": cloudtest.GoogleKey("https://other.test/token")},
		"of a service_account": {"a": []byte(`{"type": "external_account", "credential_source": {"file": "THE-FILE"}}`)},
		"missing or damaged":   {"a": []byte(`{"type": "service_account", "client_email": "a", "private_key": "THE-KEY"}`)},
	} {
		_, err := FromSecret(bad)
		buckettest.Explained(t, err, want)
	}
}

func TestLinksAndEncodings(t *testing.T) { suite.LinksAndEncodings(t) }
