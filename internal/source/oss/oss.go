// Package oss is the source for models in Alibaba Cloud OSS. It sends the requests, and package
// bucket does the rest. The commands and the packing Job call it.
//
// OSS has a CRC64 of each object. Only very old objects have none. They are verified by their
// length and by TLS.
package oss

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"

	sdk "github.com/aliyun/aliyun-oss-go-sdk/oss"

	"github.com/shoal-project/shoal/internal/cloud"
	"github.com/shoal-project/shoal/internal/egress"
	"github.com/shoal-project/shoal/internal/source/bucket"
	"github.com/shoal-project/shoal/internal/source/remote"
)

// Config says which objects are the model. Bucket and at least one of Endpoint and Region are required.
type Config struct {
	bucket.Config
	// Endpoint is a host such as "oss-cn-hangzhou-internal.aliyuncs.com", or a URL. The default scheme is https. If
	// Endpoint is empty, the public endpoint of Region is used.
	Endpoint string
	// Region is the region of the bucket, for example "cn-hangzhou". It is part of each signature.
	// If it is empty, it is taken from Endpoint.
	Region string
	// Credentials is called before each request, so that renewed credentials are used at once. If
	// it and Role are nil, requests are not signed.
	Credentials func() (Credentials, error)
	// Insecure allows an Endpoint with http. The model and STS tokens are then sent without
	// encryption.
	Insecure bool
	// Transport sends the requests. It defaults to remote.Transport, which follows the proxy variables.
	Transport http.RoundTripper
	// CNAME says that Endpoint is a custom domain of the bucket. The bucket's name is not added to it.
	CNAME bool
	// Role signs requests if Credentials is nil and the bucket accepts or needs it. It may be nil.
	Role *cloud.Role
}

// New checks the configuration and the credentials. It sends no requests.
func New(cfg Config) (*bucket.Source, error) {
	if cfg.CNAME && cfg.Endpoint == "" {
		return nil, errors.New("OSS: give the bucket's custom domain as the endpoint, or remove cname")
	}
	var err error
	if cfg.Endpoint, cfg.Region, err = resolveEndpoint(cfg.Endpoint, cfg.Region, cfg.Insecure); err != nil {
		return nil, err
	}
	if cfg.Credentials != nil {
		if _, err := (provider{cfg.Credentials}).GetCredentialsE(); err != nil {
			return nil, err
		}
	}
	if cfg.Transport == nil {
		cfg.Transport = egress.Transport{Base: remote.Transport()}
	}
	store := bucket.Store{
		Scheme: "oss", Endpoint: cfg.Endpoint, ListRight: "oss:ListObjects", GetRight: "oss:GetObject",
		Anonymous: cfg.Credentials == nil && cfg.Role == nil,
	}
	if store.Requests, err = newRequests(cfg); err != nil {
		return nil, err
	}
	if cfg.Credentials == nil && cfg.Role != nil {
		if store.Requests, err = withRole(cfg, store.Requests); err != nil {
			return nil, err
		}
	}
	s, err := bucket.New(cfg.Config, store)
	if err != nil {
		return nil, fmt.Errorf("OSS: %w", err)
	}
	return s, nil
}

// NewFromEnv is New with the credentials of FromEnv. Without those, it uses the profiles and roles
// of Alibaba Cloud's SDK. A public bucket needs none of them.
func NewFromEnv(cfg Config) (*bucket.Source, error) {
	if os.Getenv("OSS_ACCESS_KEY_ID") != "" || os.Getenv("OSS_ACCESS_KEY_SECRET") != "" {
		cfg.Credentials = FromEnv
	} else {
		cfg.Role = cloud.UserRole(cloud.NewAlibaba())
	}
	return New(cfg)
}

// withRole returns requests that can also be signed by cfg.Role.
func withRole(cfg Config, anonymous bucket.Requests) (bucket.Requests, error) {
	u, err := url.Parse(cfg.Endpoint)
	if err != nil {
		return nil, err
	}
	if !cfg.CNAME && net.ParseIP(u.Hostname()) == nil { // as the SDK addresses a bucket
		u.Host = cfg.Bucket + "." + u.Host
	}
	cfg.Credentials = func() (Credentials, error) {
		return bucket.RoleCredentials(context.Background(), cfg.Role, u) // the SDK passes no context
	}
	signed, err := newRequests(cfg)
	return &bucket.OptionalRole{Role: cfg.Role, Signed: signed, Unsigned: anonymous}, err
}

