package s3

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"

	"github.com/shoal-project/shoal/internal/model"
	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/bucket"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/testkit/buckettest"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/s3test"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func TestMain(m *testing.M) {
	// distribution never stops the goroutine that sends its notifications.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/docker/go-events.(*Broadcaster).run"))
}

const models = buckettest.Bucket

var suite = buckettest.Suite[s3test.Object, model.File]{
	Scheme: "s3", ListRight: "s3:ListBucket", ErrChanged: source.ErrChanged,
	WrongToken: "InvalidToken", ExpiredToken: "ExpiredToken",
	NewServer: func(c buckettest.Config) buckettest.Server[s3test.Object] {
		return s3test.New(s3test.Config{Keys: c.Keys, Faults: c.Faults, Now: c.Now})
	},
	NewObject: s3test.Bytes,
	NewSource: func(t *testing.T, c buckettest.Client) buckettest.Source[model.File] { return newSource(t, c) },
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
	cfg := s3test.Config{Keys: buckettest.Keys(), Faults: b.faults.Find}
	for _, c := range change {
		c(&cfg)
	}
	b.Server = s3test.New(cfg)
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
	cfg := Config{Endpoint: c.Endpoint, Region: c.Region, Config: bucket.Config{
		Bucket: c.Bucket, Path: c.Path,
		Options: remote.Options{ReadAhead: c.ReadAhead, RangeBytes: c.RangeBytes, Stall: c.Stall, Retry: c.Retry},
	}}
	if c.KeyID != "" {
		cfg.Credentials = func() (bucket.Credentials, error) {
			return bucket.Credentials{AccessKeyID: c.KeyID, AccessKeySecret: c.Secret, SecurityToken: c.Token}, nil
		}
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
		files, err := s.List(wait.Context(t))
		if err != nil || len(files) != tc.want {
			t.Fatalf("%s: %v, %v", name, files, err)
		}
		for _, f := range files {
			got, err := buckettest.Read(wait.Context(t), s, f.Path, 0)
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
	got, err := b.open(t).List(wait.Context(t))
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
		files, err := b.open(t).List(wait.Context(t))
		if err != nil || len(files) != 1 || files[0].Checksum != want {
			t.Errorf("listed %+v, %v, want %s", files, err, want)
		}
	}
}

// amazon sends requests for all hosts of Amazon to b.
func (b *bed) amazon(t *testing.T, seen func(host string)) http.RoundTripper {
	t.Helper()
	return buckettest.ServeTLS(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		seen(r.Host)
		b.ServeHTTP(w, r)
	}))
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
			if got, err := buckettest.ListAndRead(t, s, "a b", 0); err != nil || got != "hello" {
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
		if got, err := buckettest.ListAndRead(t, s, "f", 0); err != nil || got != "hello" {
			t.Errorf("read %q, %v", got, err)
		}
	})
}

func TestErrors(t *testing.T) {
	archived := s3test.Bytes(buckettest.Noise(1, 5000))
	archived.StorageClass = "GLACIER"
	suite.Errors(t, map[string]buckettest.Failure[s3test.Object]{
		"archived": {
			Object: &archived,
			Want:   []string{buckettest.InObject, "archived: restore it", "InvalidObjectState"},
		},
		"moved, untold": {
			Fault: buckettest.Lists(buckettest.Forever, buckettest.Refuse(301, "PermanentRedirect")),
			Want:  []string{buckettest.InFolder, "not in the region us-east-1: name its region"},
		},
		"an IP address of a store without paths": {
			Fault: buckettest.Lists(buckettest.Forever, buckettest.Refuse(403, "SecondLevelDomainForbidden")),
			Want:  []string{buckettest.InFolder, "in the host's name"},
		},
	})
}

func TestNames(t *testing.T) { suite.Names(t) }

func TestOverFaults(t *testing.T) { suite.OverFaults(t) }

func TestChange(t *testing.T) { suite.Change(t) }

func TestNewFromEnv(t *testing.T) {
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
	} {
		for i, name := range []string{keyID, keySecret, keyToken} {
			t.Setenv(name, tc.env[i])
		}
		objects := bucket.Config{Options: remote.Options{Retry: retry.Policy{Tries: 1}}}
		var err error
		if objects.Bucket, objects.Path, err = bucket.ParseURL("s3", tc.url); err != nil {
			t.Fatal(err)
		}
		s, err := NewFromEnv(t.Context(), Config{Config: objects})
		got := ""
		if err == nil {
			got, err = buckettest.ListAndRead(t, s, "f", 0)
			s.Close()
		}
		if tc.want != "" {
			buckettest.Explained(t, err, tc.want)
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

func TestLinksAndEncodings(t *testing.T) { suite.LinksAndEncodings(t) }
