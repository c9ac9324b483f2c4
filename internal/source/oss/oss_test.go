package oss

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/bucket"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/osstest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
	"github.com/shoal-project/shoal/internal/traffic/readahead"
)

func TestMain(m *testing.M) {
	// distribution never stops the goroutine that sends its notifications.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/docker/go-events.(*Broadcaster).run"))
}

const models = buckettest.Bucket

// good are the credentials that the server accepts.
var good = Credentials{AccessKeyID: buckettest.KeyID, AccessKeySecret: buckettest.Secret, SecurityToken: buckettest.Token}

var suite = buckettest.Suite[osstest.Object, model.File]{
	Scheme: "oss", ListRight: "oss:ListObjects", ErrChanged: source.ErrChanged,
	WrongToken: "InvalidSecurityToken", ExpiredToken: "SecurityTokenExpired",
	NewServer: func(c buckettest.Config) buckettest.Server[osstest.Object] {
		return osstest.New(osstest.Config{Keys: c.Keys, Faults: c.Faults, Now: c.Now})
	},
	NewObject: osstest.Bytes,
	NewSource: func(t *testing.T, c buckettest.Client) buckettest.Source[model.File] { return newSource(t, c) },
}

// bed is a server on loopback.
type bed struct {
	*osstest.Server
	url    string
	faults buckettest.Switch
}

func newBed(t *testing.T, change ...func(*osstest.Config)) *bed {
	t.Helper()
	b := &bed{}
	cfg := osstest.Config{Keys: buckettest.Keys(), Faults: b.faults.Find}
	for _, c := range change {
		c(&cfg)
	}
	b.Server = osstest.New(cfg)
	b.url = buckettest.Serve(t, b)
	return b
}

// open returns a source for the folder m/v1.
func (b *bed) open(t *testing.T, change ...func(*Config)) *bucket.Source {
	t.Helper()
	return newSource(t, buckettest.NewClient(b.url), change...)
}

func newSource(t *testing.T, c buckettest.Client, change ...func(*Config)) *bucket.Source {
	t.Helper()
	cfg := Config{Endpoint: c.Endpoint, Region: "cn-hangzhou", Insecure: true, Config: bucket.Config{
		Bucket: c.Bucket, Path: c.Path,
		Options: remote.Options{ReadAhead: c.ReadAhead, RangeBytes: c.RangeBytes, Stall: c.Stall, Retry: c.Retry},
	}}
	if c.KeyID != "" {
		cfg.Credentials = func() (bucket.Credentials, error) {
			return bucket.Credentials{AccessKeyID: c.KeyID, AccessKeySecret: c.Secret, SecurityToken: c.Token}, nil
		}
	}
	if c.Region != "" {
		cfg.Region = c.Region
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

// put writes the files of the folder m/v1.
func (b *bed) put(files map[string]string) {
	for name, content := range files {
		b.Put(models, "m/v1/"+name, osstest.Bytes([]byte(content)))
	}
}

func paths(files []model.File) []string {
	var names []string
	for _, f := range files {
		names = append(names, f.Path)
	}
	return names
}

func TestList(t *testing.T) {
	b := newBed(t, func(c *osstest.Config) { c.MaxKeys = 2 })
	b.put(map[string]string{
		"": "", "sub/": "", "sub/a b+c%2F.txt": "hello", "模型.safetensors": "123456789",
		".gitattributes": "x", "empty": "", "&<x>?.json": "{}",
	})
	b.Put(models, "m/v10/other", osstest.Bytes([]byte("x")))
	b.Put(models, "m/v1", osstest.Bytes([]byte("x")))
	old := osstest.Bytes([]byte("old"))
	old.CRC64 = ""
	b.Put(models, "m/v1/old", old)

	for name, tc := range map[string]struct {
		files source.Globs
		want  []string
	}{
		"all":      {want: []string{"&<x>?.json", ".gitattributes", "empty", "old", "sub/a b+c%2F.txt", "模型.safetensors"}},
		"included": {source.Globs{Include: []string{"*.safetensors", "sub/**"}}, []string{"sub/a b+c%2F.txt", "模型.safetensors"}},
		"excluded": {source.Globs{Exclude: []string{".*", "old"}}, []string{"&<x>?.json", "empty", "sub/a b+c%2F.txt", "模型.safetensors"}},
	} {
		files, err := b.open(t, func(c *Config) { c.Files = tc.files }).List(wait.Context(t))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(tc.want, paths(files)); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
		for _, f := range files {
			want := map[string]string{"模型.safetensors": "crc64-ecma:11051210869376104954", "old": "etag:" + old.ETag}[f.Path]
			if want != "" && f.Checksum != want || f.Revision == "" {
				t.Errorf("%s: listed %+v, want the checksum %s", name, f, want)
			}
		}
	}
}

func TestListRefuses(t *testing.T) {
	link := osstest.Bytes(nil)
	link.Type = "Symlink"
	for name, tc := range map[string]struct {
		key    string
		object osstest.Object
		files  source.Globs
		want   string
	}{
		"nothing there":             {"other/x", osstest.Bytes(nil), source.Globs{}, "there is no object"},
		"only a mark":               {"m/v1/", osstest.Bytes(nil), source.Globs{}, "none of its 1 objects"},
		"nothing chosen":            {"m/v1/x", osstest.Bytes(nil), source.Globs{Include: []string{"*.bin"}}, "check include and exclude"},
		"leaves the model's folder": {"m/v1/../x", osstest.Bytes(nil), source.Globs{}, "leaves the model's folder"},
		"absolute":                  {"m/v1//x", osstest.Bytes(nil), source.Globs{}, "is absolute"},
		"a line break":              {"m/v1/a\nb", osstest.Bytes(nil), source.Globs{}, "control character"},
		"a whiteout":                {"m/v1/.wh.x", osstest.Bytes(nil), source.Globs{}, "whiteout"},
		"a full mark":               {"m/v1/x/", osstest.Bytes([]byte("x")), source.Globs{}, "shortest form"},
		"a link":                    {"m/v1/link", link, source.Globs{}, "symbolic link"},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBed(t)
			b.Put(models, tc.key, tc.object)
			s := b.open(t, func(c *Config) { c.Files = tc.files })
			_, err := s.List(wait.Context(t))
			buckettest.Explained(t, err, tc.want, "oss://models/", b.url)
		})
	}
	t.Run("excluded", func(t *testing.T) {
		b := newBed(t)
		b.put(map[string]string{"x": "x", "../y": "y"})
		files, err := b.open(t, func(c *Config) { c.Files.Exclude = []string{"../**"} }).List(wait.Context(t))
		if err != nil || len(files) != 1 {
			t.Errorf("%v, %v", files, err)
		}
	})
}