// newRequests returns the requests for a configuration whose endpoint and region are resolved.
func newRequests(cfg Config) (*requests, error) {
	if cfg.Credentials == nil { // the SDK always signs, so the transport removes the signature
		cfg.Transport = unsigned{cfg.Transport}
		cfg.Credentials = func() (Credentials, error) {
			return Credentials{AccessKeyID: "nobody", AccessKeySecret: "nothing"}, nil
		}
	}
	carrier := &http.Client{Transport: bucket.Transport{Base: cfg.Transport}}
	client, err := sdk.New(cfg.Endpoint, "", "",
		sdk.AuthVersion(sdk.AuthV4), sdk.Region(cfg.Region), sdk.UseCname(cfg.CNAME),
		sdk.SetCredentialsProvider(provider{cfg.Credentials}),
		sdk.HTTPClient(carrier),
		sdk.EnableCRC(false), // the SDK checks the CRC only when a whole object is requested
		sdk.UserAgent("shoal"))
	if err != nil {
		return nil, fmt.Errorf("OSS endpoint %s: %w", cfg.Endpoint, err)
	}
	objects, err := client.Bucket(cfg.Bucket)
	if err != nil {
		return nil, fmt.Errorf("OSS: %w", err)
	}
	return &requests{objects, carrier}, nil
}

// unsigned removes the signatures from requests.
type unsigned struct{ http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (u unsigned) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Del("Authorization")
	return u.RoundTripper.RoundTrip(r)
}

// CloseIdleConnections is called by http.Client.CloseIdleConnections.
func (u unsigned) CloseIdleConnections() {
	(&http.Client{Transport: u.RoundTripper}).CloseIdleConnections()
}

// regionalEndpoint matches endpoints whose names contain their region.
var regionalEndpoint = regexp.MustCompile(`^(?:oss-([a-z0-9-]+?)(?:-internal)?|([a-z0-9-]+)\.oss)\.aliyuncs\.com$`)

// resolveEndpoint returns the endpoint with its scheme, and the region for the signatures.
func resolveEndpoint(endpoint, region string, insecure bool) (base, signed string, err error) {
	region = strings.TrimPrefix(region, "oss-") // consoles show "oss-cn-hangzhou"
	if endpoint == "" {
		if region == "" {
			return "", "", errors.New("OSS: name the bucket's endpoint or its region")
		}
		endpoint = "oss-" + region + ".aliyuncs.com"
	}
	if !strings.Contains(endpoint, "://") {
		endpoint = "https://" + endpoint
	}
	u, err := url.Parse(endpoint)
	if err != nil || u.Host == "" || strings.Trim(u.Path, "/") != "" || u.User != nil || u.RawQuery != "" {
		return "", "", fmt.Errorf("OSS endpoint %q is no host: give one such as oss-cn-hangzhou.aliyuncs.com", endpoint)
	}
	switch {
	case u.Scheme == "http" && !insecure:
		return "", "", fmt.Errorf("OSS endpoint %q is not encrypted: use https, or say that insecure is meant", endpoint)
	case u.Scheme != "http" && u.Scheme != "https":
		return "", "", fmt.Errorf("OSS endpoint %q: the scheme is https or http", endpoint)
	}
	of := ""
	if m := regionalEndpoint.FindStringSubmatch(u.Hostname()); m != nil && !strings.HasPrefix(m[1], "accelerate") {
		of = m[1] + m[2]
	}
	// A given region wins: in the Finance Cloud, oss-cn-hzjbp-a-internal is of cn-hangzhou-finance.
	// OSS refuses a wrong one, and addAdvice explains that.
	if region = cmp.Or(region, of); region == "" {
		return "", "", fmt.Errorf("OSS endpoint %q does not tell its region, which is signed: name the region too", endpoint)
	}
	return u.Scheme + "://" + u.Host, region, nil
}
