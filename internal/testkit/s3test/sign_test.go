package s3test

import (
	"encoding/xml"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/buckettest"
)

const (
	secret = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"
	empty  = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
)

// TestVerify has the examples in S3's manual ("Signature Calculations for the Authorization Header"). Each change to
// a valid request is an error.
func TestVerify(t *testing.T) {
	at := time.Date(2013, 5, 24, 0, 0, 0, 0, time.UTC)
	authorize := func(signed, signature string) string {
		return "AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request,SignedHeaders=" + signed + ",Signature=" + signature
	}
	for name, tc := range map[string]struct {
		query  string // of a list request
		change func(*http.Request)
		config func(*Config)
		want   string
	}{
		"get":                 {want: "NoSuchBucket"},
		"list":                {query: "max-keys=2&prefix=J", want: "NotImplemented"},
		"another key":         {change: func(r *http.Request) { r.URL.Path = "/test.tx" }, want: "SignatureDoesNotMatch"},
		"another range":       {change: func(r *http.Request) { r.Header.Set("Range", "bytes=0-8") }, want: "SignatureDoesNotMatch"},
		"a query":             {change: func(r *http.Request) { r.URL.RawQuery = "versionId=1" }, want: "SignatureDoesNotMatch"},
		"an unsigned header":  {change: func(r *http.Request) { r.Header.Set("X-Amz-Request-Payer", "me") }, want: "AccessDenied"},
		"no signature":        {change: func(r *http.Request) { r.Header.Del("Authorization") }, want: "AccessDenied"},
		"no signature of AWS": {change: func(r *http.Request) { r.Header.Set("Authorization", "Basic x") }, want: "InvalidArgument"},
		"no hash":             {change: func(r *http.Request) { r.Header.Del("X-Amz-Content-Sha256") }, want: "InvalidRequest"},
		"an unknown token":    {change: func(r *http.Request) { r.Header.Set("X-Amz-Security-Token", "T") }, want: "InvalidToken"},
		"unknown key":         {config: func(c *Config) { c.Keys = nil }, want: "InvalidAccessKeyId"},
		"expired":             {config: func(c *Config) { c.Keys["AKIAIOSFODNN7EXAMPLE"] = buckettest.Key{Secret: secret, Expires: at.Add(-1)} }, want: "ExpiredToken"},
		"another region":      {config: func(c *Config) { c.Regions = map[string]string{"examplebucket": "eu-west-1"} }, want: "PermanentRedirect"},
		"clock behind":        {config: func(c *Config) { c.Now = func() time.Time { return at.Add(maxSkew + time.Second) } }, want: "RequestTimeTooSkewed"},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Keys: map[string]buckettest.Key{"AKIAIOSFODNN7EXAMPLE": {Secret: secret}}, Now: func() time.Time { return at }}
			if tc.config != nil {
				tc.config(&cfg)
			}
			target, signed, signature := "/test.txt", "host;range;x-amz-content-sha256;x-amz-date", "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"
			if tc.query != "" {
				target, signed, signature = "/?"+tc.query, "host;x-amz-content-sha256;x-amz-date", "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7"
			}
			r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://examplebucket.s3.amazonaws.com"+target, nil)
			for k, v := range map[string]string{
				"X-Amz-Date": "20130524T000000Z", "X-Amz-Content-Sha256": empty, "Range": "bytes=0-9", "Authorization": authorize(signed, signature),
			} {
				r.Header.Set(k, v)
			}
			if tc.change != nil {
				tc.change(r)
			}
			w := httptest.NewRecorder()
			New(cfg).ServeHTTP(w, r)
			var got Error
			if err := xml.Unmarshal(w.Body.Bytes(), &got); err != nil || got.Code != tc.want {
				t.Errorf("answered %q (%v), want %q", got.Code, err, tc.want)
			}
		})
	}
}
