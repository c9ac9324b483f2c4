package modelhub

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/source"
	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
	"github.com/shoal-project/shoal/internal/testkit/wait"
)

// TestErrors checks the errors that users see.
func TestErrors(t *testing.T) {
	anybody := func(c *Config) { c.Token = "" }
	stranger := func(c *Config) { c.Token = "THE-WRONG" }
	limited := faults.Fault{Status: 429, Header: http.Header{"Retry-After": {"0"}}}
	type want map[string][]string // by hub
	both := func(parts ...string) want { return want{"Hugging Face": parts, "ModelScope": parts} }
	for what, tc := range map[string]struct {
		config func(*Config)
		access modelhubtest.Access
		part   string // the fault applies to URLs with this part
		fault  faults.Fault
		want   want
	}{
		"a missing model": {config: func(c *Config) { c.Model = "a/b" }, want: both("a/b@", "there is no such model", "token is valid", "status 404")},
		"a missing model, no token": {config: func(c *Config) { c.Model, c.Token = "a/b", "" }, want: want{
			"Hugging Face": {"there is no such model", "or it is private", "HF_TOKEN", "RepoNotFound"},
			"ModelScope":   {"there is no such model", "or it is private", "MODELSCOPE_API_TOKEN"},
		}},
		"a missing revision": {config: func(c *Config) { c.Revision = "v9" }, want: want{
			"Hugging Face": {name + "@v9", `no branch, tag or commit "v9"`}, "ModelScope": {name + "@v9", `no branch, tag or commit "v9"`, `"master"`},
		}},
		"a path after the revision": {config: func(c *Config) { c.Revision = "main/f" }, want: want{
			"Hugging Face": {"hf://models/" + name + "@REVISION/PATH"}, "ModelScope": {"modelscope://models/" + name + "@REVISION/PATH"},
		}},
		"a private model":      {config: anybody, access: modelhubtest.Private, want: both("no such model", "or it is private", "give a token")},
		"a gated model":        {config: anybody, access: modelhubtest.Gated, want: want{"Hugging Face": {"the model is gated: ask for access at http", name + ", and give a token", "GatedRepo"}, "ModelScope": {"access is refused", "give a token"}}},
		"a gated model, asked": {access: modelhubtest.Refused, want: want{"Hugging Face": {"the model is gated: ask for access at http", "its account may read it"}, "ModelScope": {"access is refused", "token is valid"}}},
		"a wrong token":        {config: stranger, want: both("access is refused", "token is valid", "status 401")},
		"429 for ever":         {part: "/", fault: limited, want: both("limits the rate of requests: try again later", "4 tries")},
		"429, no token":        {config: anybody, part: "/", fault: limited, want: both("give a token", "raises the limit")},
		"500 for ever":         {part: "/lfs?", fault: faults.Fault{Status: 500}, want: both("/f.safetensors at ", "127.0.0.1", "fails or is overloaded", "4 tries")},
		"the storage refuses":  {part: "/lfs?", fault: faults.Fault{Status: 403}, want: both("the storage 127.0.0.1", "refuses: Forbidden")},
		"bodies break off":     {part: "/lfs?", fault: faults.Fault{At: 10, Cut: true}, want: both("broke off before its end", "4 tries")},
		"bodies get stuck":     {config: func(c *Config) { c.Stall = 200 * time.Millisecond }, part: "/lfs?", fault: faults.Fault{At: 10, Wait: make(chan struct{})}, want: both("no byte came for 200ms")},
		"empty bodies":         {part: "/lfs?", fault: faults.Fault{Status: 200}, want: both("0 bytes are offered of a file that was listed with 5000", "4 tries")},
		"no answer":            {part: "/api/", fault: faults.Fault{Cut: true}, want: both("4 tries")},
		"an empty list":        {part: "/api/", fault: faults.Fault{Status: 200}, want: both("broke off before its end")},
		"nothing chosen":       {config: func(c *Config) { c.Files.Include = []string{"*.gguf"} }, want: both("none of its 1 files", "check include and exclude")},
	} {
		t.Run(what, func(t *testing.T) {
			each(t, func(t *testing.T, b *bed, kind string) {
				b.Commit(name, map[string][]byte{"f.safetensors": noise(1, 5000)})
				b.Restrict(name, tc.access)
				if tc.part != "" {
					b.set(tc.part, forever, tc.fault)
				}
				if tc.config == nil {
					tc.config = func(*Config) {}
				}
				s := b.open(t, kind, tc.config)
				_, err := listAndRead(t, s, "f.safetensors")
				explained(t, err, append(tc.want[kind], s.cfg.Endpoint)...)
				if _, ofRequest := errors.AsType[*failure](err); ofRequest {
					explained(t, err, "(GET /")
				}
				if errors.Is(err, source.ErrChanged) {
					t.Errorf("%v is said to be a change", err)
				}
				f, _ := errors.AsType[*failure](err)
				advisesToken := strings.Contains(err.Error(), "token") || tc.fault.Status == http.StatusTooManyRequests
				if (f != nil && f.LoginMayHelp()) != advisesToken {
					t.Errorf("%v: LoginMayHelp has to be %t", err, advisesToken)
				}
				isOutage := tc.part != "" && tc.fault.Status != http.StatusForbidden
				if (f != nil && f.MayPass()) != isOutage {
					t.Errorf("%v: MayPass has to be %t", err, isOutage)
				}
			})
		})
	}
}

