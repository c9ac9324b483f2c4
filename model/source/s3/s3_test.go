package s3

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/s3test"
	"github.com/shoal-project/shoal/model/source"
	"github.com/shoal-project/shoal/model/source/bucket"
	"github.com/shoal-project/shoal/model/source/remote"
)

func TestMain(m *testing.M) {
	// distribution never stops the goroutine that sends its notifications.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/docker/go-events.(*Broadcaster).run"))
}

const models = "models"

// good are the credentials that the server accepts.
var good = bucket.Credentials{AccessKeyID: "ak", AccessKeySecret: "THE-SECRET", SecurityToken: "THE-TOKEN"}

func using(c bucket.Credentials) func() (bucket.Credentials, error) {
	return func() (bucket.Credentials, error) { return c, nil }
}

// bed is a server on loopback.
type bed struct {
	*s3test.Server
	url    string
	faults buckettest.Switch
}

func newBed(t *testing.T, change ...func(*s3test.Config)) *bed {
	t.Helper()
	b := &bed{}
	cfg := s3test.Config{
		Keys:   map[string]buckettest.Key{good.AccessKeyID: {Secret: good.AccessKeySecret, Token: good.SecurityToken}},
		Faults: b.faults.Find,
	}
	for _, c := range change {
		c(&cfg)
	}
	b.Server = s3test.New(cfg)
	server := httptest.NewServer(b)
	t.Cleanup(server.Close)
	b.url = server.URL
	return b
}

// open returns a source for the folder m/v1, with short ranges and short pauses.
func (b *bed) open(t *testing.T, change ...func(*Config)) *bucket.Source {
	t.Helper()
	cfg := Config{
		Endpoint: b.url, Credentials: using(good),
		Config: bucket.Config{
			Bucket: models, Path: "/m/v1",
			Options: remote.Options{ReadAhead: 3, RangeBytes: 1000, Retry: retry.Policy{Tries: 4, Base: time.Millisecond, Max: 2 * time.Millisecond}},
		},
	}
	for _, c := range change {
		c(&cfg)
	}
	s, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

func (b *bed) put(files map[string]string) {
	for name, content := range files {
		b.Put(models, "m/v1/"+name, s3test.Bytes([]byte(content)))
	}
}

// odd are file names that tools often handle wrongly.
var odd = map[string]string{
	".gitattributes": "x", "a b+c%2F&d=e?f#g.txt": "one", "sub folder/模型 #1.safetensors": "two", "sub folder/deep/100%.json": "{}", "empty": "", "~*'()!.txt": "x",
}

func readAll(ctx context.Context, s *bucket.Source, path string, offset int64) (string, error) {
	r, err := s.Open(ctx, path, offset)
	if err != nil {
		return "", err
	}
	got, err := io.ReadAll(r)
	return string(got), errors.Join(err, r.Close())
}

// listAndRead lists the model and reads one file.
func listAndRead(t *testing.T, s *bucket.Source, path string) (string, error) {
	t.Helper()
	if _, err := s.List(t.Context()); err != nil {
		return "", err
	}
	return readAll(t.Context(), s, path, 0)
}

// explained checks that err contains all parts, has one line, and does not contain credentials.
func explained(t *testing.T, err error, parts ...string) {
	t.Helper()
	if err == nil {
		t.Fatalf("no error, want %q", parts)
	}
	for _, part := range parts {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("error %q, want %q in it", err, part)
		}
	}
	if text := err.Error(); strings.Contains(text, "THE-") || strings.Contains(text, "\n") {
		t.Errorf("error %q has credentials or lines in it", text)
	}
}

