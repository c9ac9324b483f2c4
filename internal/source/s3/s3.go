// Package s3 is the source for models in Amazon S3, and in other stores with the same API. It sends
// the requests, and package bucket does the rest. The commands and the packing Job call it.
//
// Current tools upload objects with a checksum, which S3 keeps. Objects without a checksum of the
// whole content are verified by their length and by TLS. ETags cannot be used as checksums: the
// ETag of an encrypted object looks like an MD5, but is not one.
package s3

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"

	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"

	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/source/bucket"
)

// Config says which objects are the model. Bucket is required.
type Config struct {
	bucket.Config
	// Endpoint is the address of a store other than Amazon's: a host or a URL. The default scheme
	// is https.
	Endpoint string
	// Region is part of each signature. It defaults to us-east-1. If the store answers that the bucket is in another
	// region, that one is used.
	Region string
	// Credentials is called before each request, so that renewed credentials are used at once. If
	// it and Role are nil, requests are not signed.
	Credentials func() (bucket.Credentials, error)
	// Transport sends the requests. It defaults to remote.Transport, which follows the proxy variables.
	Transport http.RoundTripper
	// PathStyle always puts the bucket's name into the path. Without it, an Endpoint whose host begins
	// with the bucket's name and a dot is the address of the bucket itself.
	PathStyle bool
	// Role signs requests if Credentials is nil and the bucket accepts or needs it. It may be nil.
	Role *cloud.Role
}

// New checks the configuration and the credentials. It sends no requests.
func New(cfg Config) (*bucket.Source, error) {
	r := &requests{
		bucket: cfg.Bucket, pathStyle: cfg.PathStyle,
		signer: v4.NewSigner(func(o *v4.SignerOptions) { o.DisableURIPathEscaping = true }), // other services of Amazon want paths to be escaped twice
		location: &location{at: place{
			region: cmp.Or(cfg.Region, "us-east-1"), hosted: !cfg.PathStyle && !strings.Contains(cfg.Bucket, "."),
		}},
	}
	if !isRegion.MatchString(r.at.region) {
		return nil, fmt.Errorf("S3: %q is no region: give one such as us-east-1", cfg.Region)
	}
	if cfg.Endpoint != "" {
		if err := r.setEndpoint(cfg.Endpoint); err != nil {
			return nil, err
		}
	}
	if cfg.Credentials != nil {
		if _, err := cfg.Credentials(); err != nil {
			return nil, err
		}
		r.credentials = func(context.Context, *url.URL) (bucket.Credentials, error) { return cfg.Credentials() }
	}
	r.client = bucket.NewClient(cfg.Transport)
	at := r.url(r.at, "")
	s, err := bucket.New(cfg.Config, bucket.Store{
		Scheme: "s3", Endpoint: at.Scheme + "://" + at.Host, ListRight: "s3:ListBucket", GetRight: "s3:GetObject",
		Anonymous: cfg.Credentials == nil && cfg.Role == nil, Requests: r.withRole(cfg.Role),
	})
	if err != nil {
		return nil, fmt.Errorf("S3: %w", err)
	}
	return s, nil
}

// withRole returns requests that can use a role if they have no credentials. role may be nil.
func (r *requests) withRole(role *cloud.Role) bucket.Requests {
	if r.credentials != nil || role == nil {
		return r
	}
	signed := *r
	signed.credentials = func(ctx context.Context, u *url.URL) (bucket.Credentials, error) {
		return bucket.RoleCredentials(ctx, role, u)
	}
	return &bucket.OptionalRole{Role: role, Signed: &signed, Unsigned: r}
}

// setEndpoint parses the address of a store. The host may begin with the bucket's name.
func (r *requests) setEndpoint(endpoint string) error {
	u, err := bucket.ParseEndpoint(endpoint)
	if err != nil {
		return fmt.Errorf("S3: %w, such as http://minio.storage.svc:9000", err)
	}
	host, hosted := strings.CutPrefix(u.Host, r.bucket+".")
	if r.pathStyle || net.ParseIP(u.Hostname()) != nil {
		host, hosted = u.Host, false
	}
	r.endpoint, r.at.hosted = &url.URL{Scheme: u.Scheme, Host: host, Path: u.Path}, hosted
	return nil
}

// isIP reports whether the endpoint is an IP address. An IP address cannot be prefixed with a bucket's name.
func (r *requests) isIP() bool { return r.endpoint != nil && net.ParseIP(r.endpoint.Hostname()) != nil }

// NewFromEnv is New with the settings of Amazon's tools: AWS_ENDPOINT_URL_S3 or AWS_ENDPOINT_URL,
// AWS_REGION or AWS_DEFAULT_REGION, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN.
// Without an access key, it uses the SDK's profiles and roles. A public bucket needs none of them.
func NewFromEnv(ctx context.Context, cfg Config) (*bucket.Source, error) {
	cfg.Endpoint = cmp.Or(cfg.Endpoint, os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"))
	cfg.Region = cmp.Or(cfg.Region, os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION"))
	key := map[string][]byte{}
	for _, name := range []string{keyID, keySecret, keyToken} {
		if value := os.Getenv(name); value != "" {
			key[name] = []byte(value)
		}
	}
	if len(key) > 0 {
		cfg.Credentials = func() (bucket.Credentials, error) { return FromSecret(key) }
		return New(cfg)
	}
	chain := new(cloud.AWS)
	region, endpoint := chain.Profile(ctx)
	cfg.Region, cfg.Endpoint = cmp.Or(cfg.Region, region), cmp.Or(cfg.Endpoint, endpoint)
	cfg.Role = cloud.UserRole(chain)
	return New(cfg)
}

const keyID, keySecret, keyToken = "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"

// FromSecret reads the credentials in a Kubernetes Secret: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY
// and, for temporary keys, AWS_SESSION_TOKEN. The error is a *bucket.CredentialsError.
func FromSecret(data map[string][]byte) (bucket.Credentials, error) {
	return bucket.Names{Pairs: []bucket.Pair{{ID: keyID, Secret: keySecret}}, Tokens: []string{keyToken}}.FromSecret(data)
}