// TestEndpointStyles reads over https from an endpoint without a scheme, with the bucket in the
// host name.
func TestEndpointStyles(t *testing.T) {
	b := newBed(t)
	b.put(map[string]string{"a/b": "hello"})
	to := buckettest.ServeTLS(t, b)
	for _, endpoint := range []string{"", "oss-cn-hangzhou.aliyuncs.com", "https://oss-cn-hangzhou-internal.aliyuncs.com/"} {
		s := b.open(t, func(c *Config) { c.Endpoint, c.Insecure, c.Transport = endpoint, false, to })
		if got := read(t, s, "a/b", 1); got != "ello" {
			t.Errorf("%q: read %q", endpoint, got)
		}
	}
}

// read lists the model and reads one file from offset on.
func read(t *testing.T, s *bucket.Source, path string, offset int64) string {
	t.Helper()
	got, err := buckettest.ListAndRead(t, s, path, offset)
	if err != nil {
		t.Fatal(err)
	}
	return got
}

func TestRead(t *testing.T) {
	b := newBed(t)
	for _, size := range []int{0, 1, 999, 1000, 1001, 3000, 10_500} {
		content := buckettest.Noise(1, size)
		b.Put(models, "m/v1/f", osstest.Bytes(content))
		for _, offset := range []int{0, 1, 999, 1000, 5000, size - 1, size} {
			if offset < 0 || offset > size {
				continue
			}
			before := b.Sent(models, "m/v1/f")
			if got := read(t, b.open(t), "f", int64(offset)); got != string(content[offset:]) {
				t.Errorf("%d bytes from %d: read %d other ones", size, offset, len(got))
			}
			if sent := b.Sent(models, "m/v1/f") - before; sent != int64(size-offset) {
				t.Errorf("%d bytes from %d: %d were sent", size, offset, sent)
			}
		}
	}
	s := b.open(t)
	if _, err := s.Open(wait.Context(t), "f", 0, readahead.Caller{}); err == nil {
		t.Error("a file that was not listed was opened")
	}
	read(t, s, "f", 0)
	for _, offset := range []int64{-1, 10_501} {
		if _, err := s.Open(wait.Context(t), "f", offset, readahead.Caller{}); err == nil {
			t.Errorf("opened at %d", offset)
		}
	}
}