func TestListAndRead(t *testing.T) {
	b := newBed(t, func(c *s3test.Config) { c.MaxKeys = 2 })
	b.put(odd)
	b.put(map[string]string{"": "", "sub folder/": ""}) // web consoles create these objects to show folders
	b.Put(models, "m/v10/other", s3test.Bytes([]byte("x")))
	for name, tc := range map[string]struct {
		files source.Globs
		want  int
	}{
		"all":      {source.Globs{}, len(odd)},
		"included": {source.Globs{Include: []string{"*.safetensors", "sub folder/deep/**"}}, 2},
		"excluded": {source.Globs{Exclude: []string{".*", "sub folder"}}, 3},
	} {
		s := b.open(t, func(c *Config) { c.Files = tc.files })
		files, err := s.List(t.Context())
		if err != nil || len(files) != tc.want {
			t.Fatalf("%s: %v, %v", name, files, err)
		}
		for _, f := range files {
			got, err := readAll(t.Context(), s, f.Path, 0)
			if want, known := odd[f.Path]; err != nil || !known || got != want || !strings.HasPrefix(f.Checksum, "crc64-nvme:") {
				t.Errorf("%s: listed %+v, read %q, %v", name, f, got, err)
			}
		}
	}
}

func TestManyFiles(t *testing.T) {
	b := newBed(t)
	files := map[string]string{}
	for i := range 10_000 {
		files[fmt.Sprintf("shards/%02d/%d.json", i%17, i)] = "{}"
	}
	b.put(files)
	got, err := b.open(t).List(t.Context())
	if err != nil || len(got) != len(files) {
		t.Errorf("%d files, %v", len(got), err)
	}
	if pages := b.Requests()[buckettest.ListObjects]; pages != 10 {
		t.Errorf("%d pages", pages)
	}
}

// TestChecksums checks that a checksum of the whole object is used, and a checksum of its parts'
// checksums is not.
func TestChecksums(t *testing.T) {
	b := newBed(t)
	sum := sha256.Sum256([]byte("123456789"))
	strong := base64.StdEncoding.EncodeToString(sum[:])
	for want, change := range map[string]func(*s3test.Object){
		"crc64-nvme:12577168950296156296":                                         func(*s3test.Object) {},
		"sha256:15e2b0d3c33891ebb0f1ef609ec419420c20e320ce94c65fbc8c3312448eb225": func(o *s3test.Object) { o.Checksums["sha256"] = strong },
		"crc32:cbf43926": func(o *s3test.Object) { o.Checksums = map[string]string{"crc32": "y/Q5Jg=="} },
		`etag:"a"`:       func(o *s3test.Object) { o.Checksums = nil },
		`etag:"a-2"`:     func(o *s3test.Object) { o.ChecksumType, o.ETag = "COMPOSITE", `"a-2"` },
		`etag:"a-3"`:     func(o *s3test.Object) { o.ChecksumType, o.ETag = "", `"a-3"` },
		"crc32c:e3069283": func(o *s3test.Object) {
			o.Checksums, o.ETag = map[string]string{"crc32c": "4waSgw=="}, `"a-4"`
		},
	} {
		o := s3test.Bytes([]byte("123456789"))
		o.ETag = `"a"`
		change(&o)
		b.Put(models, "m/v1/f", o)
		files, err := b.open(t).List(t.Context())
		if err != nil || len(files) != 1 || files[0].Checksum != want {
			t.Errorf("listed %+v, %v, want %s", files, err, want)
		}
	}
}

// amazon sends requests for all hosts of Amazon to b.
func (b *bed) amazon(t *testing.T, seen func(host string)) http.RoundTripper {
	t.Helper()
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		seen(r.Host)
		b.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	to := &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, // the certificate is for another name
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
		},
	}
	t.Cleanup(to.CloseIdleConnections)
	return to
}

