package modelhub

import (
	"bytes"
	"encoding/binary"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/source/remote"
	"github.com/shoal-project/shoal/internal/testkit/modelhubtest"
)

const defaultJar = ".modelscope/credentials/cookies"

func session(domain string) savedCookie {
	return savedCookie{Name: "m_session_id", Value: modelhubtest.Token, Domain: domain}
}

// pickle returns a file with only the attributes of c. cookiejar_test.go has those of the real client.
func pickle(c savedCookie) []byte {
	out := []byte("\x80\x04N}(")
	add := func(texts ...string) {
		for _, text := range texts {
			out = append(append(out, 0x8c, byte(len(text))), text...)
		}
	}
	add("name", c.Name, "value", c.Value, "domain", c.Domain)
	if c.Secure {
		add("secure")
		out = append(out, 0x88)
	}
	if !c.Expires.IsZero() {
		add("expires")
		out = binary.LittleEndian.AppendUint64(append(out, 0x8a, 8), uint64(c.Expires.Unix()))
	}
	return append(out, "ub."...)
}

// logIn gives the test a new home folder with one file.
func logIn(t *testing.T, file string, content []byte) {
	t.Helper()
	file = filepath.Join(emptyHome(t), file)
	if os.MkdirAll(filepath.Dir(file), 0o700) != nil || os.WriteFile(file, content, 0o600) != nil {
		t.Fatal("cannot write", file)
	}
	if err := os.Unsetenv("MODELSCOPE_API_TOKEN"); err != nil { // emptyHome restores it
		t.Fatal(err)
	}
}

// tokenOfCommand returns the token with which a command would read an address, and what it logs.
func tokenOfCommand(t *testing.T, address string) (token, log string) {
	t.Helper()
	var lines bytes.Buffer
	handler := slog.NewTextHandler(&lines, &slog.HandlerOptions{Level: slog.LevelDebug})
	s, err := FromURL(address, Config{Options: remote.Options{Log: slog.New(handler)}})
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(lines.String(), "THE-") {
		t.Errorf("the log has the token: %s", &lines)
	}
	return s.cfg.Token, lines.String()
}

func TestPlacesOfModelScopeLogin(t *testing.T) {
	for _, tc := range []struct{ variable, value, file, want string }{
		{"MODELSCOPE_HOME", "", defaultJar, modelhubtest.Token},
		{"MODELSCOPE_HOME", "~/x", "x/credentials/cookies", modelhubtest.Token},
		{"MODELSCOPE_HOME", "~/x", defaultJar, ""},
		{"MODELSCOPE_CREDENTIALS_PATH", "~/x", "x/cookies", modelhubtest.Token},
		{"MODELSCOPE_API_TOKEN", "given", defaultJar, "given"},
		{"MODELSCOPE_API_TOKEN", "", defaultJar, ""},
		{"HOME", "", defaultJar, ""},
	} {
		logIn(t, tc.file, pickle(session("modelscope.cn")))
		t.Setenv(tc.variable, tc.value)
		if got, log := tokenOfCommand(t, "modelscope://a/b"); got != tc.want || log != "" {
			t.Errorf("%+v: the token %q, and the log %q", tc, got, log)
		}
		if got, _ := tokenOfCommand(t, "hf://a/b"); got != "" {
			t.Errorf("%+v: Hugging Face gets the token", tc)
		}
		if s, err := ModelScope(Config{Model: name}); err != nil || s.cfg.Token != "" {
			t.Errorf("%+v: a ModelDistribution gets the token, %v", tc, err)
		}
	}
}

func TestModelScopeLoginStaysHome(t *testing.T) {
	for _, tc := range []struct {
		domain, endpoint string
		secure, sent     bool
	}{
		{domain: "www.modelscope.cn", sent: true},
		{domain: ".modelscope.cn", endpoint: "https://WWW.modelscope.cn", secure: true, sent: true},
		{domain: "www.modelscope.ai", endpoint: "modelscope.ai", sent: true},
		{domain: "hub.example", endpoint: "http://hub.example:8080/ms", sent: true},
		{domain: "hub.local", endpoint: "http://hub", sent: true},
		{domain: "modelscope.ai"},
		{domain: "hub.example"},
		{domain: ""},
		{domain: "modelscope.cn", endpoint: "modelscope.ai"},
		{domain: "modelscope.cn", endpoint: "http://modelscope.cn"},
		{domain: "modelscope.cn", endpoint: "mirror.example"},
		{domain: ".modelscope.cn", endpoint: "modelscope.cn.example"},
		{domain: ".modelscope.cn", endpoint: "app.modelscope.cn"},
		{domain: "hub.example", endpoint: "www.hub.example"},
		{domain: "hub.example", endpoint: "http://hub.example", secure: true},
	} {
		cookie := session(tc.domain)
		cookie.Secure = tc.secure
		logIn(t, defaultJar, pickle(cookie))
		t.Setenv("MODELSCOPE_ENDPOINT", tc.endpoint)
		if got, _ := tokenOfCommand(t, "modelscope://a/b"); (got != "") != tc.sent {
			t.Errorf("%+v: the token is %q", tc, got)
		}
	}
}

// TestUselessModelScopeLogin: public models stay available.
func TestUselessModelScopeLogin(t *testing.T) {
	valid := pickle(session("modelscope.cn"))
	expired, other := session("modelscope.cn"), session("modelscope.cn")
	expired.Expires, other.Name = time.Unix(1, 0), "csrf_token"
	for what, tc := range map[string]struct {
		content []byte
		warning string
	}{
		"expired":        {pickle(expired), "has expired"},
		"cut off":        {valid[:len(valid)-1], "cut off"},
		"text":           {[]byte("THE-TOKEN"), "no cookie jar"},
		"too large":      {make([]byte, 1<<20+1), "more than"},
		"another cookie": {pickle(other), ""},
	} {
		logIn(t, defaultJar, tc.content)
		token, log := tokenOfCommand(t, "modelscope://a/b")
		if token != "" || !strings.Contains(log, tc.warning) || (log == "") != (tc.warning == "") {
			t.Errorf("%s: the token %q, and the log %q", what, token, log)
		}
	}
}

func TestPrivateModelWithModelScopeLogin(t *testing.T) {
	b := newBed(t, 0)
	b.Commit(name, texts(map[string]string{"w.bin": "right"}))
	b.Restrict(name, modelhubtest.Private)
	read := func(c savedCookie) ([]byte, error) {
		logIn(t, defaultJar, pickle(c))
		s, err := FromURL("modelscope://"+name, Config{Endpoint: b.ModelScope})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		return listAndRead(t, s, "w.bin")
	}
	cookie := session("127.0.0.1")
	cookie.Expires = time.Now().AddDate(1, 0, 0)
	if got, err := read(cookie); string(got) != "right" {
		t.Errorf("read %q, %v", got, err)
	}
	cookie.Value = "THE-REVOKED"
	_, err := read(cookie)
	explained(t, err, `the token of "modelscope login" is valid`, "MODELSCOPE_API_TOKEN")
}
