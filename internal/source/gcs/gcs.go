// Package gcs is the source for models in Google Cloud Storage. It sends the requests of the JSON API,
// and package bucket does the rest. The commands, the hub and the packing Job call it.
//
// Files are verified by their CRC32C, because composed objects have no MD5.
package gcs

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"

	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/source/bucket"
)

// Config says which objects are the model. Bucket is required.
type Config struct {
	bucket.Config
	// Endpoint is a host or a URL. It defaults to Google's.
	Endpoint string
	// Key is called for each new token. If it and Role are nil, requests are anonymous.
	Key func() (cloud.GoogleKey, error)
	// Role signs requests if Key is nil and the bucket accepts or needs it.
	Role *cloud.Role
	// Transport sends the requests to the store. It may be nil.
	Transport http.RoundTripper
}

const apiPath = "/storage/v1"

// New checks the configuration and the key. It sends no requests.
func New(cfg Config) (*bucket.Source, error) {
	at, err := bucket.ParseEndpoint(cmp.Or(cfg.Endpoint, "storage.googleapis.com"))
	if err != nil {
		return nil, fmt.Errorf("gs://%s: %w", cfg.Bucket, err)
	}
	at.Path = strings.TrimSuffix(at.Path, apiPath) // Google's tools name endpoints with it
	unsigned := requests{bucket.NewClient(cfg.Transport), at.String() + apiPath + "/b/" + cfg.Bucket + "/o"}
	store := bucket.Store{
		Scheme: "gs", Endpoint: at.String(), CheckOnly: true,
		ListRight: "storage.objects.list", GetRight: "storage.objects.get",
	}
	switch signed := unsigned; {
	case cfg.Key != nil:
		if _, err := cfg.Key(); err != nil {
			return nil, err
		}
		signed.UseTokens(cloud.GoogleKeyRole(cfg.Key))
		store.Requests = signed
	case cfg.Role != nil:
		signed.UseTokens(cfg.Role)
		store.Requests = &bucket.OptionalRole{Role: cfg.Role, Signed: signed, Unsigned: unsigned}
	default:
		store.Requests, store.Anonymous = unsigned, true
	}
	return bucket.New(cfg.Config, store)
}

// NewFromEnv is New with the settings and the credentials of Google's tools. As with them, an emulator
// gets no credentials.
func NewFromEnv(cfg Config) (*bucket.Source, error) {
	switch cfg.Endpoint = os.Getenv("STORAGE_EMULATOR_HOST"); {
	case cfg.Endpoint == "":
		cfg.Endpoint = os.Getenv("CLOUDSDK_API_ENDPOINT_OVERRIDES_STORAGE")
		cfg.Role = cloud.UserRole(new(cloud.Google))
	case !strings.Contains(cfg.Endpoint, "://"):
		cfg.Endpoint = "http://" + cfg.Endpoint
	}
	return New(cfg)
}

// FromSecret reads the key of a service account in a Kubernetes Secret: in key.json, or in its only
// field. The error is a *bucket.CredentialsError.
func FromSecret(data map[string][]byte) (cloud.GoogleKey, error) {
	name, names := "key.json", slices.Sorted(maps.Keys(data))
	if len(names) == 1 {
		name = names[0]
	}
	if !slices.Contains(names, name) {
		return cloud.GoogleKey{}, &bucket.CredentialsError{
			Reason: fmt.Sprintf("none found in %v: put the key of a service account into key.json", names),
		}
	}
	key, err := cloud.ParseGoogleKey(data[name])
	if err != nil {
		return key, &bucket.CredentialsError{Reason: name + ": " + err.Error()}
	}
	return key, nil
}