// TestAddresses reads buckets at the addresses that Amazon and other stores use.
func TestAddresses(t *testing.T) {
	for name, tc := range map[string]struct {
		bucket, region, endpoint string
		claims                   string // the region of the bucket
		want                     []string
	}{
		"Amazon":               {bucket: models, want: []string{"models.s3.us-east-1.amazonaws.com"}},
		"China":                {bucket: models, region: "cn-north-1", claims: "cn-north-1", want: []string{"models.s3.cn-north-1.amazonaws.com.cn"}},
		"a name with a dot":    {bucket: "a.models", want: []string{"s3.us-east-1.amazonaws.com"}},
		"another region":       {bucket: models, region: "us-west-2", claims: "eu-west-1", want: []string{"models.s3.us-west-2.amazonaws.com", "models.s3.eu-west-1.amazonaws.com"}},
		"another store":        {bucket: models, endpoint: "store.example.com", want: []string{"store.example.com"}},
		"its region":           {bucket: models, endpoint: "https://store.example.com/", claims: "dc-1", want: []string{"store.example.com"}},
		"a bucket in the name": {bucket: models, endpoint: "models.s3.us-east-1.amazonaws.com", want: []string{"models.s3.us-east-1.amazonaws.com"}},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBed(t, func(c *s3test.Config) { c.Regions = map[string]string{tc.bucket: tc.claims} })
			b.Put(tc.bucket, "m/v1/a b", s3test.Bytes([]byte("hello")))
			var hosts []string
			to := b.amazon(t, func(host string) {
				if len(hosts) == 0 || hosts[len(hosts)-1] != host {
					hosts = append(hosts, host)
				}
			})
			s := b.open(t, func(c *Config) { c.Bucket, c.Endpoint, c.Region, c.Transport = tc.bucket, tc.endpoint, tc.region, to })
			if got, err := listAndRead(t, s, "a b"); err != nil || got != "hello" {
				t.Errorf("read %q, %v", got, err)
			}
			if diff := cmp.Diff(tc.want, hosts); diff != "" {
				t.Error(diff)
			}
		})
	}
	t.Run("a store without paths", func(t *testing.T) {
		b := newBed(t)
		b.put(map[string]string{"f": "hello"})
		to := b.amazon(t, func(string) {})
		refuse := func(r *http.Request) buckettest.Fault {
			if strings.HasPrefix(r.Host, models+".") {
				return buckettest.Fault{}
			}
			return buckettest.Fault{Fault: faults.Fault{Status: 403}, Code: "PathStyleDomainForbidden"}
		}
		b.faults.Set(refuse)
		s := b.open(t, func(c *Config) { c.Endpoint, c.Transport = "s3.us-east-1.amazonaws.com", to })
		if got, err := listAndRead(t, s, "f"); err != nil || got != "hello" {
			t.Errorf("read %q, %v", got, err)
		}
	})
}