// TestReadAhead stops reading. Only as many bytes may have been requested as an open file reads
// ahead.
func TestReadAhead(t *testing.T) {
	b := newBed(t)
	b.Put(models, "m/v1/f", osstest.Bytes(buckettest.Noise(1, 100_000)))
	s := b.open(t)
	read(t, s, "f", 99_999)
	before := b.Sent(models, "m/v1/f")
	r, err := s.Open(wait.Context(t), "f", 0, readahead.Caller{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(r, make([]byte, 5500)); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(r.Close(), r.Close()); err != nil {
		t.Fatal(err)
	}
	if sent := b.Sent(models, "m/v1/f") - before; sent < 5500 || sent > 5000+3*1000 {
		t.Errorf("%d bytes sent for 5500 read with 3 parts of 1000", sent)
	}
}

func TestReadOverFaults(t *testing.T) { suite.OverFaults(t) }

func TestErrors(t *testing.T) {
	archived := osstest.Bytes(buckettest.Noise(1, 5000))
	archived.StorageClass = "Archive"
	elsewhere := buckettest.Refuse(403, "AccessDenied")
	elsewhere.Endpoint = "oss-cn-beijing.aliyuncs.com"
	suite.Errors(t, map[string]buckettest.Failure[osstest.Object]{
		"archived": {
			Object: &archived,
			Want:   []string{buckettest.InObject, "archived: restore it", "InvalidObjectState"},
		},
		"another region": {
			Client: func(c *buckettest.Client) { c.Region = "cn-beijing" },
			Want:   []string{buckettest.InFolder, "region that was signed"},
		},
		"another endpoint": {
			Fault: buckettest.Lists(buckettest.Forever, elsewhere),
			Want:  []string{buckettest.InFolder, "use the endpoint oss-cn-beijing.aliyuncs.com"},
		},
	})
	t.Run("expired by the clock", func(t *testing.T) {
		b := newBed(t)
		b.put(map[string]string{"f": "hello"})
		_, err := buckettest.ListAndRead(t, b.open(t, func(c *Config) { c.Credentials = expiring() }), "f", 0)
		buckettest.Explained(t, err, "expired at", "renew")
		if errors.Is(err, source.ErrChanged) {
			t.Errorf("%v is said to be a change", err)
		}
	})
}

// expiring returns credentials that are valid for one request.
func expiring() func() (Credentials, error) {
	var asked atomic.Int64
	return func() (Credentials, error) {
		c := good
		if asked.Add(1) > 1 {
			c.Expiration = time.Unix(1, 0)
		}
		return c, nil
	}
}

// TestRenewal changes the credentials between two requests.
func TestRenewal(t *testing.T) {
	b := newBed(t)
	b.put(map[string]string{"f": "hello"})
	var current atomic.Pointer[Credentials]
	current.Store(&good)
	s := b.open(t, func(c *Config) { c.Credentials = func() (Credentials, error) { return *current.Load(), nil } })
	read(t, s, "f", 0)
	current.Store(&Credentials{AccessKeyID: "ak", AccessKeySecret: "THE-", SecurityToken: "THE-TOKEN"})
	if _, err := buckettest.Read(wait.Context(t), s, "f", 0); err == nil {
		t.Error("the old credentials are still in use")
	}
	current.Store(&good)
	read(t, s, "f", 0)
}

func TestChange(t *testing.T) {
	suite.Change(t)
	content := buckettest.Noise(1, 10_000)
	t.Run("under the same ETag", func(t *testing.T) {
		for _, other := range [][]byte{buckettest.Noise(2, 10_000), buckettest.Noise(1, 10_001)} {
			b := newBed(t)
			b.Put(models, "m/v1/f", osstest.Bytes(content))
			s := b.open(t)
			read(t, s, "f", 0)
			o := osstest.Bytes(other)
			o.ETag = osstest.Bytes(content).ETag
			b.Put(models, "m/v1/f", o)
			if _, err := buckettest.Read(wait.Context(t), s, "f", 0); !errors.Is(err, source.ErrChanged) {
				t.Errorf("%v", err)
			}
		}
	})
	t.Run("an empty object", func(t *testing.T) {
		b := newBed(t)
		b.put(map[string]string{"f": ""})
		s := b.open(t)
		read(t, s, "f", 0)
		b.put(map[string]string{"f": "x"})
		if _, err := buckettest.Read(wait.Context(t), s, "f", 0); !errors.Is(err, source.ErrChanged) {
			t.Errorf("%v", err)
		}
	})
}

func TestCancel(t *testing.T) {
	b := newBed(t)
	b.Put(models, "m/v1/f", osstest.Bytes(buckettest.Noise(1, 10_000)))
	s := b.open(t, func(c *Config) { c.Retry.Max = time.Hour })
	read(t, s, "f", 0)
	for name, fault := range map[string]osstest.Fault{
		"waiting for a body":    {Fault: faults.Fault{At: 10, Wait: make(chan struct{})}},
		"waiting for an answer": {Fault: faults.Fault{Wait: make(chan struct{})}},
		"waiting to try again":  {Fault: faults.Fault{Status: 503, Header: http.Header{"Retry-After": {"100000"}}}},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(wait.Context(t))
			defer cancel()
			b.faults.Set(func(*http.Request) osstest.Fault {
				cancel()
				return fault
			})
			if _, err := buckettest.Read(ctx, s, "f", 0); !errors.Is(err, context.Canceled) {
				t.Errorf("%v", err)
			}
		})
	}
}