func TestBadModels(t *testing.T) {
	each(t, func(t *testing.T, b *bed, kind string) {
		b.Commit(name, nil)
		_, err := b.open(t, kind).List(wait.Context(t))
		explained(t, err, name, "has no files")
		b.Commit(name, texts(map[string]string{"a\nb": "x", "c": "x"}))
		_, err = b.open(t, kind).List(wait.Context(t))
		explained(t, err, name, "by exclude")
		if _, err := b.open(t, kind, func(c *Config) { c.Files.Exclude = []string{"a*"} }).List(wait.Context(t)); err != nil {
			t.Error(err)
		}
	})
}

// TestOtherServers sends answers that no model hub would send.
func TestOtherServers(t *testing.T) {
	for what, tc := range map[string]struct {
		answer func(http.ResponseWriter, *http.Request)
		want   string
	}{
		"a page":            {func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("<html>hello</html>")) }, "check the endpoint"},
		"other JSON":        {func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("{}")) }, "endpoint"},
		"without an end":    {func(w http.ResponseWriter, _ *http.Request) { _, _ = io.Copy(w, endless{}) }, "too large"},
		"a loop":            {func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, r.URL.Path, http.StatusFound) }, "redirects more than 5 times"},
		"a page for people": {func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "<p>no</p>", http.StatusBadRequest) }, "Bad Request"},
	} {
		t.Run(what, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(tc.answer))
			defer server.Close()
			for kind, open := range map[string]func(Config) (*Source, error){"Hugging Face": HuggingFace, "ModelScope": ModelScope} {
				s, err := open(Config{Model: name, Endpoint: server.URL, Options: remote.Options{Retry: retry.Policy{Tries: 1}}})
				if err != nil {
					t.Fatal(err)
				}
				_, err = s.List(wait.Context(t))
				t.Logf("%s: %v", kind, err)
				explained(t, err, tc.want, server.URL)
				s.Close()
			}
		})
	}
}

type endless struct{}

func (endless) Read(p []byte) (int, error) { return len(p), nil }

// TestRangesIgnored reads through a proxy that removes the Range header.
func TestRangesIgnored(t *testing.T) {
	each(t, func(t *testing.T, b *bed, kind string) {
		large := noise(1, 5000)
		b.Commit(name, map[string][]byte{"small": noise(1, 900), "large.bin": large})
		s := b.open(t, kind)
		if _, err := s.List(wait.Context(t)); err != nil {
			t.Fatal(err)
		}
		s.client.Transport = withoutRange{s.client.Transport}
		if got, err := readAll(wait.Context(t), s, "small", 0); err != nil || len(got) != 900 {
			t.Errorf("%d bytes, %v", len(got), err)
		}
		for _, offset := range []int64{0, 1234} {
			if got, err := readAll(wait.Context(t), s, "large.bin", offset); err != nil || !bytes.Equal(got, large[offset:]) {
				t.Errorf("%d bytes from %d on, %v", len(got), offset, err)
			}
		}
	})
}

type withoutRange struct{ http.RoundTripper }

func (w withoutRange) RoundTrip(r *http.Request) (*http.Response, error) {
	r.Header.Del("Range")
	return w.RoundTripper.RoundTrip(r)
}

func (w withoutRange) CloseIdleConnections() {
	(&http.Client{Transport: w.RoundTripper}).CloseIdleConnections()
}