// TestErrors checks the errors that users see.
func TestErrors(t *testing.T) {
	refuse := func(status int, code string) buckettest.Fault {
		return buckettest.Fault{Fault: faults.Fault{Status: status, Header: http.Header{"Retry-After": {"0"}}}, Code: code}
	}
	archived := s3test.Bytes([]byte(strings.Repeat("x", 5000)))
	archived.StorageClass = "GLACIER"
	object, directory := "s3://models/m/v1/f at http://127.0.0.1:", "s3://models/m/v1/ at http://127.0.0.1:"
	for name, tc := range map[string]struct {
		config       func(*Config)
		server       func(*s3test.Config)
		object       *s3test.Object
		method, part string // the fault applies to these requests
		fault        buckettest.Fault
		want         []string
	}{
		"unknown key": {config: func(c *Config) {
			c.Credentials = using(bucket.Credentials{AccessKeyID: "no", AccessKeySecret: "THE-"})
		}, want: []string{directory, "does not know this access key ID", "InvalidAccessKeyId"}},
		"wrong secret": {config: func(c *Config) {
			c.Credentials = using(bucket.Credentials{AccessKeyID: "ak", AccessKeySecret: "THE-", SecurityToken: "THE-TOKEN"})
		}, want: []string{directory, "secret does not fit", "SignatureDoesNotMatch"}},
		"wrong token": {config: func(c *Config) {
			c.Credentials = using(bucket.Credentials{AccessKeyID: "ak", AccessKeySecret: "THE-SECRET", SecurityToken: "THE-"})
		}, want: []string{directory, "all three", "InvalidToken"}},
		"expired token": {server: func(c *s3test.Config) {
			c.Keys["ak"] = buckettest.Key{Secret: "THE-SECRET", Token: "THE-TOKEN", Expires: time.Unix(1, 0)}
		}, want: []string{directory, "expired", "renew", "ExpiredToken"}},
		"no credentials":                         {config: func(c *Config) { c.Credentials = nil }, want: []string{directory, "not everybody may read it", "s3:ListBucket"}},
		"missing bucket":                         {config: func(c *Config) { c.Bucket = "nobucket" }, want: []string{"s3://nobucket/m/v1/", "no such bucket", "status 404"}},
		"missing path":                           {config: func(c *Config) { c.Path = "m/v2" }, want: []string{"s3://models/m/v2/", "there is no object"}},
		"moved, untold":                          {method: "GET", part: "list-type", fault: refuse(301, "PermanentRedirect"), want: []string{directory, "not in the region us-east-1: name its region"}},
		"may not list":                           {method: "GET", part: "list-type", fault: refuse(403, "AccessDenied"), want: []string{directory, "s3:ListBucket"}},
		"may not ask":                            {method: "HEAD", part: "/f", fault: refuse(403, ""), want: []string{object, "s3:GetObject"}},
		"may not read":                           {method: "GET", part: "v1/f", fault: refuse(403, "AccessDenied"), want: []string{object, "s3:GetObject"}},
		"archived":                               {object: &archived, want: []string{object, "archived: restore it", "InvalidObjectState"}},
		"clock":                                  {server: func(c *s3test.Config) { c.Now = func() time.Time { return time.Now().Add(time.Hour) } }, want: []string{directory, "clock", "NTP"}},
		"too fast":                               {method: "GET", part: "v1/f", fault: refuse(503, "SlowDown"), want: []string{object, "limits the rate", "4 tries"}},
		"500 for ever":                           {method: "GET", part: "v1/f", fault: refuse(500, "InternalError"), want: []string{object, "try again later", "4 tries"}},
		"bodies break off":                       {method: "GET", part: "v1/f", fault: buckettest.Fault{Fault: faults.Fault{At: 10, Cut: true}}, want: []string{object, "broke off", "4 tries"}},
		"an IP address of a store without paths": {method: "GET", part: "list-type", fault: refuse(403, "SecondLevelDomainForbidden"), want: []string{directory, "in the host's name"}},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBed(t)
			if tc.server != nil {
				b = newBed(t, tc.server)
			}
			if tc.object == nil {
				tc.object = new(s3test.Bytes([]byte(strings.Repeat("x", 5000))))
			}
			b.Put(models, "m/v1/f", *tc.object)
			if tc.part != "" {
				b.faults.Set(buckettest.Only(tc.method, tc.part, buckettest.Forever, tc.fault))
			}
			if tc.config == nil {
				tc.config = func(*Config) {}
			}
			_, err := listAndRead(t, b.open(t, tc.config), "f")
			explained(t, err, tc.want...)
			if errors.Is(err, source.ErrChanged) {
				t.Errorf("%v is said to be a change", err)
			}
		})
	}
}