// TestOtherServers sends answers that OSS would not send.
func TestOtherServers(t *testing.T) {
	for name, tc := range map[string]struct {
		answer func(http.ResponseWriter, *http.Request)
		want   string
	}{
		"a page":         {func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("<html>hello</html>")) }, "html"},
		"an empty one":   {func(http.ResponseWriter, *http.Request) {}, "broke off"},
		"without an end": {func(w http.ResponseWriter, _ *http.Request) { _, _ = io.Copy(w, endless{}) }, "too large"},
		"a page for 404": {func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "nothing here", http.StatusNotFound) }, "Not Found"},
		"a loop of pages": {func(w http.ResponseWriter, _ *http.Request) {
			_, _ = w.Write([]byte("<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>"))
		}, "does not go on"},
		"another's keys": {func(w http.ResponseWriter, _ *http.Request) {
			_, _ = w.Write([]byte("<ListBucketResult><Contents><Key>x</Key></Contents></ListBucketResult>"))
		}, "another prefix"},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(tc.answer))
			defer server.Close()
			s := newBed(t).open(t, func(c *Config) { c.Endpoint = server.URL })
			_, err := s.List(wait.Context(t))
			buckettest.Explained(t, err, tc.want, server.URL)
			s.Close()
		})
	}
	// This proxy removes the Range header.
	b := newBed(t)
	b.Put(models, "m/v1/f", osstest.Bytes(buckettest.Noise(1, 5000)))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Del("Range")
		b.ServeHTTP(w, r)
	}))
	defer server.Close()
	s := b.open(t, func(c *Config) { c.Endpoint = server.URL })
	if _, err := s.List(wait.Context(t)); err != nil {
		t.Fatal(err)
	}
	_, err := buckettest.Read(wait.Context(t), s, "f", 0)
	buckettest.Explained(t, err, "asked for bytes 1000-1999/5000", "status 200")
	s.Close()
}

type endless struct{}

func (endless) Read(p []byte) (int, error) { return len(p), nil }