func TestCancel(t *testing.T) {
	for what, fault := range map[string]faults.Fault{
		"waiting for a body":    {At: 10, Wait: make(chan struct{})},
		"waiting for an answer": {Wait: make(chan struct{})},
		"waiting to try again":  {Status: 503, Header: http.Header{"Retry-After": {"100000"}}},
	} {
		t.Run(what, func(t *testing.T) {
			each(t, func(t *testing.T, b *bed, kind string) {
				b.Commit(name, map[string][]byte{"f.safetensors": noise(1, 5000)})
				s := b.open(t, kind, func(c *Config) { c.Retry.Max = time.Hour })
				if _, err := s.List(wait.Context(t)); err != nil {
					t.Fatal(err)
				}
				ctx, cancel := context.WithCancel(wait.Context(t))
				defer cancel()
				find := func(*http.Request) faults.Fault {
					cancel()
					return fault
				}
				b.fault.Store(&find)
				if _, err := readAll(ctx, s, "f.safetensors", 0); !errors.Is(err, context.Canceled) {
					t.Errorf("%v", err)
				}
			})
		})
	}
}

func TestRetryAfter(t *testing.T) {
	for _, tc := range [][3]string{{"Retry-After", "7", "7"}, {"RateLimit", `"api";r=0;t=55`, "55"}} {
		header := http.Header{}
		header.Set(tc[0], tc[1])
		if got, ok := (hubErrors{}).IsTemporary(newRefusal(&http.Response{StatusCode: 429, Header: header}, "", nil)); !ok || got != tc[2] {
			t.Errorf("%s %s: %q, want %s", tc[0], tc[1], got, tc[2])
		}
	}
}

func TestFromURL(t *testing.T) {
	t.Setenv("HF_TOKEN", "THE-HF\n")
	t.Setenv("HF_ENDPOINT", "https://hf-mirror.com/")
	t.Setenv("MODELSCOPE_API_TOKEN", "THE-MS")
	t.Setenv("MODELSCOPE_ENDPOINT", "")
	for url, want := range map[string][4]string{ // name, token and endpoint, or a part of the error
		"hf://Qwen/Qwen3-8B":                {"hf://Qwen/Qwen3-8B@main at https://hf-mirror.com", "THE-HF"},
		"hf://gpt2@refs/pr/1":               {"hf://gpt2@refs/pr/1 at https://hf-mirror.com", "THE-HF"},
		"modelscope://Qwen/Qwen3-8B@v1.0.0": {"modelscope://Qwen/Qwen3-8B@v1.0.0 at https://modelscope.cn", "THE-MS"},
		"hf://Qwen/Qwen3-8B/original":       {"hf://Qwen/Qwen3-8B@main at https://hf-mirror.com", "THE-HF"},
		"hf://Qwen/Qwen3 8B/original":       {"", "", "owner/name"},
		"hf://":                             {"", "", "owner/name"},
		"s3://a/b":                          {"", "", "not of the form"},
	} {
		s, err := FromURL(url, Config{})
		if want[2] != "" {
			explained(t, err, want[2])
			continue
		}
		if err != nil || s.String() != want[0] || s.cfg.Token != want[1] {
			t.Errorf("%s: %v with %q, %v", url, s, s.cfg.Token, err)
		}
	}
	for endpoint, good := range map[string]bool{
		"hf-mirror.com": true, "http://127.0.0.1:80/hf/": true, "ftp://a": false, "https://": false, "https://u:p@a": false, "https://a?b": false,
	} {
		if _, err := HuggingFace(Config{Model: name, Endpoint: endpoint}); (err == nil) != good {
			t.Errorf("endpoint %q: %v", endpoint, err)
		}
	}
}

func FuzzRefusal(f *testing.F) {
	f.Add(403, "GatedRepo", `{"error":"no"}`)
	f.Add(404, "", `{"Code":10010205001,"Message":"模型不存在"}`)
	f.Add(500, "\x00", "<html>")
	s, err := HuggingFace(Config{Model: name})
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, status int, header, body string) {
		r := newRefusal(&http.Response{StatusCode: status, Header: http.Header{"X-Error-Code": {header}, "X-Error-Message": {body}}}, "h", []byte(body))
		if text := (hubErrors{Source: s}).Explain("f", 2, r).Error(); len(text) > 4000 || strings.ContainsAny(text, "\r\n\x00\x1b") {
			t.Errorf("a refusal is told as %q", text)
		}
	})
}