// TestOverFaults checks that temporary failures cause no error, and that no byte is sent twice.
func TestOverFaults(t *testing.T) {
	content := strings.Repeat("0123456789", 1050)
	for name, f := range map[string]struct {
		method, part string
		fault        faults.Fault
	}{
		"503 of a page":     {"GET", "list-type", faults.Fault{Status: 503, Header: http.Header{"Retry-After": {"0"}}}},
		"503 of an object":  {"GET", "v1/f", faults.Fault{Status: 503}},
		"503 of a checksum": {"HEAD", "v1/f", faults.Fault{Status: 503}},
		"bodies break off":  {"GET", "v1/f", faults.Fault{At: 400, Cut: true}},
	} {
		b := newBed(t)
		b.put(map[string]string{"f": content})
		b.faults.Set(buckettest.Only(f.method, f.part, 3, buckettest.Fault{Fault: f.fault, Code: "SlowDown"}))
		got, err := listAndRead(t, b.open(t), "f")
		if err != nil || got != content || b.Sent(models, "m/v1/f") != int64(len(content)) {
			t.Errorf("%s: read %d bytes, %d were sent, %v", name, len(got), b.Sent(models, "m/v1/f"), err)
		}
	}
}

// TestChange replaces or deletes the object after it was listed.
func TestChange(t *testing.T) {
	for name, change := range map[string]func(*bed){
		"replaced": func(b *bed) { b.put(map[string]string{"f": "olleh"}) },
		"deleted":  func(b *bed) { b.Delete(models, "m/v1/f") },
	} {
		for _, offset := range []int64{0, 5} {
			b := newBed(t)
			b.put(map[string]string{"f": "hello"})
			s := b.open(t)
			if _, err := s.List(t.Context()); err != nil {
				t.Fatal(err)
			}
			change(b)
			_, err := readAll(t.Context(), s, "f", offset)
			if !errors.Is(err, source.ErrChanged) {
				t.Errorf("%s, from %d: %v", name, offset, err)
			}
			explained(t, err, "s3://models/m/v1/f at ", "pack it again")
		}
	}
}

func TestFromURL(t *testing.T) {
	b := newBed(t, func(c *s3test.Config) { c.Public = []string{"open"} })
	b.put(map[string]string{"f": "hello"})
	b.Put("open", "f", s3test.Bytes([]byte("hello")))
	t.Setenv("AWS_ENDPOINT_URL_S3", "")
	t.Setenv("AWS_ENDPOINT_URL", b.url)
	for name, tc := range map[string]struct {
		url  string
		env  []string // ID, secret, token
		want string   // part of the error
	}{
		"a bucket":             {"s3://models/m/v1/", []string{"ak", "THE-SECRET", "THE-TOKEN"}, ""},
		"one that is open":     {"s3://open", []string{"", "", ""}, ""},
		"one that is not open": {"s3://models/m/v1", []string{"", "", ""}, "no credentials were given"},
		"half a key":           {"s3://models/m/v1", []string{"ak", "", ""}, "AWS_SECRET_ACCESS_KEY is not"},
		"no bucket":            {"s3:///x", []string{"", "", ""}, "s3://bucket/path"},
	} {
		for i, name := range []string{keyID, keySecret, keyToken} {
			t.Setenv(name, tc.env[i])
		}
		s, err := FromURL(tc.url, bucket.Config{Options: remote.Options{Retry: retry.Policy{Tries: 1}}})
		got := ""
		if err == nil {
			got, err = listAndRead(t, s, "f")
			s.Close()
		}
		if tc.want != "" {
			explained(t, err, tc.want)
		} else if err != nil || got != "hello" {
			t.Errorf("%s: read %q, %v", name, got, err)
		}
	}
}

func TestNewRefuses(t *testing.T) {
	for name, change := range map[string]func(*Config){
		"no bucket":            func(c *Config) { c.Bucket = "" },
		"a bucket with a path": func(c *Config) { c.Bucket = "a/b" },
		"a host as region":     func(c *Config) { c.Region = "evil.example.com/" },
		"an odd endpoint":      func(c *Config) { c.Endpoint = "ftp://x" },
		"a key in it":          func(c *Config) { c.Endpoint = "https://THE-KEY:x@y" },
		"a path that climbs":   func(c *Config) { c.Path = "/a/../b" },
	} {
		cfg := Config{Config: bucket.Config{Bucket: models}}
		change(&cfg)
		if _, err := New(cfg); err == nil || strings.Contains(err.Error(), "THE-") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