func TestResolveEndpoint(t *testing.T) {
	for _, tc := range []struct {
		endpoint, region string
		insecure         bool
		base, signed     string
		want             string // part of the error
	}{
		{endpoint: "oss-cn-hangzhou-internal.aliyuncs.com", base: "https://oss-cn-hangzhou-internal.aliyuncs.com", signed: "cn-hangzhou"},
		{endpoint: "https://oss-us-west-1.aliyuncs.com/", base: "https://oss-us-west-1.aliyuncs.com", signed: "us-west-1"},
		{endpoint: "cn-hangzhou.oss.aliyuncs.com", base: "https://cn-hangzhou.oss.aliyuncs.com", signed: "cn-hangzhou"},
		{region: "oss-cn-beijing", base: "https://oss-cn-beijing.aliyuncs.com", signed: "cn-beijing"},
		{endpoint: "oss-accelerate.aliyuncs.com", region: "cn-beijing", base: "https://oss-accelerate.aliyuncs.com", signed: "cn-beijing"},
		{endpoint: "http://127.0.0.1:9000", region: "cn-x", insecure: true, base: "http://127.0.0.1:9000", signed: "cn-x"},
		{endpoint: "127.0.0.1:9000", region: "cn-x", insecure: true, base: "https://127.0.0.1:9000", signed: "cn-x"},
		{endpoint: "http://oss-cn-hangzhou.aliyuncs.com", want: "not encrypted"},
		{endpoint: "oss-accelerate-overseas.aliyuncs.com", want: "name the region"},
		{endpoint: "ftp://oss-cn-hangzhou.aliyuncs.com", want: "https or http"},
		{endpoint: "https://oss-cn-hangzhou.aliyuncs.com/bucket", want: "no host"},
		{endpoint: "https://", want: "no host"},
		{want: "endpoint or its region"},
	} {
		base, signed, err := resolveEndpoint(tc.endpoint, tc.region, tc.insecure)
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%q in %q: error %v, want %q", tc.endpoint, tc.region, err, tc.want)
		}
		if base != tc.base || signed != tc.signed {
			t.Errorf("%q in %q: %q, %q", tc.endpoint, tc.region, base, signed)
		}
	}
}

// TestGivenRegionWins: most endpoints of the Finance Cloud are not named after their region.
// TestErrors has the advice for a region that is wrong.
func TestGivenRegionWins(t *testing.T) {
	for host, region := range map[string]string{
		"oss-cn-hzjbp-a-internal":               "cn-hangzhou-finance",
		"oss-cn-hzfinance":                      "cn-hangzhou-finance",
		"oss-cn-shanghai-finance-1-internal":    "cn-shanghai-finance-1",
		"oss-cn-shanghai-finance-1-pub":         "cn-shanghai-finance-1",
		"cn-shanghai-finance.oss":               "cn-shanghai-finance-1",
		"oss-cn-szfinance":                      "cn-shenzhen-finance-1",
		"oss-cn-beijing-finance-1-pub-internal": "cn-beijing-finance-1",
	} {
		endpoint := "https://" + host + ".aliyuncs.com"
		base, signed, err := resolveEndpoint(endpoint, region, false)
		if err != nil || base != endpoint || signed != region {
			t.Errorf("%s in %s: %q, %q, %v", host, region, base, signed, err)
		}
	}
}

func TestNewRefuses(t *testing.T) {
	for name, change := range map[string]func(*Config){
		"no bucket":          func(c *Config) { c.Bucket = "" },
		"no bucket's name":   func(c *Config) { c.Bucket = "A/b" },
		"an odd pattern":     func(c *Config) { c.Files.Include = []string{"["} },
		"a path that climbs": func(c *Config) { c.Path = "/a/../b" },
		"failing credentials": func(c *Config) {
			c.Credentials = func() (Credentials, error) { return Credentials{}, errors.New("no") }
		},
	} {
		cfg := Config{Config: bucket.Config{Bucket: models}, Region: "cn-hangzhou"}
		cfg.Credentials = func() (Credentials, error) { return good, nil }
		change(&cfg)
		if _, err := New(cfg); err == nil {
			t.Errorf("%s passed", name)
		}
	}
}

// recorder records the Authorization header of the last request, and does not answer.
type recorder struct{ authorization string }

func (r *recorder) RoundTrip(req *http.Request) (*http.Response, error) {
	r.authorization = req.Header.Get("Authorization")
	return nil, errors.New("nobody answers")
}

// TestAnonymous checks that requests are not signed without credentials.
func TestAnonymous(t *testing.T) {
	for _, find := range []func() (Credentials, error){nil, func() (Credentials, error) {
		return Credentials{AccessKeyID: "id", AccessKeySecret: "secret"}, nil
	}} {
		seen := &recorder{}
		s, err := New(Config{Config: bucket.Config{Bucket: "models", Options: remote.Options{Retry: retry.Policy{Tries: 1}}}, Region: "cn-hangzhou", Credentials: find, Transport: seen})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.List(wait.Context(t)); err == nil {
			t.Error("a list without an answer")
		}
		if signed := seen.authorization != ""; signed != (find != nil) {
			t.Errorf("credentials %v, Authorization %q", find != nil, seen.authorization)
		}
	}
}

func TestNames(t *testing.T) { suite.Names(t) }

func TestLinksAndEncodings(t *testing.T) { suite.LinksAndEncodings(t) }
